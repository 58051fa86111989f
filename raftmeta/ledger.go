package raftmeta

import (
	"maps"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta/fsm"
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
	// measureEvery is the age at which the free space is measured again, and measureSoon the same
	// while a writer is blocked.
	measureEvery = 250 * time.Millisecond
	measureSoon  = 5 * time.Millisecond
	// fullAfter is how long a writer waits for space after the last sign that some may be freed.
	// reclaimTimeout replaces it while space is known to be reclaimable, because a slow disk or a
	// change of layout can stall reclaiming for longer.
	fullAfter      = 2 * time.Second
	reclaimTimeout = 30 * time.Second
)

// space is a measurement of the cluster, in bytes of shards.
type space struct {
	capacity uint64
	free     uint64 // not taken by committed stripes
	freeing  bool   // deleted files are still being reaped
	garbage  bool   // a device is full only because it has not deleted freed shards yet
}

// account is the reservation of a session: it may still write limit - spent bytes.
type account struct {
	spent, limit uint64
	unknown      bool // the session is older than this leader and has not reported yet
}

// ledger reserves space for the dirty data of sessions. It is the leader's soft state: clients
// report their reservations in every heartbeat, and a new leader assumes the maximum for a session
// until it has heard from it.
type ledger struct {
	measure func() (space, error)
	isOpen  func(cfs.SessionID) bool

	mu       sync.Mutex
	accounts map[cfs.SessionID]account
	unknown  int // accounts that were unknown at the measurement and have not reported since
	space    space
	measured time.Time
	// promised is the credit that was outstanding at the measurement, plus the grants since. Credit
	// that is spent counts until the next measurement sees its data.
	promised uint64
	hope     time.Time // the last sign that space may be freed
	squeezed time.Time // when a need was last refused only because other credit was outstanding
	// squeezedFrom is when that series of refusals began.
	squeezedFrom time.Time
	// wasted is true if the restriper's current or last complete scan has found work, and
	// scanFound if the current one has.
	wasted, scanFound bool
}

func newLedger(inherited []cfs.SessionID, measure func() (space, error), isOpen func(cfs.SessionID) bool) *ledger {
	l := &ledger{measure: measure, isOpen: isOpen, accounts: map[cfs.SessionID]account{}}
	for _, id := range inherited {
		l.accounts[id] = account{unknown: true}
	}
	return l
}

// mostHeld returns the most credit that one session may hold.
func (l *ledger) mostHeld() uint64 { return min(maxHeld, l.space.capacity/heldParts) }

func (l *ledger) remeasure(now time.Time) error {
	// Before the measurement, which must include the last commit of a session that has ended.
	maps.DeleteFunc(l.accounts, func(id cfs.SessionID, _ account) bool { return !l.isOpen(id) })
	s, err := l.measure()
	if err != nil {
		return err
	}
	if s.freeing || s.free > l.space.free || l.measured.IsZero() {
		l.hope = now
	}
	l.space, l.measured, l.promised, l.unknown = s, now, 0, 0
	for _, a := range l.accounts {
		if l.promised += a.limit - a.spent; a.unknown {
			l.promised += l.mostHeld()
			l.unknown++
		}
	}
	return nil
}

// report records a session's reservation and extends it as far as the free space allows. r is nil
// for a client that does not reserve space, and then so is the grant.
func (l *ledger) report(id cfs.SessionID, r *wirepb.SpaceRequest, now time.Time) (*wirepb.SpaceGrant, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r == nil {
		delete(l.accounts, id)
		return nil, nil
	}
	if r.Spent > r.Used || r.Used > r.Limit || r.Limit > 1<<62 || r.Need > maxHeld {
		return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "invalid space request: %v", r)
	}
	old := l.accounts[id]
	a := account{spent: max(old.spent, r.Spent), limit: max(old.limit, r.Limit)}
	l.accounts[id] = a
	// After an election all sessions report at once. The maximum that was assumed for each stays
	// promised until the next measurement, which only the last of them forces.
	understated := a.limit > old.limit
	if old.unknown {
		l.unknown--
		understated = l.unknown <= 0 || a.limit-a.spent > l.mostHeld()
	}
	age := now.Sub(l.measured)
	if age > measureEvery || r.Need > 0 && age > measureSoon || understated {
		if err := l.remeasure(now); err != nil {
			return nil, err
		}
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
	default: // Part of a need would only keep the space from other sessions.
		limit, g.Full = a.limit, r.Need > l.space.free && now.Sub(l.hope) > l.timeout()
		if r.Need <= l.space.free && r.Used+r.Need <= ceiling {
			if now.Sub(l.squeezed) > fullAfter {
				l.squeezedFrom = now
			}
			l.squeezed = now
		}
	}
	l.promised += limit - a.limit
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
	if l.wasted || l.space.garbage {
		return reclaimTimeout
	}
	return fullAfter
}

// noteScan records one page of the restriper's scan for windows to rewrite.
func (l *ledger) noteScan(q *cfs.Query, a *cfs.Answer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	continued := q.Ino != 0 || q.Off != 0
	l.scanFound = len(a.Windows) > 0 || continued && l.scanFound
	l.wasted = l.scanFound || a.More && l.wasted
}

// measureSpace measures the devices that take writes now, or all devices while none do: writes are
// then buffered until the devices return.
func (ls *leaderState) measureSpace() (space, error) {
	var usage []cfs.GroupUsage
	var counters fsm.Usage
	err := ls.host.View(func(v fsm.Reader) error {
		a, err := fsm.Read(v, &cfs.Query{Kind: cfs.QueryUsage})
		if err == nil {
			usage = a.Usage
			counters, err = fsm.ReadUsage(v)
		}
		return err
	})
	if err != nil {
		return space{}, err
	}
	m := ls.host.Map()
	l, devices := layout.Current(m)
	if !l.OK() {
		l, devices = layout.Awaited(m)
	}
	empty, free := layout.Free(m, nil), layout.Free(m, usage)
	capacity, room := map[cfs.DeviceID]uint64{}, map[cfs.DeviceID]uint64{}
	for _, id := range devices {
		capacity[id] = empty[id]
		free[id] -= min(free[id], ls.topology.Overhead(id))
		room[id] = free[id]
	}
	s := space{freeing: counters.Reapable}
	for i := range m.Devices {
		if v := &m.Devices[i]; v.Full {
			s.garbage = s.garbage || layout.WorthNarrowing(free[v.ID], v.Capacity)
			delete(room, v.ID)
		}
	}
	s.capacity, s.free = l.Room(capacity), l.Room(room)
	if !l.OK() { // Too few devices have joined. Writers wait for them instead of failing.
		s.capacity, s.free = maxHeld*heldParts, maxHeld*heldParts
	}
	if _, full := ls.host.diskPressure(); full {
		s.free = 0
	}
	return s, nil
}
