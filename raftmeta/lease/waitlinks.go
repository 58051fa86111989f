package lease

import "slices"

// maxUnindexed is the number of recalls up to which a Wait searches its list. The removal of 256
// files that 1,000 sessions have open waits for 256,000.
const maxUnindexed = 1024

// link adds r to the recalls of w.
func (w *Wait) link(r *Recall) {
	w.recalls = append(w.recalls, r)
	switch {
	case w.index != nil:
		w.index[r] = len(w.recalls) - 1
	case len(w.recalls) > maxUnindexed:
		w.index = make(map[*Recall]int, len(w.recalls))
		for at, r := range w.recalls {
			w.index[r] = at
		}
	}
}

// unlink removes r, which must be among the recalls of w.
func (w *Wait) unlink(r *Recall) {
	last := len(w.recalls) - 1
	switch moved := w.recalls[last]; {
	case moved == r:
	case w.index != nil:
		at := w.index[r]
		w.recalls[at], w.index[moved] = moved, at
	default:
		w.recalls[slices.Index(w.recalls, r)] = moved
	}
	delete(w.index, r)
	w.recalls[last] = nil
	w.recalls = w.recalls[:last]
}

// isLinked reports whether r is among the recalls of w.
func (w *Wait) isLinked(r *Recall) bool {
	if w.index == nil {
		return slices.Contains(w.recalls, r)
	}
	at, ok := w.index[r]
	return ok && w.recalls[at] == r
}
