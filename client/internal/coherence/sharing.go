package coherence

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/stride"
)

// After a refusal, or a recall within minLeasedWrites, up to maxRangeBackoff writes do not ask for
// a range lease.
const (
	minLeasedWrites = 4
	maxRangeBackoff = 64
)

// Opened records the leader's reply to an open that was sent under g. For a reader g is zero,
// because the leader does not report other readers. See cfs.Answer for shared and quiet.
func (m *Machine) Opened(shared, quiet bool, g metacache.Grant, now time.Time) {
	m.disturbed = shared && !quiet
	switch {
	case m.sharing == Immutable:
	case shared:
		m.sharing = Shared
	case g.LeaseGen != 0:
		m.sharing = Alone
	default:
		m.sharing = Unknown
	}
	m.aloneUnder, m.confirmed, m.onlyReaders = g, now, m.onlyReaders && shared
}

// KeepContent records that the client keeps the read lease on the content in an epoch, although it
// drops the attributes. An epoch of 0 ends that lease.
func (m *Machine) KeepContent(epoch uint64) { m.contentEpoch = epoch }

// RecallContent records that another client changes the content.
func (m *Machine) RecallContent() { m.contentEpoch, m.disturbed = 0, true }

// AloneUnder returns the read lease that the state Alone depends on.
func (m *Machine) AloneUnder() metacache.Grant { return m.aloneUnder }

// RecentlyShared reports whether it is too early to ask if the other clients have closed the file.
func (m *Machine) RecentlyShared(now time.Time) bool {
	return m.sharing == Shared && now.Sub(m.confirmed) < recheckShared
}

// Share describes another client's open, and this client's use of the file at that time.
type Share struct {
	ByWriter bool // the other client can write
	Open     bool // this one has a handle or dirty data
	Written  bool // this one has a handle that can write, or dirty data
	Active   bool // see Conditions
	Cached   bool // its content is leased, so a change will recall the front end's pages
}

// RecallShare records that another client opens the file, and that one of the two can write.
func (m *Machine) RecallShare(s Share, now time.Time) (a Action) {
	if !s.Open {
		m.onlyReaders = false
		return 0
	}
	if m.sharing != Shared && (s.Written || !s.Cached) {
		a = DrainPages
	}
	if s.Written && s.Cached && !s.Active {
		a |= KeepCache
	}
	m.onlyReaders = s.Written && !s.ByWriter && (m.onlyReaders || m.sharing != Shared)
	m.sharing, m.confirmed = Shared, now
	if !s.Written {
		return a | AckOpen
	}
	return a | InvalidateInode | CommitAll | AckWrites
}

// ranges is a session's range leases on a shared file.
type ranges struct {
	holder        cfs.SessionID // that the cluster has recorded, or 0
	bytes         stride.Set
	recalls       uint64 // voids the grants in flight
	writes        int    // since the last recall
	backoff, skip int
	lastUsed      time.Time
	returning     bool
}

func (r *ranges) any() bool { return r != nil && len(r.bytes) > 0 }

func (r *ranges) backOff() {
	r.backoff = min(2*r.backoff+1, maxRangeBackoff)
	r.skip = r.backoff / 2
}

func (r *ranges) tick(now time.Time, written bool) Action {
	if r == nil || r.holder == 0 || r.returning || written && now.Sub(r.lastUsed) < MaxDirtyAge {
		return 0
	}
	r.returning = true
	return ReturnRanges
}

// Covers reports whether range leases cover [off, end). The caller also needs BufferRanges.
func (m *Machine) Covers(off, end uint64) bool {
	return m.ranges.any() && m.ranges.bytes.Covers(off, end)
}

// WriteShared records a write that has the right LeaseRanges. predictable is set if its handle
// writes often and in a pattern.
func (m *Machine) WriteShared(covered, predictable bool, now time.Time) Action {
	if m.ranges == nil {
		m.ranges = &ranges{}
	}
	r := m.ranges
	if r.lastUsed = now; covered {
		r.writes++
	} else if r.skip--; predictable && r.skip < 0 {
		return RequestRange
	}
	return 0
}

// RangeHolder returns the session that the cluster lists as a holder of range leases, or 0, and
// the number of their recalls so far.
func (m *Machine) RangeHolder() (s cfs.SessionID, recalls uint64) {
	if m.ranges == nil {
		return 0, 0
	}
	return m.ranges.holder, m.ranges.recalls
}

// SetRangeHolder records that the cluster lists a session as a holder, or none if s is 0.
func (m *Machine) SetRangeHolder(s cfs.SessionID) {
	m.ranges.holder, m.ranges.bytes = s, nil
	m.ranges.returning = m.ranges.returning && s != 0
}

// GrantRange records a range lease that was requested after a number of recalls. It returns false
// if a recall has overtaken the reply.
func (m *Machine) GrantRange(p stride.Pattern, recalls uint64, now time.Time) bool {
	if m.ranges.recalls != recalls {
		return false
	}
	m.ranges.bytes, m.confirmed = m.ranges.bytes.Add(p), now
	return true
}

// RangeRequested records whether a RequestRange has covered its write.
func (m *Machine) RangeRequested(covered bool) {
	if covered {
		m.ranges.writes++
	} else {
		m.ranges.backOff()
	}
}

// RecallRanges ends the range leases.
func (m *Machine) RecallRanges() Action {
	r := m.ranges
	if r == nil {
		return 0
	}
	if r.writes >= minLeasedWrites {
		r.backoff = 0
	} else {
		r.backOff()
	}
	r.recalls++
	r.bytes, r.writes = nil, 0
	return CommitRanged | InvalidateInode
}

// ReturnRanges ends the range leases early, as a Tick does when they are unused.
func (m *Machine) ReturnRanges() Action { return m.ranges.tick(time.Time{}, false) }
