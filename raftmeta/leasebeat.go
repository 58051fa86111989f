package raftmeta

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxToldHolds bounds the holds that one heartbeat reports to a session.
const maxToldHolds = 1024

// renewal is what a session's heartbeats use while the lease table is busy.
type renewal struct {
	*lease.Renewal
	queued atomic.Bool // a heartbeat is in leases.deferred
}

// beat processes a confirmed heartbeat, and returns the session's epoch. It returns false if the
// session is not open. It waits for the table only if the session has no leases to lose: at the
// start of an epoch, or after they have expired.
func (l *leases) beat(m *wirepb.Heartbeat, arrived time.Time) (epoch uint64, ok bool) {
	id, at := cfs.SessionID(m.Session), arrived.Sub(l.began)
	opens := make([]cfs.Ino, len(m.Opens))
	for i, o := range m.Opens {
		opens[i] = cfs.Ino(o)
	}
	known, _ := l.renewals.Load(id)
	r, _ := known.(*renewal)
	if !l.deferred.tryLock() {
		if r != nil && len(opens) == 0 && r.Extend(m.Epoch, at) {
			l.deferBeat(r, id, m.Epoch, at)
			return m.Epoch, true
		}
		l.mu.Lock()
	}
	written := int(m.Written)
	for len(opens) > leaseStepWork {
		l.t.ListOpens(id, m.Epoch, opens[:leaseStepWork], written)
		opens, written = opens[leaseStepWork:], max(written-leaseStepWork, 0)
		l.mu.yield()
	}
	if epoch, ok = l.t.Beat(id, m.Epoch, opens, written, at, l.now()); ok && r == nil {
		l.renewals.Store(id, &renewal{Renewal: l.t.Renewal(id)})
	}
	l.t.SetLazyTimes(id, m.LazyDirTimes)
	l.settleLocked()
	after, untold := l.t.Untold(id)
	l.mu.Unlock()
	if untold {
		l.tellHolds(id, after)
	}
	return epoch, ok
}

// deferBeat lets the table see a heartbeat later. The session's watch delivers any new epoch.
func (l *leases) deferBeat(r *renewal, id cfs.SessionID, epoch uint64, at time.Duration) {
	if r.queued.Swap(true) {
		return
	}
	l.deferred.add(func() {
		r.queued.Store(false)
		l.t.Beat(id, epoch, nil, 0, at, l.now())
	})
}

// noteLockWait keeps a long wait for the table from counting against the sessions.
func (l *leases) noteLockWait(waited time.Duration) {
	if waited > l.n.cfg.LeaseTime/8 {
		l.t.DiscountStall(l.now())
	}
}

// tellHolds tells a session about the unlinked inodes that it holds, from the one after the given.
func (l *leases) tellHolds(id cfs.SessionID, after cfs.Ino) {
	var held []cfs.Ino
	err := l.n.state.view(func(v kv.View) (err error) {
		held, err = fsm.HeldBy(v, id, after, maxToldHolds)
		return err
	})
	if err != nil {
		l.n.log.Warn("cannot read the unlinked inodes that a session holds; will retry", "session", uint64(id), "err", err)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t.TellHolds(id, held, len(held) == maxToldHolds, l.now())
}
