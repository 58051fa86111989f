package lease

// ageList orders a session's leases, or its open records, by their last use.
type ageList struct {
	oldest, newest *hold
	cursor         *hold // the next record of a pass; remove keeps it valid
}

func (l *ageList) push(h *hold) {
	h.older = l.newest
	if l.newest != nil {
		l.newest.newer = h
	} else {
		l.oldest = h
	}
	l.newest = h
}

func (l *ageList) remove(h *hold) {
	if l.cursor == h {
		l.cursor = h.newer
	}
	if h.older != nil {
		h.older.newer = h.newer
	} else {
		l.oldest = h.newer
	}
	if h.newer != nil {
		h.newer.older = h.older
	} else {
		l.newest = h.older
	}
	h.older, h.newer = nil, nil
}

func (s *session) agesOf(k Kind) *ageList {
	if k == Open {
		return &s.openAges
	}
	return &s.leaseAges
}

// touch makes h the newest record of its session.
func (t *Table) touch(h *hold) {
	// The answer to an earlier attempt to shed h may cross this use, and must not end it.
	h.shedID = 0
	if h.e.key.Kind == Open {
		// So may the answer to any other recall. This also keeps the open records sorted by seq.
		t.seq++
		h.seq = t.seq
	}
	if ages := h.s.agesOf(h.e.key.Kind); ages.newest != h {
		ages.remove(h)
		ages.push(h)
		t.backlog.work++
	}
}
