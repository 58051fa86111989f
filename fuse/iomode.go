package fuse

import (
	"context"
	"sync"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/notify"
)

// unpinned returns the I/O mode of a new handle of an inode that is not pinned.
//
// An appending handle always bypasses the page cache, even if the file is not shared yet: the mode
// cannot change later, and the page cache would split its writes. Before Linux 6.6 such a handle
// cannot be mapped with MAP_SHARED, so there all other handles use the page cache.
func (fs *fileSystem) unpinned(i cfs.Ino, flags uint32) kernel.IOMode {
	if isAppender(flags) || fs.directMaps && (fs.strict || fs.Shared(i)) {
		return kernel.IOShared
	}
	return kernel.IOCached
}

// inodeIO is the I/O mode of one inode: this is the place that decides it. The kernel answers EIO to an open that
// does not fit those that it has: with the pages of an inode in use nothing is passed through, and
// while an inode is pinned every handle has its backing file. The kernel ends a handle's mode before it sends RELEASE and this
// does after, so what is decided here fits there.
type inodeIO struct {
	ino  cfs.Ino
	refs int // guarded by the table

	mu      sync.Mutex
	cached  int    // handles that use the pages or may map them, and changes under way while nothing is pinned
	writers int    // those of cached that may write
	changes uint64 // rises when one of writers ends
	pinned  *pin   // nil where nothing is
	fill    *fill  // nil unless the file is being cached

	closing map[*openFile]closing // the handles in cached that have had a FLUSH or RELEASE
	left    notify.Notifier       // fires if cached falls or closing changes
}

// ioTable has the inodes that are open, or being filled, by number.
type ioTable struct {
	shard [inoTableShards]struct {
		sync.Mutex
		inode map[cfs.Ino]*inodeIO
	}
}

// hold finds an inode's state for a caller, who releases it.
func (t *ioTable) hold(i cfs.Ino) *inodeIO {
	s := &t.shard[uint64(i)%inoTableShards]
	s.Lock()
	defer s.Unlock()
	n := s.inode[i]
	if n == nil {
		if s.inode == nil {
			s.inode = make(map[cfs.Ino]*inodeIO)
		}
		n = &inodeIO{ino: i}
		s.inode[i] = n
	}
	n.refs++
	return n
}

// all are the inodes of now.
func (t *ioTable) all() []cfs.Ino {
	var all []cfs.Ino
	for at := range t.shard {
		s := &t.shard[at]
		s.Lock()
		for i := range s.inode {
			all = append(all, i)
		}
		s.Unlock()
	}
	return all
}

func (t *ioTable) release(n *inodeIO) {
	s := &t.shard[uint64(n.ino)%inoTableShards]
	s.Lock()
	defer s.Unlock()
	if n.refs--; n.refs == 0 {
		delete(s.inode, n.ino)
	}
}

// use is one handle's, or one change's, part in the mode of its inode.
type use struct {
	inode *inodeIO
	pin   *pin // of kernel.IOPassed and kernel.IODirect
	mode  kernel.IOMode
	write bool
}

// tell tells the kernel how a handle is read and written.
func (u *use) tell(out *gofuse.OpenOut) {
	out.OpenFlags |= u.mode.OpenFlags()
	if u.pin != nil {
		out.BackingID = u.pin.id
	}
}

// countHandle takes note that the kernel gets (1) or has closed (-1) the handle of this use.
func (u *use) countHandle(by int) {
	if u.pin != nil {
		u.inode.mu.Lock()
		defer u.inode.mu.Unlock()
		u.pin.handles += by
		u.pin.moved.Notify()
	}
}

// enterLocked counts a user whose mode is decided.
func (n *inodeIO) enterLocked(mode kernel.IOMode, write bool) use {
	u := use{inode: n, mode: mode, write: write}
	if mode == kernel.IOCached || mode == kernel.IOShared {
		n.cached++
		if write {
			n.writers++
		}
		return u
	}
	u.pin = n.pinned
	u.pin.users++
	u.pin.entries++
	return u
}

// leave ends a use that has no handle.
func (p *passthrough) leave(u use) { p.leaveHandle(u, nil) }

// leaveHandle ends the use of a handle.
func (p *passthrough) leaveHandle(u use, h *openFile) {
	n := u.inode
	if n == nil {
		return
	}
	n.mu.Lock()
	if u.pin == nil {
		n.cached--
		delete(n.closing, h)
		n.left.Notify()
		if u.write {
			n.writers--
			n.changes++
		}
	} else if u.pin.users--; u.pin.users == 0 && !u.pin.lingering {
		u.pin.lingering = true
		p.inodes.hold(n.ino) // linger's
		p.wg.Go(func() { p.linger(n, u.pin) })
	}
	n.mu.Unlock()
	p.inodes.release(n)
}

// enterWriter decides how an open that may write, or a change without a handle, goes about it. One with O_RDWR may
// also write through a mapping.
func (p *passthrough) enterWriter(i cfs.Ino, flags uint32) (use, error) {
	n := p.inodes.hold(i)
	n.mu.Lock()
	p.unpinIdleLocked(n)
	if n.pinned == nil {
		defer n.mu.Unlock()
		return n.enterLocked(p.fs.unpinned(i, flags), true), nil
	}
	if n.pinned.written != nil && flags&slowFlags == 0 {
		defer n.mu.Unlock()
		return n.enterLocked(kernel.IOPassed, true), nil
	}
	n.pinned.changed = true
	u := n.enterLocked(kernel.IODirect, true)
	n.mu.Unlock()
	if err := u.pin.prepare(flags&syscall.O_ACCMODE == syscall.O_RDWR); err != nil {
		p.leave(u)
		return use{}, err
	}
	return u, nil
}

// enterReader chooses the I/O mode of a read-only open, which is passthrough if the current version
// is cached. It also returns the file's attributes, or zero attributes if they are unavailable.
// exec is set if the file is opened for execution.
func (p *passthrough) enterReader(r *request, h *openFile, exec bool) (use, cfs.Attr) {
	n := p.inodes.hold(h.ino)
	n.mu.Lock()
	changes := n.changes
	n.mu.Unlock()
	a, err := p.fs.inodes.GetAttr(r, h.ino)
	if err != nil {
		a = cfs.Attr{}
	} else if p.fallback(&a) == passedOpen {
		p.revalidate(r, &a)
		p.awaitVerified(r, &a)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	p.unpinIdleLocked(n)
	if pin := n.pinned; pin != nil {
		// The kernel maps a program from the backing file in any mode. See checkProgram.
		if exec || pin.written != nil || err == nil && !pin.changed && pin.file.Key() == filecache.KeyOf(&a) && !p.cache.Stalled() {
			p.count(passedOpen)
			return n.enterLocked(kernel.IOPassed, false), a
		}
		p.count(passDirect)
		return n.enterLocked(kernel.IODirect, false), a
	}
	mode, why := p.fs.unpinned(h.ino, h.flags), passFailed
	if err == nil {
		why = p.fallback(&a)
	}
	if why == passedOpen && mode == kernel.IOShared {
		why = passShared
	}
	if why == passedOpen && (n.cached > 0 || n.changes != changes) {
		why = passMode
	}
	if why == passedOpen {
		why = p.pinLocked(n, filecache.KeyOf(&a))
	}
	p.count(why)
	if why == passedOpen {
		return n.enterLocked(kernel.IOPassed, false), a
	}
	return n.enterLocked(mode, false), a
}

// enterNew chooses the I/O mode of a file that has just been created.
func (p *passthrough) enterNew(ctx context.Context, h *openFile, mode uint32) use {
	p.start()
	hasQuota := h.writes() && p.writes && p.fs.HasQuota(ctx, h.ino)
	n := p.inodes.hold(h.ino)
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.writes() && p.writes {
		why := p.pinEmptyLocked(n, h.flags, mode, hasQuota)
		if p.count(why); why == passedWriting {
			return n.enterLocked(kernel.IOPassed, true)
		}
	}
	return n.enterLocked(p.fs.unpinned(h.ino, h.flags), h.writes())
}
