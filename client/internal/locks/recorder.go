package locks

import "github.com/claudefs/claudefs/cfs"

// Recorder receives all locks of an owner when they change. It is called with the table locked.
//
// A successor of the process reclaims the recorded locks, and treats one that the cluster does not
// have as taken by another client. So a lock is recorded after it is granted, and its release
// before that is sent.
type Recorder func(i cfs.Ino, kind cfs.LockKind, owner uint64, held []cfs.Lock)

// RecordTo passes the current and all later locks to r.
func (t *Table) RecordTo(r Recorder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recorder = r
	for _, o := range t.owners {
		t.publishLocked(o, o.locked)
	}
}

func (t *Table) publishLocked(o *lockOwner, held lockedRanges) {
	if t.recorder != nil {
		t.recorder(o.ino, o.kind, o.owner, held)
	}
}

// publishBefore records the locks that an owner holds whether or not the request l takes effect.
func (t *Table) publishBefore(o *lockOwner, l *cfs.Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.recorder == nil {
		return
	}
	held := o.locked
	for _, r := range o.locked.within(l.Start, l.End) {
		if r.Type > l.Type {
			weaker := *l
			weaker.Start, weaker.End = r.Start, r.End
			held = held.with(&weaker)
		}
	}
	t.publishLocked(o, held)
}
