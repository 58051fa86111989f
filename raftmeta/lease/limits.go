package lease

import (
	"cmp"
	"slices"
	"time"
)

// This file decides when records are shed, and whose.

const (
	// A session sheds 1/shedShare of its records in one round. Rounds are large and rare, because each
	// recall also invalidates the client's cache entries that have the same hash.
	shedShare = 4
	// maxShedders is the number of shedding sessions from which the table's limit starts no more
	// rounds. Their watches compete with all other requests for the lock.
	maxShedders = 16
	// shedTimeoutLeases is how many times Config.LeaseTime a session may leave a recall unanswered
	// while the table needs the memory.
	shedTimeoutLeases = 4
	// recheckInUse is the interval at which a session whose files are all open is probed again.
	recheckInUse = 30 * time.Second
)

// highWater returns the number of records above which shedding starts.
func highWater(limit int) int { return limit - limit/8 }

// unreserved returns the part of a limit that is not reserved for the leases of open files.
func unreserved(limit int) int { return limit - limit/32 }

// Records returns what counts towards Config.MaxAll: the leases and open records of all sessions,
// including those that await Sweep.
func (t *Table) Records() int { return t.leases + t.opens }

// fits reports whether a session may get n more leases.
func (t *Table) fits(s *session, n int) bool {
	return t.Records()+n <= unreserved(t.cfg.MaxAll) && len(s.leases)+n <= unreserved(t.cfg.MaxKeys)
}

// fitsKeys is like fits, but disregards the keys that the session holds. The lease of an open file
// keeps its mapped pages current, so it may use the reserve, and open records do not displace it.
func (t *Table) fitsKeys(s *session, keys []Key) bool {
	if t.fits(s, len(keys)) {
		return true
	}
	missing, allOpen := 0, true
	for _, k := range keys {
		if s.leases[t.keys[k]] == nil {
			missing++
			allOpen = allOpen && k.Kind == Attr && t.openOf(s.id, k.Ino) != nil
		}
	}
	return t.fits(s, missing) || allOpen && t.leases+missing <= t.cfg.MaxAll && len(s.leases)+missing <= t.cfg.MaxKeys
}

// makeRoom starts shedding if n more records bring a session or the table near its limit. It may
// end the epoch of any session that does not answer, including s.
func (t *Table) makeRoom(s *session, n int, now time.Duration) {
	if d := &s.shed; s.adopted {
		if len(s.leases)-d.pending()+n > highWater(t.cfg.MaxKeys) && s.sheddable(now) > 0 {
			s.shedOldest(shareOf(len(s.leases)), 0, now)
		}
		if surplus := t.surplusOpens(s) - len(d.queue) - s.inUse(now); surplus > d.opens && !d.noProbes {
			s.shedOldest(0, surplus+shareOf(t.cfg.MaxOpens/2), now)
		}
	}
	if excess := t.Records() - t.detached + n - highWater(t.cfg.MaxAll); excess > 0 {
		// The choice scans all sessions, so several requests share its cost.
		t.scanCredit += n * scansPerUnit
		if t.scanCredit >= len(t.sessions) {
			t.scanCredit = 0
			t.shedLargest(excess, now)
		}
	}
	if t.Records()+n > unreserved(t.cfg.MaxAll) {
		t.backlog.resume(&t.backlog.cleanup)
	}
}

func shareOf(records int) int { return (records + shedShare - 1) / shedShare }

// inUse returns an estimate of the session's records that belong to open files.
func (s *session) inUse(now time.Duration) int {
	if now >= s.shed.inUseUntil {
		s.shed.inUse, s.shed.inUseUntil = 0, now+recheckInUse
	}
	return s.shed.inUse
}

// sheddable returns an estimate of the records that the table can take from a session.
func (s *session) sheddable(now time.Duration) int {
	if !s.adopted || s.expired(now) || s.shed.noProbes && !s.hasMostlyClosed() {
		return len(s.leases) // It cannot say which files are closed.
	}
	return len(s.leases) + len(s.opens) - s.inUse(now)
}

// shedLargest starts rounds in the largest sessions, until excess records are about to be freed.
func (t *Table) shedLargest(excess int, now time.Duration) {
	largest, promised := t.largestSessions(now)
	for _, c := range largest {
		if promised >= excess {
			return
		}
		switch s := c.s; {
		case s.expired(now):
			promised += len(s.leases)
			t.lapse(s)
		case t.ignoresShedding(s, now), s.shed.noProbes && s.hasMostlyClosed():
			promised += c.size
			t.renew(s)
		default:
			s.shedOldest(shareOf(len(s.leases)), shareOf(len(s.opens)), now)
			promised += s.shed.pending()
		}
	}
}

type sizedSession struct {
	s    *session
	size int
}

// largestSessions returns the sessions that should give up records next, the largest first, and the
// number of records that other sessions are already giving up.
func (t *Table) largestSessions(now time.Duration) (largest []sizedSession, promised int) {
	bySize := func(a, b sizedSession) int { return cmp.Or(cmp.Compare(b.size, a.size), byID(a.s, b.s)) }
	shedders, most := 0, 0
	for _, s := range t.sessions {
		c := sizedSession{s, s.sheddable(now)}
		most = max(most, c.size)
		switch alive := !s.expired(now); {
		case c.size <= 0:
		case alive && !s.adopted: // Its leases end when it adopts its epoch, or expires.
			promised += c.size
		case alive && s.shed.pending() > 0 && !t.ignoresShedding(s, now):
			promised += s.shed.pending()
			shedders++
		case len(largest) < maxShedders || bySize(c, largest[maxShedders-1]) < 0:
			at, _ := slices.BinarySearchFunc(largest, c, bySize)
			largest = slices.Insert(largest[:min(len(largest), maxShedders-1)], at, c)
		}
	}
	t.backlog.work += len(t.sessions) / scansPerUnit
	// A small session keeps its cache while a much larger one is still shedding.
	largest = slices.DeleteFunc(largest, func(c sizedSession) bool { return c.size < most/2 })
	return largest[:min(len(largest), max(maxShedders-shedders, 0))], promised
}

// ignoresShedding reports whether a session has not served its queue for too long.
func (t *Table) ignoresShedding(s *session, now time.Duration) bool {
	return s.shed.pending() > 0 && now-max(s.shed.since, t.stalledUntil) > shedTimeoutLeases*t.cfg.LeaseTime
}
