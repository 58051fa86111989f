package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Share notifies the other sessions that have an inode open that session id has opened it, if any of
// them may write. From then on they commit each write at once.
//
// w waits until they answer or their leases expire. If both sides may write, w waits for the answer
// or the end of the other session: its dirty data must not be committed over the opener's.
func (t *Table) Share(w *Wait, id cfs.SessionID, i cfs.Ino, now time.Duration) {
	k, e := Key{Kind: Share, Ino: i}, t.keys[Key{Kind: Open, Ino: i}]
	writes := t.writes(id, e)
	tell := func(s *session) {
		if writes && (t.writes(s.id, e) || t.unattached[s.id] != nil) {
			t.recall(s, Key{Kind: Share, Ino: i, Flush: true}, w, now)
			return
		}
		if now < s.deadline {
			t.recall(s, k, w, now)
			return
		}
		w.Shared = w.Shared || s.opens[e] == nil // nobody knows
		if s.adopted {
			t.lapse(s)
		}
	}
	if e != nil {
		for _, h := range e.holders {
			if h.s.id != id && (writes || h.writes) {
				tell(h.s)
			}
		}
	}
	for _, s := range inOrder(t.broad) {
		if s.id != id && (writes || s.writes) && s.opens[e] == nil {
			tell(s)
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

// notAlone has those ask again who were told that they are alone with an inode, which a session turns out to have had open all the
// time: by a new epoch.
func (t *Table) notAlone(s *session, i cfs.Ino) {
	for _, h := range t.keys[Key{Kind: Open, Ino: i}].holders {
		if h.s != s && h.writes && h.s.adopted {
			t.renew(h.s)
		}
	}
}

// Shared reports that others than a session have an inode open, and that one of them all may write to it.
func (t *Table) Shared(id cfs.SessionID, i cfs.Ino) bool {
	e := t.keys[Key{Kind: Open, Ino: i}]
	if e == nil {
		return false
	}
	writes := t.writes(id, e)
	for _, h := range e.holders {
		if h.s.id != id && (writes || h.writes) {
			return true
		}
	}
	return false
}

// shared takes the answer of a session that was told that an inode is shared: whether it has it open still, and may write.
// What it has opened since it was told is not meant. An answer of 0 is silence.
func (t *Table) shared(r *Recall, a Answer) {
	delete(r.s.sharing, r.Key.Ino)
	h := r.s.opens[t.keys[Key{Kind: Open, Ino: r.Key.Ino}]]
	switch {
	case h == nil:
		for _, w := range r.waits {
			w.Shared = w.Shared || a != Dropped
		}
	case h.seq > r.seq || a == 0:
	case a == Dropped:
		t.drop(h)
	default:
		h.writes = a == Writes
	}
}
