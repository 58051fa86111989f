package lease

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/stride"
)

// A range lease lets a session buffer writes to some bytes of a file that others have open. It ends
// only when the session answers a recall, returns it, or ends. Meanwhile no other session has the
// file's Attr lease.
//
// A request that needs bytes of a file claims them. That recalls the sessions whose leases overlap,
// and blocks new grants until the request has ended. A holder's commit claims nothing, so holders
// never wait for each other.

// maxPatterns bounds the patterns of a session in one file. Beyond it, they are recalled.
const maxPatterns = 512

// Ranges holds the range leases of a Table, under the same lock.
type Ranges struct {
	t      *Table
	holds  map[cfs.Ino][]rangeHold
	claims map[cfs.Ino][]claim
	clock  uint64
	ended  [1024]uint64 // the clock when a lease last ended, by hash of the inode
}

type rangeHold struct {
	s     *session
	bytes stride.Set
}

type claim struct {
	w       *Wait
	except  cfs.SessionID
	extents []cfs.Extent // nil for the whole file
}

// Inherit records that a session may have range leases from an earlier leader, anywhere in a file.
func (r *Ranges) Inherit(id cfs.SessionID, i cfs.Ino) {
	if s := r.t.sessions[id]; s != nil {
		r.add(s, i, stride.All)
	}
}

// add records the first range lease of a session in a file.
func (r *Ranges) add(s *session, i cfs.Ino, p stride.Pattern) {
	if s.ranged == nil {
		s.ranged = map[cfs.Ino]struct{}{}
	}
	r.holds[i], s.ranged[i] = append(r.holds[i], rangeHold{s, stride.Set{p}}), struct{}{}
	r.t.closeGroup(Key{Kind: Range, Ino: i})
}

// Grant leases p up to the first byte that is leased or claimed, and returns that offset, or 0 if
// nothing is left. c must be a change of the file's Attr key that may be proposed.
func (r *Ranges) Grant(c *Change, i cfs.Ino, p stride.Pattern, now time.Duration) (end uint64) {
	s, key := r.t.sessions[c.session], Key{Kind: Range, Ino: i}
	// The answer to a recall would end the new lease too.
	if s == nil || s.absent || r.t.recallOf(s, key) != nil {
		return 0
	}
	free := r.unclaimed(s, i, p)
	// Appending needs all the rest of the file, and would starve other appenders.
	if free.End <= free.Off || p.End == stride.All.End && (free != p || r.hasOtherWriter(s, i)) {
		return 0
	}
	switch at := slices.IndexFunc(r.holds[i], func(h rangeHold) bool { return h.s == s }); {
	case at < 0:
		r.add(s, i, free)
	case len(r.holds[i][at].bytes) < maxPatterns:
		r.holds[i][at].bytes = r.holds[i][at].bytes.Add(free)
	default:
		r.t.recall(s, key, nil, now)
		return 0
	}
	return free.End
}

// unclaimed returns the start of p that is free for a session.
func (r *Ranges) unclaimed(s *session, i cfs.Ino, p stride.Pattern) stride.Pattern {
	for _, h := range r.holds[i] {
		for k := 0; h.s != s && k < len(h.bytes); k++ {
			p = p.Before(h.bytes[k])
		}
	}
	for _, c := range r.claims[i] {
		if c.except == s.id {
			continue
		}
		if c.extents == nil {
			return stride.Pattern{}
		}
		for k := range c.extents {
			p = p.Before(stride.Pattern{Off: c.extents[k].Off, End: c.extents[k].End()})
		}
	}
	return p
}

func (r *Ranges) hasOtherWriter(s *session, i cfs.Ino) bool {
	return hasOther(r.t.keys[Key{Kind: Open, Ino: i}].writers(), s)
}

// Claim makes w wait until no session but except has a lease on the bytes of extents, or on any
// byte if they are nil. That lasts until w is canceled.
func (r *Ranges) Claim(w *Wait, except cfs.SessionID, i cfs.Ino, extents []cfs.Extent, now time.Duration) {
	r.claims[i], w.claimed = append(r.claims[i], claim{w, except, extents}), append(w.claimed, i)
	if extents == nil {
		r.recallAll(w, except, i, now)
		return
	}
	r.t.backlog.work += len(r.holds[i]) / scansPerUnit
	for _, h := range r.holds[i] {
		overlaps := func(x cfs.Extent) bool { return h.bytes.Overlaps(x.Off, x.End()) }
		if h.s.id != except && slices.ContainsFunc(extents, overlaps) {
			r.t.recall(h.s, Key{Kind: Range, Ino: i}, w, now)
		}
	}
}

// recallAll recalls all range leases on a file, apart from those of one session.
func (r *Ranges) recallAll(w *Wait, except cfs.SessionID, i cfs.Ino, now time.Duration) {
	key := Key{Kind: Range, Ino: i}
	skipped, joined := r.t.joinGroup(w, except, key)
	if joined {
		for _, s := range skipped {
			if _, holds := s.ranged[i]; holds && s.id != except {
				r.t.recall(s, key, w, now)
			}
		}
		return
	}
	for _, h := range r.holds[i] {
		if h.s.id == except {
			skipped = append(skipped, h.s)
		} else {
			r.t.recall(h.s, key, w, now)
		}
	}
	if len(r.holds[i]) > r.t.fanOut {
		r.t.formGroup(w, except, key, skipped)
	}
}

func (r *Ranges) unclaim(w *Wait) {
	for _, i := range w.claimed {
		deleteFrom(r.claims, i, func(c claim) bool { return c.w == w })
	}
	w.claimed = nil
}

func deleteFrom[T any](m map[cfs.Ino][]T, i cfs.Ino, which func(T) bool) (deleted bool) {
	before, left := len(m[i]), slices.DeleteFunc(m[i], which)
	if m[i] = left; len(left) == 0 {
		delete(m, i)
	}
	return len(left) < before
}

// Return ends a session's range leases on a file.
func (r *Ranges) Return(id cfs.SessionID, i cfs.Ino) {
	of := func(h rangeHold) bool {
		if h.s.id == id {
			delete(h.s.ranged, i)
		}
		return h.s.id == id
	}
	r.t.backlog.work += len(r.holds[i]) / scansPerUnit
	if deleteFrom(r.holds, i, of) {
		r.clock++
		r.ended[i%cfs.Ino(len(r.ended))] = r.clock
	}
}

func (r *Ranges) heldByOther(id cfs.SessionID, i cfs.Ino) bool {
	return slices.ContainsFunc(r.holds[i], func(h rangeHold) bool { return h.s.id != id })
}

// Clock returns the argument of MayHide for a read of the state that is about to begin.
func (r *Ranges) Clock() uint64 { return r.clock }

// MayHide reports whether a read of a file that began at since may have missed the writes of a
// session other than id. If w has claimed the file, it must have ended its wait before that read.
func (r *Ranges) MayHide(w *Wait, id cfs.SessionID, i cfs.Ino, since uint64) bool {
	return r.heldByOther(id, i) || r.ended[i%cfs.Ino(len(r.ended))] > since && !slices.Contains(w.claimed, i)
}
