package locks

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

type fileKey struct {
	ino  cfs.Ino
	kind cfs.LockKind
}

// lockedFile has the owners and the lease of one kind of lock on a file. Table.mu guards it.
//
// The session's locks are either all in the cluster, or all under its lease. A command that changes
// between the two is the only one in flight.
type lockedFile struct {
	fileKey
	owners map[uint64]*lockOwner
	// members are the owners whose locks the pool holds. They are not in owners.
	members map[uint64]*lockOwner

	lease   cfs.LockType
	session cfs.SessionID // of the lease
	used    time.Time
	// owed is set if the cluster may have a lease that must be returned before the next request.
	owed bool
	// alone is set if the lease must be returned by a command of its own.
	alone bool
	// doubtful is set if the owners' records may differ from the cluster's, so no lease is taken.
	doubtful bool

	changing chan struct{} // closed when the lease has been taken or returned; nil if it is not
	taking   bool          // that command may take it
	requests int           // other commands in flight
	waiters  int
}

func (f *lockedFile) hasLease() bool { return f.lease != cfs.LockNone || f.owed }

func (f *lockedFile) beginChange(taking bool) { f.changing, f.taking = make(chan struct{}), taking }

func (f *lockedFile) endChange() {
	close(f.changing)
	f.changing, f.taking = nil, false
}

// locks returns the locks of a session, in no order.
func (f *lockedFile) locks(s cfs.SessionID) iter.Seq[cfs.Lock] {
	return func(yield func(cfs.Lock) bool) {
		for _, o := range f.owners {
			for i := 0; o.session == s && i < len(o.locked); i++ {
				if !yield(o.locked[i]) {
					return
				}
			}
		}
	}
}

func byStart(a, b cfs.Lock) int {
	return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Owner, b.Owner))
}

// hasRoom reports whether one more request, which can split a lock, stays within a lease's limit.
func (f *lockedFile) hasRoom() bool {
	n := 2
	for _, o := range f.owners {
		if n += len(o.locked); n > cfs.MaxLeasedLocks {
			return false
		}
	}
	return true
}

func (f *lockedFile) strongest(s cfs.SessionID) (t cfs.LockType) {
	for l := range f.locks(s) {
		t = max(t, l.Type)
	}
	return t
}

// conflict returns the first lock of another owner that blocks l, or one of type LockNone.
func (f *lockedFile) conflict(s cfs.SessionID, l *cfs.Lock) (found cfs.Lock) {
	for x := range f.locks(s) {
		blocks := x.Owner != l.Owner && x.Start <= l.End && l.Start <= x.End && l.Type != cfs.LockNone && max(x.Type, l.Type) == cfs.LockWrite
		if blocks && (found.Type == cfs.LockNone || byStart(x, found) < 0) {
			found = x
			found.Session = s
		}
	}
	return found
}

// returnOps returns the operations that replace the lease by the locks under it.
func (f *lockedFile) returnOps() (ops []cfs.Op) {
	// More are never under a lease.
	if locks := slices.SortedFunc(f.locks(f.session), byStart); len(locks) <= cfs.MaxLeasedLocks {
		for _, l := range locks {
			ops = append(ops, cfs.Op{Kind: cfs.OpLock, Ino: f.ino, Flags: cfs.LockUnderLease, Lock: l})
		}
	}
	return append(ops, cfs.Op{Kind: cfs.OpLock, Ino: f.ino, Flags: cfs.LockReturn, Lock: cfs.Lock{Kind: f.kind}})
}
