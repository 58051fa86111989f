package fuse

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

// maxSizeUpdates bounds the updates in progress. Each is a goroutine and can outlast a request.
const maxSizeUpdates = 1024

// sizer keeps the kernel's size of an open file current while other mounts change the file.
//
// The kernel discards a reply to GETATTR that an invalidation, a write or another reply has
// overtaken, and goes on with its old size and pages. Appends and sendfile(2) do not ask at all. So
// before it replies to GETATTR, an open or a lock request, the daemon drops outdated pages and
// raises the size with notifications, which the kernel never discards.
type sizer struct {
	fs      *fileSystem
	updates chan struct{} // a semaphore
}

// getAttr returns an inode's attributes. If it is an open file that another mount may have changed,
// the kernel's size is then at least the returned one, unless a truncation interferes.
func (s *sizer) getAttr(r *request, ino cfs.Ino, use kernelcache.SizeUse) (cfs.Attr, error) {
	k := s.fs.caches
	if s.fs.kernel == nil || !k.holds(ino, (*kernelcache.Record).IsOpen) {
		return s.fs.inodes.GetAttr(r, ino)
	}
	shared := s.fs.Shared(ino)
	n := k.lock(ino)
	u, open := n.BeginSizeUpdate(k.since(r.start), shared)
	n.Unlock()
	a, err := s.fs.inodes.GetAttr(r, ino)
	if err != nil || !open {
		return a, err
	}
	version := s.fs.versionOf(&a)
	n = k.lock(ino)
	notifies := n.PrepareSize(&u, &a, version, use, r.reply)
	n.Unlock()
	if notifies {
		s.await(r, ino, u)
	}
	return a, nil
}

// versionOf returns the version of a file's content. It is not older than the attributes.
func (fs *fileSystem) versionOf(a *cfs.Attr) kernelcache.Version {
	leased, lease := fs.LeasedAttr(a.Ino)
	return pageVersion(a, &leased, lease)
}

// pageVersion returns the version of the leased attributes, or without a lease that of a.
func pageVersion(a, leased *cfs.Attr, lease client.Lease) kernelcache.Version {
	if lease.Mark == 0 {
		return kernelcache.Version{Gen: a.ContentVersion()}
	}
	// Another mount may have written between the read of a and the grant of the lease. With the
	// generation of a, the lease's mark would make pages from before that write look current.
	return kernelcache.Version{Gen: leased.ContentVersion(), Mark: lease.Mark}
}

// mayLag reports whether an inode is an open file whose size another mount may have changed.
func (s *sizer) mayLag(ino cfs.Ino) bool {
	k := s.fs.caches
	if !k.holds(ino, (*kernelcache.Record).IsOpen) {
		return false
	}
	shared := s.fs.Shared(ino)
	return k.holds(ino, func(n *kernelcache.Record) bool { return n.MayLag(shared) })
}

// guardReply makes the kernel discard attributes that getAttr has not prepared, if their size would
// expose the zeros in an outdated last page. It does not wait for pages.
func (s *sizer) guardReply(a *cfs.Attr) {
	if !a.IsRegular() || s.fs.kernel == nil || !s.mayLag(a.Ino) {
		return
	}
	k, version := s.fs.caches, s.fs.versionOf(a)
	if k.holds(a.Ino, func(n *kernelcache.Record) bool { return n.ExposesZeros(a, version) }) {
		k.tell(tellInode, s.fs.kernel.InvalidateInode(a.Ino, -1, 0))
	}
}

// sync updates the kernel's size for a request whose reply has no attributes.
func (s *sizer) sync(r *request, ino cfs.Ino) {
	if !s.mayLag(ino) {
		return
	}
	// The request itself has succeeded, so it does not fail for this.
	if _, err := s.getAttr(r, ino, kernelcache.UseNoReply); err != nil {
		s.fs.log.Warn("cannot update the kernel's size of a file", "ino", uint64(ino), "err", err)
	}
}

// await applies an update. It returns early if the request is given up, or if the update stalls
// while no page of the file is being served. The READ that has locked a page may be queued behind
// this very request.
func (s *sizer) await(r *request, ino cfs.Ino, u kernelcache.SizeUpdate) {
	stall := time.NewTicker(stallTimeout)
	defer stall.Stop()
	slots, done := s.updates, make(chan struct{})
	for {
		select {
		case slots <- struct{}{}:
			slots = nil
			go func() {
				defer func() { <-s.updates }()
				defer close(done)
				s.apply(ino, &u)
			}()
		case <-done:
			return
		case <-r.Done():
			return
		case <-stall.C:
			if !s.fs.caches.holds(ino, hasPendingIO) {
				s.fs.log.Warn("an update of the kernel's size of a file has stalled", "ino", uint64(ino))
				return
			}
		}
	}
}

// apply sends the notifications of an update.
func (s *sizer) apply(ino cfs.Ino, u *kernelcache.SizeUpdate) {
	k := s.fs.caches
	k.awaitSettled(u.After)
	if u.DropPages {
		err := k.dropInode(ino)
		k.tell(tellInode, err)
		if err != nil {
			return
		}
		k.record(ino, func(n *kernelcache.Record) { n.SizeUpdateDropped(u) })
	}
	k.awaitIO(ino)
	n := k.lock(ino)
	size, grows := n.BeginGrowth(u)
	n.Unlock()
	if !grows {
		return
	}
	err := s.fs.kernel.Grow(ino, size)
	k.tell(tellSize, err)
	k.record(ino, func(n *kernelcache.Record) { n.EndGrowth(u, err == nil) })
}

// truncate calls do, which sets the size of a file. No notification restores an earlier size then.
func (s *sizer) truncate(r *request, ino cfs.Ino, do func() (cfs.Attr, error)) (a cfs.Attr, err error) {
	k := s.fs.caches
	k.record(ino, (*kernelcache.Record).BeginTruncation)
	if err = k.awaitStore(r, ino); err == nil {
		// A notification that takes longer has raised the size, and waits for a page whose write-back
		// may wait for this request.
		stalled := time.Now().Add(stallTimeout)
		k.awaitRecord(nil, ino, func(n *kernelcache.Record) bool { return n.Growing() && time.Now().Before(stalled) })
		a, err = do()
	}
	result := &a
	if err != nil {
		result = nil
	}
	reply := r.reply()
	k.record(ino, func(n *kernelcache.Record) { n.EndTruncation(result, reply) })
	return a, err
}
