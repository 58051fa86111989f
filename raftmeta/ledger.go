package raftmeta

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxShare bounds the unused credit of a session, and maxHeld all of its credit, in bytes of
	// shards. No session holds more than 1/heldParts of the cluster either.
	maxShare  = 256 << 20
	maxHeld   = 2 << 30
	heldParts = 8
	// lowParts is the fraction of the capacity, 1/lowParts, below which space is low.
	lowParts = 8
	// fullAfter is how long a writer waits for space after the last sign that some may be freed.
	// reclaimTimeout replaces it while space is known to be reclaimable, because a slow disk or a
	// change of layout can stall reclaiming for longer.
	fullAfter      = 2 * time.Second
	reclaimTimeout = 30 * time.Second
	// giveWayTimeout replaces both while scheduled backups are about to give way, for which a server
	// must first take and verify a new one.
	giveWayTimeout = 2 * time.Minute
)

// errMeasureFirst means that a report must be repeated after the next measurement.
var errMeasureFirst = errors.New("the free space must be measured again")

// account is the reservation of a session: it may still write limit - spent bytes.
type account struct {
	spent, limit uint64
	unknown      bool // the session is older than this leader and has not reported yet
	// revealed is when the session last reported credit that this leader had not accounted for.
	revealed time.Time
}

// ledger reserves space for the dirty data of sessions. It is the leader's soft state: clients
// report their reservations in every heartbeat, and a new leader assumes the maximum for a session
// until it has heard from it. An old measurement may withhold space, but never promises it twice.
type ledger struct {
	measure func() (space, error)
	counts  func(cfs.SessionID) bool // reports whether a session keeps its reservation

	mu       sync.Mutex
	accounts map[cfs.SessionID]account
	unknown  int // accounts that were unknown at the measurement and have not reported since
	space    space
	measured time.Time // when the measurement began
	// promised is the credit that was outstanding at the measurement, plus the grants since. Credit
	// that is spent counts until the next measurement sees its data.
	promised uint64
	granted  uint64    // all that was ever added to promised
	hope     time.Time // the last sign that space may be freed
	squeezed time.Time // when a need was last refused only because other credit was outstanding
	// squeezedFrom is when that series of refusals began.
	squeezedFrom time.Time
	// queued and swept are the results of the restriper's passes over its queue and over all files.
	queued, swept scanResult
	refused       refusal
}

// scanResult says whether the restriper has found work.
type scanResult struct {
	recent  bool // in the current or the last complete pass
	current bool
}

func newLedger(inherited []cfs.SessionID, measure func() (space, error), counts func(cfs.SessionID) bool) *ledger {
	l := &ledger{measure: measure, counts: counts, accounts: map[cfs.SessionID]account{}}
	for _, id := range inherited {
		l.accounts[id] = account{unknown: true}
	}
	return l
}

// mostHeld returns the most credit that one session may hold.
func (l *ledger) mostHeld() uint64 { return min(maxHeld, l.space.capacity/heldParts) }

// remeasure takes a measurement that begins now. It holds no lock meanwhile. Calls must not
// overlap.
func (l *ledger) remeasure(now time.Time) (space, error) {
	// The accounts come first, so the measurement includes all that they call spent, and the last
	// commit of a session that has ended.
	l.mu.Lock()
	maps.DeleteFunc(l.accounts, func(id cfs.SessionID, _ account) bool { return !l.counts(id) })
	outstanding, granted := uint64(0), l.granted
	l.unknown = 0
	for _, a := range l.accounts {
		if outstanding += a.limit - a.spent; a.unknown {
			l.unknown++
		}
	}
	unknown := uint64(l.unknown)
	l.mu.Unlock()
	s, err := l.measure()
	if err != nil {
		return s, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.freeing || s.free > l.space.free || s.yielding != l.space.yielding || l.measured.IsZero() {
		l.hope = now
	}
	if s.deviceFree() >= l.refused.unmet {
		l.refused.unmet = 0
	}
	l.space, l.measured = s, now
	l.promised = outstanding + unknown*l.mostHeld() + l.granted - granted
	return s, nil
}

func (l *ledger) promise(bytes uint64) { l.promised, l.granted = l.promised+bytes, l.granted+bytes }

// record updates a session's account from its request.
func (l *ledger) record(id cfs.SessionID, r *wirepb.SpaceRequest, now time.Time) account {
	old := l.accounts[id]
	a := account{spent: max(old.spent, r.Spent), limit: max(old.limit, r.Limit), revealed: old.revealed}
	// After an election all sessions report at once. The maximum that was assumed for each stays
	// promised until the next measurement, which only the last of them waits for.
	if old.unknown {
		l.unknown--
	}
	if old.unknown && (l.unknown <= 0 || a.limit-a.spent > l.mostHeld()) || !old.unknown && a.limit > old.limit {
		a.revealed = now
		l.promise(a.limit - a.spent)
	}
	l.accounts[id] = a
	return a
}

// report records a session's reservation and extends it as far as the free space allows. r is nil
// for a client that does not reserve space, and then so is the grant. A need is refused only by a
// measurement from about the time at which the request arrived; otherwise the error is
// errMeasureFirst.
func (l *ledger) report(id cfs.SessionID, r *wirepb.SpaceRequest, arrived, now time.Time) (*wirepb.SpaceGrant, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r == nil {
		delete(l.accounts, id)
		return nil, nil
	}
	if r.Spent > r.Used || r.Used > r.Limit || r.Limit > 1<<62 || r.Need > maxHeld {
		return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "invalid space request: %v", r)
	}
	if l.measured.IsZero() {
		return nil, errMeasureFirst
	}
	a := l.record(id, r, now)
	if !a.revealed.IsZero() && !l.measured.After(a.revealed) {
		return nil, errMeasureFirst
	}
	free := l.space.free - min(l.space.free, l.promised)
	g := &wirepb.SpaceGrant{
		Share: min(maxShare, free/uint64(4*max(len(l.accounts), 1))),
		Low:   l.space.free < l.space.capacity/lowParts,
	}
	if r.Need == 0 && now.Sub(l.squeezed) < fullAfter {
		g.Share = 0 // Idle sessions return their credit.
	}
	ceiling := a.spent + l.mostHeld()
	if r.Used == r.Spent { // One write must fit, however small the cluster is.
		ceiling = max(ceiling, r.Used+r.Need)
	}
	limit := max(a.limit, min(r.Used+r.Need+g.Share, ceiling, a.limit+free))
	switch {
	case r.Need == 0:
	case limit >= r.Used+r.Need:
		l.hope = now
	case arrived.Sub(l.measured) > measureSoon:
		return nil, errMeasureFirst
	default: // Part of a need would only keep the space from other sessions.
		limit, g.Full = a.limit, r.Need > l.space.free && now.Sub(l.hope) > l.timeout()
		if g.Full {
			l.refuse(r.Need, now)
		}
		if r.Need <= l.space.free && r.Used+r.Need <= ceiling {
			if now.Sub(l.squeezed) > fullAfter {
				l.squeezedFrom = now
			}
			l.squeezed = now
		}
	}
	l.promise(limit - a.limit)
	a.limit, g.Limit = limit, limit
	l.accounts[id] = a
	return g, nil
}

// expect notes that space may be freed soon, so that blocked writers go on waiting.
func (l *ledger) expect(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hope = now
}

// pressure reports whether a writer waits for the credit of others, and whether space is low.
func (l *ledger) pressure(now time.Time) (squeezed, low bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(l.squeezed) < measureEvery && l.squeezed.Sub(l.squeezedFrom) > fullAfter, l.space.free < l.space.capacity/lowParts
}

// timeout returns how long a writer waits after the last sign that space may be freed.
func (l *ledger) timeout() time.Duration {
	if l.space.yielding {
		return giveWayTimeout
	}
	if l.queued.recent || l.swept.recent || l.space.garbage {
		return reclaimTimeout
	}
	return fullAfter
}

// noteScan records one page of the restriper's scan for windows to rewrite.
func (l *ledger) noteScan(q *cfs.Query, a *cfs.Answer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &l.swept
	if q.Queued {
		r = &l.queued
	}
	continued := q.Ino != 0 || q.Off != 0
	r.current = len(a.Windows) > 0 || continued && r.current
	r.recent = r.current || a.More && r.recent
}
