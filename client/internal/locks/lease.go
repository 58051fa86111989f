package locks

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ops"
)

const (
	// maxLeases bounds the leases of a client. All of their claims fit in one heartbeat.
	maxLeases = cfs.MaxClaimIDs / 2
	// idleLease is how long a lease is kept without use, and crowdedLease the same near maxLeases.
	idleLease    = time.Minute
	crowdedLease = time.Second
	// contestedFor is how long no lease is taken on a file after a recall or a refusal.
	contestedFor = time.Second
)

// leases has the files of a Table, whose mutex guards it.
type leases struct {
	files     map[fileKey]*lockedFile
	held      map[fileKey]*lockedFile // those that have a lease, or are changing
	contested map[cfs.Ino]time.Time
}

func newLeases() leases {
	return leases{map[fileKey]*lockedFile{}, map[fileKey]*lockedFile{}, map[cfs.Ino]time.Time{}}
}

// file returns the entry of a file. The caller gives it an owner, or calls settle.
func (ls *leases) file(k fileKey) *lockedFile {
	f := ls.files[k]
	if f == nil {
		f = &lockedFile{fileKey: k, owners: map[uint64]*lockOwner{}, members: map[uint64]*lockOwner{}}
		ls.files[k] = f
	}
	return f
}

// settle updates the maps after a change to f.
func (ls *leases) settle(f *lockedFile) {
	if f.hasLease() || f.changing != nil {
		ls.held[f.fileKey] = f
		return
	}
	delete(ls.held, f.fileKey)
	if len(f.owners)+len(f.members) == 0 {
		delete(ls.files, f.fileKey)
	}
}

// sorted returns the held files in a fixed order.
func (ls *leases) sorted() []*lockedFile {
	return slices.SortedFunc(maps.Values(ls.held), func(a, b *lockedFile) int { return cmp.Or(cmp.Compare(a.ino, b.ino), cmp.Compare(a.kind, b.kind)) })
}

// begin decides a request under the lease if it can. Otherwise it returns the lease, and the caller
// sends the request and calls end. keep says whether that may ask for a lease.
func (t *Table) begin(s *session.Session, o *lockOwner, op *cfs.Op) (keep, decided bool, err error) {
	f, l := o.file, &op.Lock
	for {
		grantable := t.cfg.Grantable(o.ino)
		// The cluster refuses an invalid lock, knows the earlier session of a reclaim, and has the locks
		// of the other kind.
		knownKind := l.Kind == cfs.LockPosix || l.Kind == cfs.LockFlock
		if ops.IsLockTakeover(op) || l.Flock || l.Start > l.End || !knownKind {
			grantable = cfs.LockNone
		}
		t.mu.Lock()
		usable := grantable != cfs.LockNone && l.Type <= grantable && f.hasRoom()
		switch {
		case f.changing != nil:
		case !f.hasLease():
			_, contested := t.leases.contested[o.ino]
			keep = usable && l.Type != cfs.LockNone && f.requests+f.waiters == 0 && !f.doubtful && !contested && len(t.leases.held) < maxLeases
			if keep {
				f.beginChange(true)
				t.leases.settle(f)
			} else {
				f.requests++
			}
			o.inFlight = true
			t.mu.Unlock()
			return keep, false, nil
		case usable && !f.owed && f.session == s.ID && l.Type <= f.lease:
			if f.used = time.Now(); f.conflict(s.ID, l).Type != cfs.LockNone {
				err = cfs.E("lock", cfs.Locked, nil)
			} else {
				t.recordLocked(o, s, l)
				o.setPooledLocked(false) // The lock is its own now.
			}
			t.mu.Unlock()
			return false, true, err
		}
		if changing := f.changing; changing != nil { // It may have taken a lease that covers the request.
			t.mu.Unlock()
			<-changing
		} else if err := t.returnLocked([]*lockedFile{f}); err != nil {
			return false, true, err
		}
	}
}

// findLocal returns the session's first lock under a lease that blocks l, and whether no other
// session can have one.
func (t *Table) findLocal(s cfs.SessionID, i cfs.Ino, l *cfs.Lock) (found cfs.Lock, certain bool) {
	valid := t.cfg.Grantable(i) != cfs.LockNone && !l.Flock && l.Start <= l.End
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.leases.files[fileKey{i, l.Kind}]
	if f == nil || f.doubtful && !f.hasLease() {
		return cfs.Lock{}, false
	}
	certain = valid && f.session == s && f.lease != cfs.LockNone && l.Type <= f.lease && !f.owed && f.changing == nil
	return f.conflict(s, l), certain
}

// countWaiter keeps a file without a lease until done is called.
func (t *Table) countWaiter(f *lockedFile) (done func()) {
	count := func(by int) {
		t.mu.Lock()
		defer t.mu.Unlock()
		f.waiters += by
	}
	count(1)
	return func() { count(-1) }
}

// returnLocked returns the leases of as many of the files as fit in one command, and unlocks the
// table. None of them is changing. The leader recalls nothing for that command.
func (t *Table) returnLocked(files []*lockedFile) error {
	s := t.cfg.Session()
	var ops []cfs.Op
	for k, f := range files {
		var more []cfs.Op
		if f.session == s.ID { // Otherwise the lease has ended with its session.
			more = f.returnOps()
		}
		if k > 0 && (f.alone || files[0].alone || len(ops)+len(more) > commitqueue.MaxOps) {
			files = files[:k]
			break
		}
		ops = append(ops, more...)
		f.beginChange(false)
	}
	t.mu.Unlock()
	var err error
	if len(ops) > 0 {
		_, err = t.cfg.Submit(t.ctx, s, ops...)
	}
	// The locks of one deleted file fail the whole command.
	split := cfs.KindOf(err) == cfs.Stale && len(files) > 1
	if cfs.KindOf(err) == cfs.Stale {
		err = nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range files {
		f.endChange()
		f.lease, f.owed, f.alone = cfs.LockNone, (err != nil || split) && t.cfg.Session() == s, split
		t.leases.settle(f)
	}
	return err
}

// giveUp returns the leases of the files that which returns, which is called with the table locked.
// It continues in the background if ctx ends.
func (t *Table) giveUp(ctx context.Context, which func() []*lockedFile) error {
	if err := t.ctx.Err(); err != nil {
		return cfs.E("return lock leases", cfs.Closed, err)
	}
	done := make(chan error, 1)
	t.cfg.Go(func() {
		for {
			t.mu.Lock()
			files := slices.DeleteFunc(which(), func(f *lockedFile) bool { return !f.hasLease() && f.changing == nil })
			if at := slices.IndexFunc(files, func(f *lockedFile) bool { return f.changing != nil }); at >= 0 {
				changing := files[at].changing
				t.mu.Unlock()
				<-changing
			} else if err := t.returnLocked(files); len(files) == 0 || err != nil && cfs.KindOf(err) != cfs.NoSession {
				done <- err
				return
			}
		}
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctxsync.Error(ctx, "return lock leases")
	}
}

// ReturnAll returns all leases. The locks under them stay.
func (t *Table) ReturnAll(ctx context.Context) error { return t.giveUp(ctx, t.leases.sorted) }

// Revoke keeps the current leases from being used again. The caller then calls ReturnAll.
func (t *Table) Revoke() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.leases.held {
		f.owed = f.hasLease()
	}
}

// Recall returns the leases on a file for another client. It does not wait for a request in flight,
// which may be waiting for that client; the leader asks again.
func (t *Table) Recall(i cfs.Ino) {
	t.mu.Lock()
	t.leases.contested[i] = time.Now()
	var all, known []*lockedFile
	busy := false
	for _, kind := range [...]cfs.LockKind{cfs.LockPosix, cfs.LockFlock} {
		f := t.leases.file(fileKey{i, kind})
		if all, busy = append(all, f), busy || f.changing != nil; f.hasLease() && f.changing == nil {
			known = append(known, f)
		}
	}
	for _, f := range all {
		if len(known) == 0 && !busy && f.requests == 0 { // A failed request may have taken one.
			f.session, f.owed = t.cfg.Session().ID, true
		}
		f.owed = f.hasLease()
		t.leases.settle(f)
	}
	t.mu.Unlock()
	t.returnOwed(all)
}

// returnOwed returns those of the files' leases that are owed, unless another goroutine does.
func (t *Table) returnOwed(files []*lockedFile) {
	for {
		t.mu.Lock()
		files = slices.DeleteFunc(files, func(f *lockedFile) bool { return !f.owed || f.changing != nil })
		if err := t.returnLocked(files); err != nil || len(files) == 0 {
			if err != nil && t.ctx.Err() == nil {
				t.cfg.Logger.Warn("failed to return lock leases", "err", err)
			}
			return
		}
	}
}

// ReturnIdle starts to return the leases that have not been used for a while. It is called about
// once a second.
func (t *Table) ReturnIdle(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.leases.contested, func(_ cfs.Ino, at time.Time) bool { return now.Sub(at) >= contestedFor })
	idle := idleLease
	if len(t.leases.held) > maxLeases*3/4 {
		idle = crowdedLease
	}
	files := slices.DeleteFunc(t.leases.sorted(), func(f *lockedFile) bool {
		return f.changing != nil || !f.owed && (len(f.owners) > 0 || now.Sub(f.used) < idle)
	})
	for _, f := range files {
		f.owed = true
	}
	if len(files) > 0 {
		t.cfg.Go(func() { t.returnOwed(files) })
	}
}

// ClaimIDs returns the cfs.LockClaimID of each lease that has locks under it, or may be about to.
func (t *Table) ClaimIDs() (ids []uint64) {
	s := t.cfg.Session().ID
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.leases.sorted() {
		if f.taking || f.strongest(s) != cfs.LockNone {
			ids = append(ids, cfs.LockClaimID(f.ino, f.kind))
		}
	}
	return ids
}
