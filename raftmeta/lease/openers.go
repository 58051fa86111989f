package lease

// awareness is what a session is known to know about an inode that it has open.
type awareness uint8

const (
	// unaware: it may believe that the inode is not shared, and have dirty data.
	unaware awareness = iota
	// notified: it commits each write at once. Its earlier dirty data may still be uncommitted,
	// because it answers a reader's recall after a while in any case.
	notified
	// flushed: it also has no earlier dirty data.
	flushed
)

// class sorts the holders of an Open key, so that each set that an open needs is one slice.
type class uint8

const (
	unawareReader class = iota
	unawareWriter
	notifiedWriter
	flushedWriter
	awareReader // also the class of all leases
)

func classOf(writes bool, a awareness) class {
	switch {
	case writes:
		return unawareWriter + class(a)
	case a == unaware:
		return unawareReader
	}
	return awareReader
}

// start returns the index of the first holder of class c or a later one.
func (e *entry) start(c class) int {
	switch c {
	case unawareReader:
		return 0
	case awareReader + 1:
		return len(e.holders)
	}
	return int(e.classEnds[c-1])
}

// classes returns the holders from one class to another, inclusive. e may be nil.
func (e *entry) classes(first, last class) []*hold {
	if e == nil {
		return nil
	}
	return e.holders[e.start(first):e.start(last+1)]
}

func (e *entry) writers() []*hold { return e.classes(unawareWriter, flushedWriter) }

// hasOther reports whether a session other than s is among holders.
func hasOther(holders []*hold, s *session) bool {
	return len(holders) > 1 || len(holders) == 1 && holders[0].s != s
}

// moveTo moves a holder to a class, with one swap for each class on the way.
func (h *hold) moveTo(c class) {
	e := h.e
	swapWith := func(at int32) {
		other := e.holders[at]
		e.holders[h.at], e.holders[at] = other, h
		other.at, h.at = h.at, at
	}
	for ; h.class < c; h.class++ {
		e.classEnds[h.class]--
		swapWith(e.classEnds[h.class])
	}
	for ; h.class > c; h.class-- {
		swapWith(e.classEnds[h.class-1])
		e.classEnds[h.class-1]++
	}
}

// setOpen records how a session has an inode open.
func (t *Table) setOpen(h *hold, writes bool, a awareness) {
	c := classOf(writes, a)
	if c < flushedWriter && (c < h.class || writes && !h.writes) {
		t.closeGroup(shareKey(h.e.key.Ino, true))
		t.closeGroup(shareKey(h.e.key.Ino, false))
	}
	if a != unaware && h.e.alone == h {
		h.e.alone = nil
	}
	if writes {
		h.s.written[h.e.key.Ino] = struct{}{}
	} else if h.writes {
		delete(h.s.written, h.e.key.Ino)
	}
	h.writes, h.aware = writes, a
	h.setActive(h.active && writes)
	h.moveTo(c)
}

// setUnaware records that a session may believe that an inode is not shared, whatever it answers to
// earlier recalls.
func (t *Table) setUnaware(h *hold) {
	t.seq++
	h.unawareSeq = t.seq
	t.closeGroup(shareKey(h.e.key.Ino, true))
	t.closeGroup(shareKey(h.e.key.Ino, false))
	t.setOpen(h, h.writes, unaware)
}
