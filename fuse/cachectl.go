package fuse

import (
	"cmp"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/cachectl"
)

// controlCache serves a request of "cfs cache".
func (fs *fileSystem) controlCache(r *request, cmd cachectl.Command, in *gofuse.IoctlIn) (cachectl.Reply, error) {
	p := fs.pass
	if p == nil {
		return cachectl.Reply{State: cachectl.NoCache}, nil
	}
	if p.start(); !p.able.Load() || fs.strict && fs.directMaps {
		return cachectl.Reply{State: cachectl.Disabled}, nil
	}
	if in.Flags&ioctlDir != 0 {
		return p.usage(), nil
	}
	h, err := fs.handle(in.Fh)
	if err != nil {
		return cachectl.Reply{}, err
	}
	if h.writes() {
		return cachectl.Reply{}, cfs.Errorf("cache request", cfs.Closed, "the file is not open read-only")
	}
	a, err := fs.inodes.GetAttr(r, h.ino)
	if err != nil {
		return cachectl.Reply{}, err
	}
	p.revalidate(r, &a)
	switch state := p.status(&a).State; {
	case cmd == cachectl.Drop:
		if owner, _ := fs.owners.show(a.UID, a.GID); in.Uid != 0 && in.Uid != owner {
			return cachectl.Reply{}, cfs.Errorf("drop", cfs.Permission, "not the file's owner")
		}
		err = p.drop(r, h.ino)
	case cmd == cachectl.Warm && (state == cachectl.Absent || state == cachectl.Partial):
		if err = p.warm(r, h, &a); err == nil {
			a, err = fs.inodes.GetAttr(r, h.ino) // A commit may have changed the key.
		}
	}
	return p.status(&a), err
}

// usage returns a reply that describes only the cache as a whole.
func (p *passthrough) usage() cachectl.Reply {
	return cachectl.Reply{UsedBytes: uint64(p.cache.Stats().Bytes), LimitBytes: uint64(p.cache.LimitBytes())}
}

// status returns the state of the version in a.
func (p *passthrough) status(a *cfs.Attr) cachectl.Reply {
	reply, key := p.usage(), filecache.KeyOf(a)
	reply.SizeBytes = a.Size
	n := p.inodes.hold(a.Ino)
	defer p.inodes.release(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	switch f := n.fill; {
	case a.Size < p.least:
		reply.State = cachectl.Small
	case !p.cache.Fits(a.Size):
		reply.State = cachectl.TooLarge
	case p.cache.Has(key):
		reply.State, reply.CachedBytes = cachectl.Cached, a.Size
	case f != nil && f.progress.StoredBytes > 0 && sameContent(f.opened, key):
		reply.State, reply.CachedBytes = cachectl.Partial, f.progress.StoredBytes
	}
	return reply
}

// warm fetches the next missing part of a file. After the last part, it waits for the result.
func (p *passthrough) warm(r *request, h *openFile, a *cfs.Attr) error {
	h.mu.Lock()
	f := h.fill.Load()
	if f == nil {
		f = p.joinFill(a)
		h.fill.Store(f)
	}
	h.mu.Unlock()
	f.n.mu.Lock()
	f.explicit = true
	f.n.mu.Unlock()
	f.start()
	if more, err := f.fetch(r, h.file); more || err != nil {
		return err
	}
	if err := f.wait(r); err != nil || f.err != nil {
		return cmp.Or(err, f.err)
	}
	if now, err := p.fs.inodes.GetAttr(r, h.ino); err != nil || !p.cache.Has(filecache.KeyOf(&now)) {
		return cmp.Or[error](err, errFillChanged)
	}
	return nil
}

// wait waits until the fill is done.
func (f *fill) wait(r *request) error {
	select {
	case <-f.done:
		return nil
	case <-r.Done():
		return r.Err()
	}
}

// drop removes an inode's complete or partial copy. Open handles keep reading a pinned copy.
func (p *passthrough) drop(r *request, ino cfs.Ino) error {
	n := p.inodes.hold(ino)
	defer p.inodes.release(n)
	n.mu.Lock()
	f := n.fill
	n.mu.Unlock()
	if f != nil {
		f.abort(errFillAbandoned)
		if err := f.wait(r); err != nil {
			return err
		}
	}
	p.cache.Drop(ino)
	return nil
}
