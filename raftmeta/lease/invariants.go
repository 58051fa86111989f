package lease

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/internal/invariants"
)

// The numbers in this file are those of the invariants in the package documentation.

// auditBudget is the average number of keys, records, sessions and recalls that an audit visits.
const auditBudget = 8

// audit verifies the whole table. It skips more calls as the table grows, so that its amortized
// cost is constant.
func (t *Table) audit() {
	if !invariants.Enabled {
		return
	}
	t.auditCredit += auditBudget
	if t.auditCredit >= len(t.keys)+t.Records()+len(t.sessions)+len(t.recalls) {
		t.auditCredit = 0
		err := t.verify()
		invariants.Check(err == nil, "lease table: %v", err)
	}
}

// exclusiveToChange reports whether invariants 1 and 2 cover a kind. An open file outlasts a
// change, and Earn grants Names with a Name without looking at its pending changes.
func exclusiveToChange(k Kind) bool { return k == Attr || k == Name || k == List }

// checkRecalled checks invariant 1 for a change that may be proposed.
func (c *Change) checkRecalled() {
	for _, e := range c.keys {
		for _, h := range e.holders {
			keeps := h.contentOnly && !slices.Contains(c.rewrites, e)
			invariants.Check(h.s.id == c.session || h.detached() || keeps || c.changesOnlyTimes(e.key) && h.lazyUntil != 0 || !exclusiveToChange(e.key.Kind),
				"lease table: (1) session %d changes %v, which is leased to session %d", c.session, e.key, h.s.id)
		}
	}
}

// checkGrant checks invariant 2 for a new lease.
func checkGrant(s *session, e *entry) {
	invariants.Check(s.adopted, "lease table: (2) session %d gets %v before it has adopted its epoch", s.id, e.key)
	// changer stays zero after changes of two sessions have overlapped, even if only one remains.
	own := e.changer == s.id || e.changer == 0 && e.pending == 1
	invariants.Check(e.pending == 0 || own || s.toleratesPending(e) || !exclusiveToChange(e.key.Kind),
		"lease table: (2) session %d gets %v during another session's change", s.id, e.key)
}

// verify checks invariants 3 to 8.
func (t *Table) verify() error { return cmp.Or(t.verifyKeys(), t.verifySessions()) }

func (t *Table) verifyKeys() error {
	leases, records, detached := 0, 0, 0
	for k, e := range t.keys {
		if e.key != k || len(e.holders)+e.pending == 0 {
			return fmt.Errorf("(4) the entry of %v is unused or has the key %v", k, e.key)
		}
		if e.pending < len(e.queue) || e.pending == 0 && (len(e.openers) > 0 || e.taker != nil) {
			return fmt.Errorf("(4) %v has waiters that its %d changes do not explain", k, e.pending)
		}
		active := 0
		for i, h := range e.holders {
			if h.active {
				active++
			}
			if h.detached() {
				detached++
			}
			listed := t.sessions[h.s.id] == h.s && h.s.of(k.Kind)[e] == h
			if int(h.at) != i || h.e != e || h.gone || listed == h.detached() {
				return fmt.Errorf("(3) %v and session %d disagree about a lease", k, h.s.id)
			}
			if k.Kind == Open && h.class != classOf(h.writes, h.aware) || i < e.start(h.class) || i >= e.start(h.class+1) {
				return fmt.Errorf("(3) session %d is in the wrong class of %v", h.s.id, k)
			}
		}
		if active != e.active {
			return fmt.Errorf("(3) %v has %d active holders, but the count is %d", k, active, e.active)
		}
		records += len(e.holders)
		if k.Kind != Open {
			leases += len(e.holders)
		}
	}
	if records != t.Records() || detached != t.detached || detached > 0 && len(t.backlog.cleanup) == 0 {
		return fmt.Errorf("(3) the keys have %d records, %d of them detached, but the counts are %d and %d, with %d jobs",
			records, detached, t.Records(), t.detached, len(t.backlog.cleanup))
	}
	if leases != t.leases || leases > t.cfg.MaxAll || len(t.free) > freeEntries {
		return fmt.Errorf("(3) the keys have %d leases, the count is %d, and %d entries are free", leases, t.leases, len(t.free))
	}
	return nil
}

func (t *Table) verifySessions() error {
	records, recalls := t.detached, 0
	sessions := t.sessions
	if t.NeedsSweep() { // An ended session stays in recalled until its recalls are swept.
		sessions = maps.Clone(t.recalled)
		maps.Copy(sessions, t.sessions)
	}
	for id, s := range sessions {
		if err := cmp.Or(s.verifyAges(Attr), s.verifyAges(Open)); err != nil {
			return err
		}
		records += len(s.leases) + len(s.opens)
		awaited := 0
		for r := s.first; r != nil; r = r.later {
			unlinked := func(w *Wait) bool { return !w.isLinked(r) }
			if recalls++; t.recalls[r.ID] != r || slices.ContainsFunc(r.waits, unlinked) {
				return fmt.Errorf("(5) recall %d of session %d is unknown to the index or to a waiter", r.ID, id)
			}
			if r.obsolete() && len(r.waits) > 0 && s.unswept == nil {
				return fmt.Errorf("(5) no job ends the obsolete recall %d of session %d", r.ID, id)
			}
			if r.lapses() && len(r.waits) > 0 {
				awaited++
			}
		}
		if awaited != s.waiting || (awaited > 0) != t.asked.has(s) || (s.first != nil) != (t.recalled[id] == s) {
			return fmt.Errorf("(5) the expiry of session %d does not match its %d awaited recalls", id, awaited)
		}
		if t.unattached[id] != nil && !t.broad.has(s) {
			return fmt.Errorf("(6) the unreported open files of session %d are ignored", id)
		}
	}
	if records != t.Records() {
		return fmt.Errorf("(3) the sessions have %d records, but the count is %d", records, t.Records())
	}
	if recalls != len(t.recalls) {
		return fmt.Errorf("(5) the sessions have %d recalls, but the index has %d", recalls, len(t.recalls))
	}
	return nil
}

// verifyAges checks invariants 7 and 8 for a session's open records, or for its leases.
func (s *session) verifyAges(k Kind) error {
	records, writers := 0, 0
	for h := s.agesOf(k).oldest; h != nil; h = h.newer {
		records++
		if s.of(k)[h.e] != h || k == Open && h.older != nil && h.older.seq >= h.seq {
			return fmt.Errorf("(7) %v is misplaced in the list of session %d", h.e.key, s.id)
		}
		if h.writes {
			writers++
		}
		if r := s.shed.find(h.shedID); s.shed.isQueued(h) && (r == nil || r.h == nil) {
			return fmt.Errorf("(8) no recall sheds %v of session %d", h.e.key, s.id)
		}
	}
	if records != len(s.of(k)) || k == Open && writers != len(s.written) {
		return fmt.Errorf("(7) the indexes of session %d do not match its %d records and %d writers", s.id, records, writers)
	}
	return nil
}
