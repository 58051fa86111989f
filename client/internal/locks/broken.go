package locks

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// Broken is an owner whose locks on a file another client has taken during an absence.
type Broken struct {
	Ino   cfs.Ino
	Kind  cfs.LockKind
	Owner uint64
	User  cfs.User
}

// FindBroken returns the owners that a set of cfs.OwnerClaimIDs and cfs.LockClaimIDs stands for.
func (t *Table) FindBroken(claims map[uint64]bool) (broken []Broken) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.owners {
		// A request whose reply is outstanding may have been granted before the client was cut off.
		underLease := len(o.locked) > 0 || o.file.taking && o.inFlight
		withLease := (underLease || o.pooled) && claims[cfs.LockClaimID(o.ino, o.kind)]
		withPool := o.pooled && claims[cfs.OwnerClaimID(o.ino, o.kind, poolOwner)]
		if claims[cfs.OwnerClaimID(o.ino, o.kind, o.owner)] || withLease || withPool {
			broken = append(broken, Broken{o.ino, o.kind, o.owner, o.user})
		}
	}
	slices.SortFunc(broken, func(a, b Broken) int {
		return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Owner, b.Owner))
	})
	return broken
}

// Break drops the locks of the owners that FindBroken has returned. The next request of each fails
// once.
func (t *Table) Break(broken []Broken) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range broken {
		o := t.owners[lockKey{b.Ino, b.Kind, b.Owner}]
		if o == nil {
			continue
		}
		// The members of a pool get the error, and not its next request.
		o.lost = o.lost || len(o.locked) > 0 && !b.IsPool()
		o.locked = nil
		t.publishLocked(o, nil)
		hadOwnRequest := !o.pooled || o.inFlight
		o.setPooledLocked(false)
		if !hadOwnRequest { // The cluster has nothing of a member.
			t.dropIfUnusedLocked(o)
			continue
		}
		o.unsettled = true
		if o.inFlight {
			o.file.taking = false // The next request for admission must not list the broken lease again.
		}
		o.refs++
		t.cfg.Go(func() {
			defer t.unref(o)
			if o.serial.Lock(t.ctx) != nil {
				return
			}
			defer o.serial.Unlock()
			if err := t.settleBroken(t.cfg.Session(), o); err != nil && t.ctx.Err() == nil {
				t.cfg.Logger.Warn("failed to release what is left of broken locks", "ino", uint64(o.ino), "err", err)
			}
		})
	}
}

// settleBroken unlocks the whole file for an owner after Break. A request that was in flight may
// have been granted after the break, and the table has not recorded it. The caller holds o.serial.
func (t *Table) settleBroken(s *session.Session, o *lockOwner) error {
	if !t.takeFlag(&o.unsettled) {
		return nil
	}
	unlock := cfs.Op{Kind: cfs.OpLock, Ino: o.ino, Lock: cfs.Lock{Kind: o.kind, Owner: o.owner, End: cfs.MaxLockEnd}}
	for {
		switch err := t.request(s, o, unlock); cfs.KindOf(err) {
		case cfs.NoLease: // The next round returns that lease.
		case cfs.NoSession, cfs.Stale: // The locks have gone with the session or the file.
			return nil
		default:
			return err
		}
	}
}

// takeFlag clears a flag that t.mu guards, and reports whether it was set.
func (t *Table) takeFlag(flag *bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := *flag
	*flag = false
	return was
}

func (t *Table) isUnsettled(o *lockOwner) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return o.unsettled
}
