package passthrough

import (
	"context"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/notify"
)

// inodeShards keeps unrelated inodes off each other's lock.
const inodeShards = 16

// inode decides the I/O modes of an inode's handles. The kernel fails an open with EIO if it mixes
// a backing file with the page cache. It ends a handle's mode before it sends RELEASE, and inode
// does so afterwards, so a mode that is valid here is valid there.
type inode struct {
	ino  cfs.Ino
	refs int // guarded by the table

	mu      sync.Mutex
	cached  int    // uses without a pin, which may have pages
	writers int    // those of cached that may write
	changes uint64 // increases when a writer leaves
	pin     *pin   // nil unless the inode is pinned
	fill    *fill  // nil unless the file is being cached

	closing map[*Handle]closing // the handles in cached that have had a FLUSH or RELEASE
	left    notify.Notifier     // fires if cached falls or closing changes
}

// inodeTable has the inodes that are open, pinned or being filled.
type inodeTable [inodeShards]struct {
	sync.Mutex
	inodes map[cfs.Ino]*inode
}

// acquire returns a reference to an inode's state. The caller must call release.
func (t *inodeTable) acquire(ino cfs.Ino) *inode {
	s := &t[ino%inodeShards]
	s.Lock()
	defer s.Unlock()
	n := s.inodes[ino]
	if n == nil {
		if s.inodes == nil {
			s.inodes = make(map[cfs.Ino]*inode)
		}
		n = &inode{ino: ino}
		s.inodes[ino] = n
	}
	n.refs++
	return n
}

func (t *inodeTable) release(n *inode) {
	s := &t[n.ino%inodeShards]
	s.Lock()
	defer s.Unlock()
	if n.refs--; n.refs == 0 {
		delete(s.inodes, n.ino)
	}
}

// Inodes returns the inodes that are open, pinned or being filled. m must not be nil.
func (m *Manager) Inodes() (all []cfs.Ino) {
	for i := range m.inodes {
		s := &m.inodes[i]
		s.Lock()
		all = slices.AppendSeq(all, maps.Keys(s.inodes))
		s.Unlock()
	}
	return all
}

// withInode calls fn with an inode locked.
func (m *Manager) withInode(ino cfs.Ino, fn func(*inode)) {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	fn(n)
}

// use keeps an inode in an I/O mode, for a handle or a single change. It owns a reference to inode.
type use struct {
	inode *inode
	pin   *pin // set if the mode is backed
	mode  kernel.IOMode
	write bool
}

// enterLocked starts a use, which takes over the caller's reference.
func (n *inode) enterLocked(mode kernel.IOMode, write bool) use {
	u := use{inode: n, mode: mode, write: write}
	if mode.Backed() {
		u.pin = n.pin
		u.pin.users++
		u.pin.totalUsers++
	} else if n.cached++; write {
		n.writers++
	}
	return u
}

// leave ends a use, which may be zero. h is its handle, or nil.
func (m *Manager) leave(u use, h *Handle) {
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
		m.inodes.acquire(n.ino) // for linger
		m.wg.Go(func() { m.linger(n, u.pin) })
	}
	n.mu.Unlock()
	m.inodes.release(n)
}

// enterWriter chooses the I/O mode of an open that may write, or of a change without a handle.
func (m *Manager) enterWriter(ino cfs.Ino, flags uint32) (use, error) {
	n := m.inodes.acquire(ino)
	n.mu.Lock()
	m.unpinIdleLocked(n)
	if n.pin == nil {
		defer n.mu.Unlock()
		return n.enterLocked(m.cfg.UnpinnedMode(ino, flags), true), nil
	}
	if n.pin.hashes != nil && flags&requestFlags == 0 {
		defer n.mu.Unlock()
		return n.enterLocked(kernel.IOPassed, true), nil
	}
	n.pin.modified = true
	u := n.enterLocked(kernel.IODirect, true)
	n.mu.Unlock()
	if err := u.pin.makeWritable(flags&syscall.O_ACCMODE == syscall.O_RDWR); err != nil {
		m.leave(u, nil)
		return use{}, err
	}
	return u, nil
}

// caches reports whether a file with the attributes a belongs in the cache directory.
func (m *Manager) caches(a *cfs.Attr) bool {
	return a.Size >= m.cfg.MinFileBytes && m.cfg.Cache.Fits(a.Size)
}

// eligible returns Passed if a file with the attributes a may be pinned, or else the reason.
func (m *Manager) eligible(a *cfs.Attr) Outcome {
	switch {
	case !m.canPin():
		return Unavailable
	case a.Size < m.cfg.MinFileBytes:
		return Small
	}
	return Passed
}

func (m *Manager) canPin() bool { return m.enabled.Load() && m.pins.Load() < m.maxPins }

// openReader sets the I/O mode of a read-only handle. If the file belongs in the cache and is not
// there, the handle's READs fill it.
func (m *Manager) openReader(r Request, h *Handle, ino cfs.Ino) error {
	m.awaitCopy(r, ino)
	var a cfs.Attr
	h.use, a = m.enterReader(r, ino, h.flags)
	if h.pin == nil && m.caches(&a) && !m.cfg.Cache.Has(filecache.KeyOf(&a)) {
		h.fill.Store(m.joinFill(&a))
	}
	return m.checkProgram(r, h)
}

// enterReader chooses the I/O mode of a read-only open, which is passthrough if the current version
// is cached. It also returns the file's attributes, or zero attributes if they are unavailable.
func (m *Manager) enterReader(r Request, ino cfs.Ino, flags uint32) (use, cfs.Attr) {
	n := m.inodes.acquire(ino)
	n.mu.Lock()
	changes := n.changes
	n.mu.Unlock()
	a, err := m.cfg.Files.GetAttr(r, ino)
	if err != nil {
		a = cfs.Attr{}
	} else if m.caches(&a) {
		m.revalidate(r, &a)
		m.awaitVerified(r, &a)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	m.unpinIdleLocked(n)
	if p := n.pin; p != nil {
		exec := flags&kernel.OpenExec != 0 // The kernel maps a program from the backing file anyway.
		if exec || p.hashes != nil || err == nil && !p.modified && p.file.Key() == filecache.KeyOf(&a) && !m.cfg.Cache.Stalled() {
			m.cfg.OnOpen(Passed)
			return n.enterLocked(kernel.IOPassed, false), a
		}
		m.cfg.OnOpen(Direct)
		return n.enterLocked(kernel.IODirect, false), a
	}
	mode, outcome := m.cfg.UnpinnedMode(ino, flags), m.eligible(&a)
	switch {
	case err != nil:
		outcome = Failed
	case outcome != Passed:
	case mode == kernel.IOShared || m.cfg.Rights.Shared(ino):
		outcome = Shared
	case n.cached > 0 || n.changes != changes:
		outcome = PagesInUse
	default:
		outcome = m.pinCachedLocked(n, filecache.KeyOf(&a))
	}
	if m.cfg.OnOpen(outcome); outcome == Passed {
		mode = kernel.IOPassed
	}
	return n.enterLocked(mode, false), a
}

// openWriter chooses the I/O mode of an open that may write. O_TRUNC allows write passthrough.
func (m *Manager) openWriter(r Request, ino cfs.Ino, flags uint32) (use, error) {
	outcome := Writer
	if m.cfg.Writes && flags&syscall.O_TRUNC != 0 {
		a, err := m.cfg.Files.GetAttr(r, ino)
		if err != nil {
			return use{}, err
		}
		hasQuota := m.cfg.Rights.HasQuota(r, ino)
		n := m.inodes.acquire(ino)
		defer m.inodes.release(n)
		n.mu.Lock()
		if m.unpinIdleLocked(n); n.pin == nil {
			outcome = m.pinEmptyLocked(n, flags, a.Mode, hasQuota)
		}
		n.mu.Unlock()
	}
	u, err := m.enterWriter(ino, flags)
	if u.mode == kernel.IOPassed {
		outcome = Written
	}
	m.cfg.OnOpen(outcome)
	return u, err
}

// enterNew chooses the I/O mode of a file that has just been created.
func (m *Manager) enterNew(ctx context.Context, h *Handle, a *cfs.Attr) use {
	pass := h.writes() && m.cfg.Writes
	hasQuota := pass && m.cfg.Rights.HasQuota(ctx, a.Ino)
	n := m.inodes.acquire(a.Ino)
	n.mu.Lock()
	defer n.mu.Unlock()
	if pass {
		outcome := m.pinEmptyLocked(n, h.flags, a.Mode, hasQuota)
		if m.cfg.OnOpen(outcome); outcome == Written {
			return n.enterLocked(kernel.IOPassed, true)
		}
	}
	return n.enterLocked(m.cfg.UnpinnedMode(a.Ino, h.flags), h.writes())
}

// Resize calls do, which sets the size of an inode, and resizes the backing file if there is one.
func (m *Manager) Resize(r Request, ino cfs.Ino, do func() (cfs.Attr, error)) (cfs.Attr, error) {
	if m == nil {
		return do()
	}
	if err := m.awaitFinalPush(r, ino); err != nil {
		return cfs.Attr{}, err
	}
	u, err := m.enterWriter(ino, syscall.O_WRONLY)
	if err != nil {
		return cfs.Attr{}, err
	}
	defer m.leave(u, nil)
	if u.pin == nil {
		m.cfg.Cache.Drop(ino)
		return do()
	}
	return u.pin.resize(r, do)
}
