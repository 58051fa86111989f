package fuse

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
)

// maxLockWaits bounds the requests that wait for locks. Each takes a goroutine and about
// a kilobyte of Config.RequestBytes until it is answered, so that this many leave nearly all
// of it to the requests that unlock. One more is ENOLCK: EAGAIN would mean that the program
// had not asked to wait, and to make it poll here would hold just what is bounded.
const maxLockWaits = 1024

// lockOwners are the owners that have set locks through a handle, and have not closed a
// descriptor of it since. The last close ends what they still have: those of flock(2) and
// of OFD locks, whose owner is the open file and for whom no FLUSH comes. A process that
// has fcntl locks has closed its descriptors by then and so ended them.
type lockOwners struct {
	mu  sync.Mutex
	all map[lockOwner]handover.Slot
}

// lockOwner is an owner as the kernel numbers them, for one family of locks.
type lockOwner struct {
	kind  cfs.LockKind
	owner uint64
}

// add adds an owner. If it is new and record is not nil, add stores the slot that record returns,
// and fails if that is 0.
func (s *lockOwners) add(o lockOwner, record func() handover.Slot) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot, known := s.all[o]
	if !known && record != nil {
		if slot = record(); slot == 0 {
			return false
		}
	}
	if s.all == nil {
		s.all = map[lockOwner]handover.Slot{}
	}
	s.all[o] = slot
	return true
}

// remove removes an owner, and returns its slot.
func (s *lockOwners) remove(o lockOwner) handover.Slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot := s.all[o]
	delete(s.all, o)
	return slot
}

func (s *lockOwners) any() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all) > 0
}

func (s *lockOwners) drain() map[lockOwner]handover.Slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.all
	s.all = nil
	return all
}

// releaseSoon is how long the last close of a handle may take to be told of.
const releaseSoon = 50 * time.Millisecond

// unlocking has the handles with locks of which a descriptor was closed, by inode, until they are released. close(2) does not wait
// for that, and who asks for a lock next must not find it taken by who has gone. Which close was the last
// the kernel says with the release alone.
type unlocking struct {
	mu sync.Mutex
	of map[cfs.Ino]map[*openFile]leaving
}

// leaving is a handle that may have been closed for the last time: what is closed when its release begins, and ends.
type leaving struct{ begun, ended chan struct{} }

func (u *unlocking) expect(h *openFile) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.of == nil {
		u.of = map[cfs.Ino]map[*openFile]leaving{}
	}
	all := u.of[h.ino]
	if all == nil {
		all = map[*openFile]leaving{}
		u.of[h.ino] = all
	}
	if _, known := all[h]; !known {
		all[h] = leaving{make(chan struct{}), make(chan struct{})}
	}
}

// release notes that a release begins, and with end that it ends.
func (u *unlocking) release(h *openFile) (end func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	l, known := u.of[h.ino][h]
	if !known {
		return func() {}
	}
	close(l.begun)
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		if delete(u.of[h.ino], h); len(u.of[h.ino]) == 0 {
			delete(u.of, h.ino)
		}
		close(l.ended)
	}
}

// now are those of an inode.
func (u *unlocking) now(i cfs.Ino) []leaving {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Collect(maps.Values(u.of[i]))
}

// past tries something that a lock may be in the way of, and once more where that may have been one of a file that has just been closed.
func (u *unlocking) past(ctx context.Context, i cfs.Ino, try func() (blocked bool)) {
	closed := u.now(i) // before it is tried: they may end meanwhile
	if try() && released(ctx, closed) {
		try()
	}
}

// released waits for the releases among all that are under way, or will soon be, and reports that there was one.
func released(ctx context.Context, all []leaving) (waited bool) {
	if len(all) == 0 {
		return false
	}
	soon, cancel := context.WithTimeout(ctx, releaseSoon)
	defer cancel()
	for _, l := range all {
		select {
		case <-l.begun:
		default:
			select {
			case <-l.begun:
			case <-soon.Done():
				continue // some descriptor of it is open still
			}
		}
		select {
		case <-l.ended:
			waited = true
		case <-ctx.Done():
			return false
		}
	}
	return waited
}

// lockOf is the lock that a request names.
func lockOf(in *gofuse.LkIn) (cfs.Lock, error) {
	l := cfs.Lock{Kind: cfs.LockPosix, Owner: in.Owner, Start: in.Lk.Start, End: in.Lk.End, PID: in.Lk.Pid}
	if in.LkFlags&gofuse.LK_FLOCK != 0 {
		l.Kind = cfs.LockFlock
	}
	switch in.Lk.Typ {
	case unix.F_RDLCK:
		l.Type = cfs.LockRead
	case unix.F_WRLCK:
		l.Type = cfs.LockWrite
	case unix.F_UNLCK:
		l.Type = cfs.LockNone
	default:
		return l, cfs.Errorf("lock", cfs.Invalid, "invalid lock type %d", in.Lk.Typ)
	}
	if l.Start > l.End {
		return l, cfs.Errorf("lock", cfs.Invalid, "invalid byte range %d to %d", l.Start, l.End)
	}
	return l, nil
}

// GetLk is F_GETLK.
func (fs *fileSystem) GetLk(cancel <-chan struct{}, in *gofuse.LkIn, out *gofuse.LkOut) gofuse.Status {
	r := fs.begin(opGetLk, cancel, &in.InHeader)
	l, err := lockOf(in)
	if err != nil {
		return r.end(err)
	}
	var found cfs.Lock
	fs.unlocking.past(r, cfs.Ino(in.NodeId), func() (blocked bool) {
		found, err = fs.GetLock(r, cfs.Ino(in.NodeId), l)
		return err == nil && found.Type != cfs.LockNone
	})
	if err != nil {
		return r.end(gone(err))
	}
	out.Lk = gofuse.FileLock{Typ: unix.F_UNLCK}
	switch found.Type {
	case cfs.LockRead:
		out.Lk = gofuse.FileLock{Typ: unix.F_RDLCK, Start: found.Start, End: found.End, Pid: found.PID}
	case cfs.LockWrite:
		out.Lk = gofuse.FileLock{Typ: unix.F_WRLCK, Start: found.Start, End: found.End, Pid: found.PID}
	}
	return r.end(nil)
}

// SetLk is F_SETLK, F_OFD_SETLK and flock(2) with LOCK_NB, and all unlocking.
func (fs *fileSystem) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	r := fs.begin(opSetLk, cancel, &in.InHeader)
	return r.end(fs.setLock(r, in, false))
}

// SetLkw waits. Any signal ends that: the kernel restarts the call, or has it fail with
// EINTR, as the program has asked for the signal.
func (fs *fileSystem) SetLkw(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	r := fs.begin(opSetLkw, cancel, &in.InHeader)
	r.anySignal = in.Lk.Typ != unix.F_UNLCK // which waits for nobody
	select {
	case fs.lockWaits <- struct{}{}:
		defer func() { <-fs.lockWaits }()
		return r.end(fs.setLock(r, in, true))
	default:
	}
	err := fs.setLock(r, in, false)
	if cfs.KindOf(err) == cfs.Locked {
		err = cfs.Errorf("lock", cfs.TooManyLocks, "too many lock waiters (limit %d)", maxLockWaits)
	}
	return r.end(err)
}

func (fs *fileSystem) setLock(r *request, in *gofuse.LkIn, wait bool) error {
	l, err := lockOf(in)
	if err != nil {
		return err
	}
	h, err := fs.handle(in.Fh)
	if err == errHandleLost && l.Type == cfs.LockNone { // A lost handle may still hold locks.
		return gone(fs.SetLock(r, r.node, l, false))
	} else if err != nil {
		return err
	}
	// The owner is added even if the request fails, because the lock may have been set.
	if l.Type != cfs.LockNone && !fs.addLockOwner(h, in.Fh, lockOwner{l.Kind, l.Owner}) {
		return cfs.Errorf("lock", cfs.TooManyLocks, "the mount's recovery log is full")
	}
	if err := fs.writeBackForLock(r, h, l.Type); err != nil {
		return err
	}
	fs.unlocking.past(r, h.ino, func() (blocked bool) {
		err = fs.SetLock(r, h.ino, l, wait)
		return cfs.KindOf(err) == cfs.Locked
	})
	if err != nil {
		return gone(err)
	}
	if l.Type == cfs.LockNone {
		return nil
	}
	fs.freshen(r, h)
	fs.sizer.sync(r, h.ino)
	return h.pass.Refresh(r)
}

// addLockOwner adds an owner to a handle. It returns false if a successor could not know of that.
func (fs *fileSystem) addLockOwner(h *openFile, fh uint64, o lockOwner) bool {
	if !fs.handleLog.IsForRecovery() {
		return h.locks.add(o, nil)
	}
	return h.locks.add(o, func() handover.Slot { return fs.handleLog.AddHandleOwner(h.slot, fh, o.kind, o.owner) })
}

// freshen drops the pages of a file that another client has changed, so that the new holder of a
// lock reads what the last one wrote.
func (fs *fileSystem) freshen(r *request, h *openFile) {
	if fs.kernel == nil {
		return
	}
	_, v, valid := fs.validatePages(r, h)
	if valid {
		return
	}
	if err := fs.caches.dropInode(h.ino); err != nil {
		fs.log.Warn("cannot invalidate the page cache of a file", "ino", uint64(h.ino), "err", err)
		return
	}
	fs.caches.confirmPages(h.ino, v)
}

// unlockAll ends what an owner has locked through any handle of an inode.
func (fs *fileSystem) unlockAll(ctx context.Context, h *openFile, kind cfs.LockKind, owner uint64) error {
	err := fs.ReleaseOwner(ctx, h.ino, kind, owner)
	if err == nil { // else the release of the handle does it
		fs.handleLog.Remove(h.locks.remove(lockOwner{kind, owner}))
	}
	return err
}

// unlockHandle ends what a handle's owners still have locked.
func (fs *fileSystem) unlockHandle(ctx context.Context, h *openFile) error {
	var err error
	for o, slot := range h.locks.drain() {
		fs.handleLog.Remove(slot)
		err = errors.Join(err, fs.ReleaseOwner(ctx, h.ino, o.kind, o.owner))
	}
	return err
}
