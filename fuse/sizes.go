package fuse

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxSizeUpdates bounds the updates in progress. Each is a goroutine and can outlast a request.
	maxSizeUpdates = 1024
	// stallTimeout is how long a request waits for an update while no page of the file is being
	// served. The READ that has locked a page may be queued behind that very request.
	stallTimeout = time.Second
)

// sizer keeps the kernel's size of an open file current while other mounts change the file.
//
// The kernel discards a reply to GETATTR that an invalidation, a write or another reply has
// overtaken, and goes on with its old size and pages. Appends and sendfile(2) do not ask at all. So
// before it replies to GETATTR, an open or a lock request, the daemon drops outdated pages and
// raises the size with notifications, which the kernel never discards.
//
// No notification lowers the size or sets the mode, and each one that has an effect overtakes the
// reply. So the sizer leaves those changes to the reply.
type sizer struct {
	fs      *fileSystem
	views   views
	updates chan struct{} // a semaphore
}

// sizeUse is the reason for a request.
type sizeUse int

const (
	// useNoReply is a request whose reply has no attributes.
	useNoReply sizeUse = iota
	// useSize is a GETATTR with a handle, for read(2) or lseek(2).
	useSize
	// useAttrs is any other GETATTR, which may be for a permission check.
	useAttrs
)

// sizeUpdate is one request's update of a view.
type sizeUpdate struct {
	*sizer
	view *view
	ino  cfs.Ino

	// These are from before the attributes were read.
	shared                        bool
	recalls, ceiling, truncations uint64

	content contentVersion
	drop    bool // the pages are outdated
	shrunk  bool // another mount has truncated the file
}

// getAttr returns an inode's attributes. If it is an open file that another mount may have changed,
// the kernel's size is then at least the returned one, unless a truncation interferes.
func (s *sizer) getAttr(r *request, ino cfs.Ino, use sizeUse) (cfs.Attr, error) {
	v := s.views.get(ino)
	if v == nil || s.fs.kernel == nil {
		return s.fs.inodes.GetAttr(r, ino)
	}
	u := sizeUpdate{sizer: s, view: v, ino: ino, shared: s.fs.Shared(ino)}
	v.update(func() { u.recalls, u.ceiling, u.truncations = v.recalls, v.ceiling, v.truncations })
	a, err := s.fs.inodes.GetAttr(r, ino)
	if err == nil && u.prepare(r, &a, use) {
		s.await(r, u)
	}
	if u.shrunk {
		s.fs.caches.protectReply(ino)
	}
	return a, err
}

// mayLag reports whether an inode is an open file whose size another mount may have changed.
func (s *sizer) mayLag(ino cfs.Ino) (lags bool) {
	if v := s.views.get(ino); v != nil {
		shared := s.fs.Shared(ino)
		v.update(func() { lags = v.mayLagLocked(shared) })
	}
	return lags
}

// guardReply makes the kernel discard attributes that getAttr has not prepared, if their size would
// expose the zeros in an outdated last page. The kernel drops the pages only after it has set the
// size. guardReply does not wait for pages.
func (s *sizer) guardReply(a *cfs.Attr) {
	if !a.IsRegular() || s.fs.kernel == nil || !s.mayLag(a.Ino) {
		return
	}
	v, exposes := s.views.get(a.Ino), false
	now := contentVersion{fileVersion{a.ContentVersion(), s.fs.mark(a.Ino)}, a.Size}
	v.update(func() {
		exposes = v.keepsAccessLocked(a) && a.Size > v.floor && a.Size >= v.ceiling && v.hasOutdatedPagesLocked(now)
	})
	if exposes {
		s.fs.caches.tell(tellInode, s.fs.kernel.InvalidateInode(a.Ino, -1, 0))
	}
}

// sync updates the kernel's size for a request whose reply has no attributes.
func (s *sizer) sync(r *request, ino cfs.Ino) {
	if !s.mayLag(ino) {
		return
	}
	if _, err := s.getAttr(r, ino, useNoReply); err != nil { // The request itself has succeeded.
		s.fs.log.Warn("cannot update the kernel's size of a file", "ino", uint64(ino), "err", err)
	}
}

// prepare reports whether the kernel needs a notification.
func (u *sizeUpdate) prepare(r *request, a *cfs.Attr, use sizeUse) bool {
	u.content = contentVersion{fileVersion{a.ContentVersion(), u.fs.mark(u.ino)}, a.Size}
	v := u.view
	v.mu.Lock()
	defer v.mu.Unlock()
	keepsAccess := v.keepsAccessLocked(a)
	if !v.mayLagLocked(u.shared) {
		return false
	}
	if !v.latest.supersedes(r, a) {
		v.latest = observation{a.Gen, a.Size, time.Now()}
	}
	u.drop = v.hasOutdatedPagesLocked(u.content)
	if u.shrunk = use != useNoReply && a.Size < u.ceiling; u.shrunk {
		v.ceiling = a.Size
	}
	if u.shrunk && u.drop || use == useAttrs && !keepsAccess { // The kernel needs this reply.
		return false
	}
	if !u.drop {
		v.content = u.content
	}
	if u.drop || a.Size > v.floor || v.growing > 0 {
		return true
	}
	u.finishLocked()
	return false
}

// finishLocked records that the kernel has seen all other mounts' changes, unless more can follow.
func (u *sizeUpdate) finishLocked() {
	if !u.shared {
		u.view.synced = max(u.view.synced, u.recalls)
	}
}

// await applies an update. It returns early if the request is given up or the update stalls.
func (s *sizer) await(r *request, u sizeUpdate) {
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
				u.apply()
			}()
		case <-done:
			return
		case <-r.Done():
			return
		case <-stall.C:
			if s.fs.caches.pages.now(u.ino).waiting == 0 {
				s.fs.log.Warn("an update of the kernel's size of a file has stalled", "ino", uint64(u.ino))
				return
			}
		}
	}
}

// apply drops the pages first, because a larger size would expose the zeros in the old last page.
func (u *sizeUpdate) apply() {
	k, v := u.fs.caches, u.view
	k.awaitProtected(u.ino)
	if u.drop {
		err := k.dropInode(u.ino)
		if k.tell(tellInode, err); err != nil {
			return
		}
		v.update(func() { v.content = u.content })
	}
	k.pages.wait(u.ino)
	size, ok := u.beginGrowth()
	if !ok {
		return
	}
	err := u.fs.kernel.Grow(u.ino, size)
	k.tell(tellSize, err)
	v.update(func() {
		if v.growing--; err == nil {
			u.finishLocked()
		} else {
			v.floor = 0
		}
		v.grown.Notify()
	})
}

// beginGrowth returns the size for the kernel. It returns false if the kernel has that size, or if
// this mount has truncated the file meanwhile.
func (u *sizeUpdate) beginGrowth() (size uint64, ok bool) {
	v := u.view
	v.mu.Lock()
	defer v.mu.Unlock()
	size = min(u.content.size, v.latest.size) // A later request may have found a truncation.
	if v.truncating > 0 || v.truncations != u.truncations {
		return 0, false
	}
	if size == 0 || size <= v.floor && v.growing == 0 {
		u.finishLocked()
		return 0, false
	}
	v.floor, v.ceiling = max(v.floor, size), max(v.ceiling, size)
	v.growing++
	return size, true
}

// truncate calls do, which sets the size of a file.
func (s *sizer) truncate(ino cfs.Ino, do func() (cfs.Attr, error)) (cfs.Attr, error) {
	defer s.views.ref(ino, -1)
	return s.views.ref(ino, 1).truncate(func() (cfs.Attr, error) {
		defer s.fs.caches.protectReply(ino)
		return do()
	})
}
