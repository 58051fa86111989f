package lease

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// share notifies the other sessions that have an inode open that session id has opened it, if any of
// them may write. From then on they commit each write at once.
//
// w waits until they answer or their leases expire. If both sides may write, w waits for the answer
// or the end of the other session: its dirty data must not be committed over the opener's.
//
// A few writers are all asked, which also makes them write back their mapped pages. Of many sessions,
// only those are asked that may not know yet that the inode is shared. The others may have closed it,
// which they do not report, so share then returns true, and probes them when it is called again after
// the wait. It stops as soon as most of the answers say that the inode is still open.
func (t *Table) share(w *Wait, id cfs.SessionID, i cfs.Ino, now time.Duration) (again bool) {
	e := t.keys[Key{Kind: Open, Ino: i}]
	o := opener{t: t, w: w, id: id, ino: i, e: e, writes: t.writes(id, e), now: now}
	last := w.probe
	w.probe = probe{}
	needed, aware := o.holders()
	switch {
	case t.openOf(id, i) == nil:
		// Without a record of this open, an aware holder whose own open is in flight would be told that
		// it is alone. So each gets a recall of its own.
		for _, h := range slices.Concat(needed, aware) {
			if h.s.id != id && !h.detached() {
				o.tell(h.s)
			}
		}
		o.tellBroad()
	case !last.active:
		o.tellAll(needed)
		o.tellBroad()
		w.probe.active = len(aware) > 0
	case last.open > last.closed || last.size > 0 && last.closed == 0 || last.rounds == maxProbeRounds:
	case len(aware) == 0:
		o.tellAll(needed)
	default:
		w.probe = probe{active: true, size: max(1, 2*last.size), rounds: last.rounds + 1}
		o.tellSome(aware, w.probe.size)
	}
	for _, s := range o.silent { // last, because it reorders the holders
		t.takeBack(s, i, o.writes)
	}
	w.probe.reader = !o.writes
	return w.probe.active
}

// maxProbeRounds bounds the rounds of one open. Each asks twice as many sessions as the one before.
const maxProbeRounds = 20

// probe is the progress of an open in finding out whether an inode is still shared.
type probe struct {
	active       bool
	size, rounds int
	// The answers of this round. For a reader, a session that no longer writes counts as closed.
	open, closed int
	reader       bool
}

func shareKey(i cfs.Ino, flush bool) Key { return Key{Kind: Share, Ino: i, Flush: flush} }

// opener is one call of share.
type opener struct {
	t      *Table
	w      *Wait
	id     cfs.SessionID
	ino    cfs.Ino
	e      *entry // nil if no session is known to have the inode open
	writes bool
	now    time.Duration
	silent []*session // absent ones that it has passed over
}

// holders returns the holders that must be asked, and those that only probes ask.
func (o *opener) holders() (needed, aware []*hold) {
	e, many := o.e, len(o.e.writers()) > o.t.fanOut
	switch {
	case !o.writes && many:
		return e.classes(unawareWriter, unawareWriter), e.classes(notifiedWriter, flushedWriter)
	case !o.writes:
		return e.writers(), nil
	case many:
		return e.classes(unawareReader, notifiedWriter), e.classes(flushedWriter, awareReader)
	case e != nil && len(e.holders) > o.t.fanOut:
		return e.classes(unawareReader, flushedWriter), e.classes(awareReader, awareReader)
	}
	return e.classes(unawareReader, awareReader), nil
}

// tellAll asks holders, through a group if they are many.
func (o *opener) tellAll(holders []*hold) {
	t, key := o.t, shareKey(o.ino, o.writes)
	if skipped, ok := t.joinGroup(o.w, o.id, key); ok {
		for _, s := range skipped {
			if h := s.opens[o.e]; h != nil && (o.writes || h.writes) {
				o.tellHolder(h)
			}
		}
		if writers := o.e.writers(); len(writers) <= t.fanOut { // They may have mapped pages.
			for _, h := range writers {
				o.tellHolder(h)
			}
		}
		return
	}
	for _, h := range holders {
		o.tellHolder(h)
	}
	if s := t.sessions[o.id]; s != nil && len(holders) > t.fanOut {
		t.formGroup(o.w, o.id, key, []*session{s})
	}
}

// tellHolder asks a holder. If there are many, it shares a recall that has been sent already, provided
// that the answer will make the holder aware.
func (o *opener) tellHolder(h *hold) {
	if h.s.id == o.id || h.detached() {
		return
	}
	crowded := len(o.e.writers()) > o.t.fanOut || !h.writes && len(o.e.holders) > o.t.fanOut
	r := o.t.recallOf(h.s, shareKey(o.ino, o.writes && h.writes))
	if crowded && r != nil && !r.obsolete() && h.unawareSeq <= r.seq && (r.Key.Flush || !h.s.expired(o.now)) {
		o.t.await(o.w, r, o.now)
		return
	}
	o.tell(h.s)
}

// tellSome asks up to n of the holders. It takes turns among them, and asks silent sessions only if
// all are silent.
func (o *opener) tellSome(holders []*hold, n int) {
	first, asked := int(o.t.counter%uint64(len(holders))), 0
	for k := 0; k < len(holders) && asked < n; k++ {
		if s := holders[(first+k)%len(holders)].s; s.id != o.id && !s.ended && !s.expired(o.now) {
			o.tell(s)
			asked++
		}
	}
	if asked == 0 {
		for _, h := range holders {
			o.tellHolder(h)
		}
	}
}

// tellBroad asks the sessions that count as having every inode open.
func (o *opener) tellBroad() {
	broad := o.t.broadWriters
	if o.writes {
		broad = o.t.broad
	}
	for _, s := range broad {
		if s.id != o.id && s.opens[o.e] == nil {
			o.tell(s)
		}
	}
}

// tell recalls one session, or ends its leases if they have expired.
func (o *opener) tell(s *session) {
	t := o.t
	switch flush := o.writes && (t.writes(s.id, o.e) || t.unattached[s.id] != nil); {
	case s.absent && s.suspended:
		o.silent = append(o.silent, s)
	case s.absent && o.w.Late: // The two replays would wait for each other.
	case flush || !s.expired(o.now):
		t.recall(s, shareKey(o.ino, flush), o.w, o.now)
	default:
		o.w.Shared = o.w.Shared || s.opens[o.e] == nil // It is unknown.
		if s.adopted {
			t.lapse(s)
		} else {
			s.missedShare = true // Another epoch now could keep it from ever adopting one.
		}
	}
}

// asking is a Share that a session has not answered: since when somebody has waited for it, and when somebody last did. Those
// who wait give up and ask again, and have one patience.
type asking struct{ since, last time.Duration }

// asks notes that somebody waits for a Share of the session now, and is since when.
func (s *session) asks(i cfs.Ino, now, gap time.Duration) (since time.Duration) {
	a, known := s.sharing[i]
	if !known || now-a.last > gap {
		if len(s.sharing) >= maxKept {
			clear(s.sharing)
		}
		a.since = now
	}
	if s.sharing == nil {
		s.sharing = map[cfs.Ino]asking{}
	}
	a.last = now
	s.sharing[i] = a
	return a.since
}

// writes reports that a session may write to what it has open.
func (t *Table) writes(id cfs.SessionID, open *entry) bool {
	s := t.sessions[id]
	if s == nil {
		return false
	}
	h := s.opens[open]
	return h != nil && h.writes || h == nil && s.writes
}

// notAlone starts a new epoch for the writer that was told that it is alone with an inode, because
// session s turns out to have had it open all along. The writer then asks again.
func (t *Table) notAlone(s *session, i cfs.Ino) {
	e := t.keys[Key{Kind: Open, Ino: i}]
	if h := e.alone; h != nil && h.s != s && !h.detached() {
		e.alone = nil
		t.renew(h.s)
	}
}

// Shared reports whether other sessions have an inode open, and either they or session id may write
// to it. It is the answer to an open: if it is false, the table assumes that the session relies on it.
func (t *Table) Shared(id cfs.SessionID, i cfs.Ino) bool {
	s, e := t.sessions[id], t.keys[Key{Kind: Open, Ino: i}]
	if t.isShared(id, e) {
		return true
	}
	if s == nil || s.opens[e] == nil {
		return false
	}
	h := s.opens[e]
	if t.setUnaware(h); h.writes {
		e.alone = h
	}
	return false
}

// isShared is Shared without a record of the answer.
func (t *Table) isShared(id cfs.SessionID, e *entry) bool {
	if e != nil && t.writes(id, e) {
		return hasOther(e.holders, t.sessions[id])
	}
	return hasOther(e.writers(), t.sessions[id])
}

// shared records the answer to a Share: whether the session still has the inode open, and may write.
// That says nothing about its later opens. An answer of 0 is silence.
func (t *Table) shared(r *Recall, a Answer) {
	delete(r.s.sharing, r.Key.Ino)
	passive := a == Passive
	if passive {
		a = Writes
	}
	h := r.s.opens[t.keys[Key{Kind: Open, Ino: r.Key.Ino}]]
	current := h != nil && h.seq <= r.seq
	for _, w := range r.waits {
		w.Shared = w.Shared || h == nil && a != Dropped
		if current && (a == Dropped || a == StaysOpen && w.probe.reader) {
			w.probe.closed++
		} else if a != 0 {
			w.probe.open++
		}
	}
	if h == nil || a == 0 {
		return
	}
	if current && a == Dropped {
		t.drop(h)
		return
	}
	writes, aware := h.writes, h.aware
	if current {
		writes = a == Writes
		h.setActive(!passive)
	}
	if h.unawareSeq <= r.seq {
		aware = max(aware, notified)
		if r.Key.Flush || a != Writes {
			aware = flushed
		}
	}
	t.setOpen(h, writes, aware)
	if a == Writes && len(r.s.passes) > 0 {
		t.touch(h) // A pass that began before this answer must not turn the writer into a reader.
	}
}
