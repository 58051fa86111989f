package passthrough

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/cachectl"
)

// Control serves a request of "cfs cache" for the read-only handle h. mayDrop reports whether the
// caller may drop a file with the given attributes. m must not be nil.
func (m *Manager) Control(r Request, h *Handle, cmd cachectl.Command, mayDrop func(*cfs.Attr) bool) (cachectl.Reply, error) {
	ino := h.inode.ino
	a, err := m.cfg.Files.GetAttr(r, ino)
	if err != nil {
		return cachectl.Reply{}, err
	}
	m.revalidate(r, &a)
	switch state := m.status(&a).State; {
	case cmd == cachectl.Drop:
		if !mayDrop(&a) {
			return cachectl.Reply{}, cfs.Errorf("drop", cfs.Permission, "not the file's owner")
		}
		err = m.drop(r, ino)
	case cmd == cachectl.Warm && (state == cachectl.Absent || state == cachectl.Partial):
		if err = m.warm(r, h, &a); err == nil {
			a, err = m.cfg.Files.GetAttr(r, ino) // A commit may have changed the key.
		}
	}
	return m.status(&a), err
}

// Usage returns a reply that describes only the cache as a whole. m must not be nil.
func (m *Manager) Usage() cachectl.Reply {
	return cachectl.Reply{UsedBytes: uint64(m.cfg.Cache.Stats().Bytes), LimitBytes: uint64(m.cfg.Cache.LimitBytes())}
}

// status returns the state of the version in a.
func (m *Manager) status(a *cfs.Attr) cachectl.Reply {
	reply, key := m.Usage(), filecache.KeyOf(a)
	reply.SizeBytes = a.Size
	n := m.inodes.acquire(a.Ino)
	defer m.inodes.release(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	switch f := n.fill; {
	case a.Size < m.cfg.MinFileBytes:
		reply.State = cachectl.Small
	case !m.cfg.Cache.Fits(a.Size):
		reply.State = cachectl.TooLarge
	case m.cfg.Cache.Has(key):
		reply.State, reply.CachedBytes = cachectl.Cached, a.Size
	case f != nil && f.progress.StoredBytes > 0 && f.opened.SameContent(key):
		reply.State, reply.CachedBytes = cachectl.Partial, f.progress.StoredBytes
	}
	return reply
}

// warm fetches the next missing part of a file. After the last part, it waits for the result.
func (m *Manager) warm(r Request, h *Handle, a *cfs.Attr) error {
	h.joining.Lock()
	f := h.fill.Load()
	if f == nil {
		f = m.joinFill(a)
		h.fill.Store(f)
	}
	h.joining.Unlock()
	f.n.mu.Lock()
	f.explicit = true
	f.n.mu.Unlock()
	f.start()
	if more, err := f.fetch(r, h.file); more || err != nil {
		return err
	}
	if err := await(r, f.done); err != nil || f.err != nil {
		return cmp.Or(err, f.err)
	}
	if now, err := m.cfg.Files.GetAttr(r, h.inode.ino); err != nil || !m.cfg.Cache.Has(filecache.KeyOf(&now)) {
		return cmp.Or[error](err, errFillChanged)
	}
	return nil
}

// drop removes an inode's complete or partial copy. Open handles keep reading a pinned copy.
func (m *Manager) drop(r Request, ino cfs.Ino) error {
	if f := m.abortFill(ino); f != nil {
		if err := await(r, f.done); err != nil {
			return err
		}
	}
	m.cfg.Cache.Drop(ino)
	return nil
}

// abortFill aborts an inode's fill unless it is complete. It returns the fill, or nil.
func (m *Manager) abortFill(ino cfs.Ino) (f *fill) {
	if m.withInode(ino, func(n *inode) { f = n.fill }); f != nil {
		f.abort(errFillAbandoned)
	}
	return f
}
