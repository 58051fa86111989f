package locks

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/loss"
)

// Config connects a Table to its client.
type Config struct {
	Session func() *session.Session // returns the current one
	Submit  func(context.Context, *session.Session, ...cfs.Op) ([]cfs.Result, error)
	Query   func(context.Context, *cfs.Query) (*cfs.Answer, error)
	Wait    func(context.Context, cfs.Ino, cfs.Lock) error // see session.Manager.WaitLock
	Flush   func(context.Context, cfs.Ino) error           // commits a file's dirty data
	// Grantable returns the strongest type of lock that the client may now grant under a lease.
	Grantable func(cfs.Ino) cfs.LockType
	// called if a session expires during a request
	Lost   func(*session.Session)
	Go     func(func()) // starts a goroutine
	Logger *slog.Logger
}

// Table has the owners that hold or request locks. The cluster's limit on locks bounds its size,
// and the front end's on open files bounds the members of pools.
type Table struct {
	ctx     context.Context
	cfg     Config
	waits   chan struct{} // a semaphore for waits at the leader
	waiters atomic.Int32  // including those without a slot
	pools   atomic.Bool   // see EnablePools

	mu       sync.Mutex
	owners   map[lockKey]*lockOwner
	leases   leases
	recorder Recorder // nil if there is none
}

// lockKey identifies an owner's locks of one kind on an inode.
type lockKey struct {
	ino   cfs.Ino
	kind  cfs.LockKind
	owner uint64
}

type lockOwner struct {
	lockKey
	file *lockedFile
	// serial orders the owner's commands, so that a canceled one is undone before the next.
	serial ctxsync.Mutex

	// Guarded by Table.mu.
	refs    int
	session cfs.SessionID // that holds the locks
	locked  lockedRanges
	user    cfs.User
	pooled  bool // it is a member of its file's pool
	// inFlight is set between Table.begin and Table.end.
	inFlight bool
	// After Table.Break, lost is set until a request has reported the loss, and unsettled while the
	// cluster may have a lock that the table has not recorded.
	lost, unsettled bool
}

// New returns a Table with the result of an earlier Save, if any. Its requests fail once ctx ends.
func New(ctx context.Context, cfg Config, saved []Saved) *Table {
	t := &Table{ctx: ctx, cfg: cfg, owners: map[lockKey]*lockOwner{}, waits: make(chan struct{}, MaxWaits), leases: newLeases()}
	for _, l := range saved {
		o := t.addOwnerLocked(lockKey{l.Ino, l.Kind, l.Owner})
		o.session, o.locked, o.user, o.lost = l.Session, l.Ranges, l.User, l.Lost
		o.setPooledLocked(l.Pooled)
		o.file.doubtful = true // The earlier process may have had a request without an outcome.
	}
	return t
}

func (t *Table) addOwnerLocked(k lockKey) *lockOwner {
	o := &lockOwner{lockKey: k, file: t.leases.file(fileKey{k.ino, k.kind}), serial: ctxsync.NewMutex()}
	t.owners[k], o.file.owners[k.owner] = o, o
	return o
}

// ref returns an owner with a reference, or nil if it is absent and create is false.
func (t *Table) ref(k lockKey, create bool) *lockOwner {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.owners[k]
	if o == nil {
		if !create {
			return nil
		}
		o = t.addOwnerLocked(k)
	}
	o.refs++
	return o
}

func (t *Table) unref(o *lockOwner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.refs--
	t.dropIfUnusedLocked(o)
}

func (t *Table) dropIfUnusedLocked(o *lockOwner) {
	if o.refs == 0 && len(o.locked) == 0 && !o.lost {
		delete(t.owners, o.lockKey)
		delete(o.file.owners, o.owner)
		t.leases.settle(o.file)
	}
}

// held returns the ranges that an owner may hold, and their session, which may have expired.
func (t *Table) held(o *lockOwner) (in cfs.SessionID, locked lockedRanges) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return o.session, o.locked
}

// recordLocked records that a lock was set, or may have been.
func (t *Table) recordLocked(o *lockOwner, s *session.Session, l *cfs.Lock) {
	if len(o.locked) == 0 {
		o.session = s.ID
	}
	o.locked = o.locked.with(l)
	t.publishLocked(o, o.locked)
}

func (t *Table) clear(o *lockOwner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.locked = nil
	t.publishLocked(o, nil)
}

// noteUser records the user of a request for a lock. An owner that two users share, through an
// inherited descriptor, may act for either.
func (t *Table) noteUser(ctx context.Context, o *lockOwner) {
	user := loss.CallerOf(ctx).User()
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(o.locked) > 0 && o.user != user {
		user = cfs.AnyUser
	}
	o.user = user
}

// Holds reports whether an owner has a lock on a file in the current session.
func (t *Table) Holds(i cfs.Ino, kind cfs.LockKind, owner uint64) bool {
	s := t.cfg.Session().ID
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.owners[lockKey{i, kind, owner}]
	return o != nil && len(o.locked) > 0 && o.session == s
}

// CoversWrite reports whether the session's exclusive locks cover the bytes [off, end) of a file.
func (t *Table) CoversWrite(i cfs.Ino, off, end uint64) bool {
	s := t.cfg.Session().ID
	t.mu.Lock()
	defer t.mu.Unlock()
	var held []cfs.Lock
	for _, kind := range [...]cfs.LockKind{cfs.LockPosix, cfs.LockFlock} {
		if f := t.leases.files[fileKey{i, kind}]; f != nil {
			held = slices.AppendSeq(held, f.locks(s))
		}
	}
	slices.SortFunc(held, byStart)
	for _, l := range held {
		if l.Type == cfs.LockWrite && l.Start <= off {
			off = max(off, min(l.End, end)+1)
		}
	}
	return off >= end
}

// HeldIn returns the inodes that have locks of a session.
func (t *Table) HeldIn(s *session.Session) (inodes []cfs.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, o := range t.owners {
		if len(o.locked) > 0 && o.session == s.ID {
			inodes = append(inodes, k.ino)
		}
	}
	return inodes
}

// InUse reports whether a lock request is in progress or is being undone, or a lease is left.
func (t *Table) InUse() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.owners {
		if o.refs > 0 {
			return true
		}
	}
	return len(t.leases.held) > 0
}

// Saved has the locks of one owner on one inode. Newer releases decode it, so its field names are
// fixed.
type Saved struct {
	Ino     cfs.Ino
	Kind    cfs.LockKind
	Owner   uint64
	Session cfs.SessionID
	Ranges  []cfs.Lock
	User    cfs.User `json:",omitzero"`
	Lost    bool     `json:",omitzero"`
	// Pooled is set if the cluster has the lock under another owner. Releases up to 0.5.0 would never
	// release that one.
	Pooled bool `json:",omitzero"`
}

// Save returns the locks of a table that is no longer in use.
func (t *Table) Save() (all []Saved) {
	for _, o := range t.owners {
		if len(o.locked) > 0 || o.lost {
			all = append(all, Saved{o.ino, o.kind, o.owner, o.session, o.locked, o.user, o.lost, o.pooled})
		}
	}
	return all
}
