package lease

// The end of an epoch or a session takes effect in constant time. It detaches the records from the
// session and marks the recalls as obsolete, and jobs remove both.
//
// A detached record stays among the holders of its key until then, but is never recalled. A
// detached open record can still make a file count as shared, which is safe.

// detached reports whether h only awaits its removal. h must not be gone.
func (h *hold) detached() bool {
	return h.s.ended || h.seq < h.s.voidedAt && h.e.key.Kind != Open
}

// live reports whether h is still a record of its session.
func (h *hold) live() bool { return !h.gone && !h.detached() }

// void ends all leases of a session, and the recalls that expire with them.
func (t *Table) void(s *session) { t.voidExceptShares(s, t.seq+1) }

// voidExceptShares is like void, but keeps the Shares from a value of Table.seq on.
func (t *Table) voidExceptShares(s *session, since uint64) {
	t.seq++
	s.voidedAt, s.sharesVoidedAt = t.seq, max(s.sharesVoidedAt, since)
	leases, count := s.leaseAges, len(s.leases)
	s.leases, s.leaseAges, s.snapshotLeases = map[*entry]*hold{}, ageList{}, nil
	t.sweepRecalls(s)
	t.sweepRecords(leases, count)
}

// sweepRecords removes a list of count detached records from their keys.
func (t *Table) sweepRecords(list ageList, count int) {
	if count == 0 {
		return
	}
	t.detached += count
	t.backlog.start(&t.backlog.cleanup, func() bool {
		h := list.oldest
		list.remove(h)
		t.drop(h)
		return list.oldest != nil
	})
}

// obsolete reports whether the session need no longer answer r.
func (r *Recall) obsolete() bool {
	switch {
	case r.s.ended:
		return true
	case !r.lapses():
		return r.seq < r.s.absentAt
	case r.Key.Kind == Share:
		return r.seq < r.s.sharesVoidedAt
	}
	return r.seq < r.s.voidedAt
}

// sweepRecalls ends the obsolete recalls of a session.
func (t *Table) sweepRecalls(s *session) {
	s.unswept = s.first
	if s.unswept == nil || s.sweeping {
		return
	}
	s.sweeping = true
	t.backlog.start(&t.backlog.urgent, func() bool {
		s.sweeping = t.sweepRecall(s)
		return s.sweeping
	})
}

// sweepRecall advances sweepRecalls by one recall. It returns false if none was left.
func (t *Table) sweepRecall(s *session) bool {
	r := s.unswept
	if r == nil {
		return false
	}
	s.unswept = r.later
	if r.obsolete() {
		t.endObsolete(r)
	}
	return true
}

// endObsolete releases the waiters of an obsolete recall.
func (t *Table) endObsolete(r *Recall) {
	switch s := r.s; {
	case s.ended:
	case r.Key.Kind == Open:
		t.held(r)
		return
	case r.Key.Kind == Share && r.lapses():
		t.shared(r, 0)
	case r.Key.Kind == Share:
		// The session may have returned from its absence, and opened the file again.
		if h := t.openOf(s.id, r.Key.Ino); h != nil && h.seq < s.absentAt {
			t.drop(h)
		}
	}
	t.done(r)
}

// openPass is a visit to the open records of a session that have not been used after upTo.
type openPass struct {
	upTo  uint64 // a value of Table.seq
	visit func(*hold)
}

// sweepOpens starts a pass. The passes of a session run in order: a suspension keeps the records
// of writers, which a later absence turns into readers.
func (t *Table) sweepOpens(s *session, upTo uint64, visit func(*hold)) {
	ages := &s.openAges
	if ages.oldest == nil || ages.oldest.seq > upTo {
		return
	}
	s.passes = append(s.passes, openPass{upTo, visit})
	if len(s.passes) > 1 {
		return
	}
	ages.cursor = ages.oldest
	t.backlog.start(&t.backlog.cleanup, func() bool {
		if h, pass := ages.cursor, s.passes[0]; h != nil && h.seq <= pass.upTo {
			ages.cursor = h.newer
			pass.visit(h)
			return true
		}
		s.passes, ages.cursor = s.passes[1:], ages.oldest
		return len(s.passes) > 0
	})
}
