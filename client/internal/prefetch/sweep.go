package prefetch

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// removalGap is the longest pause between the removals of one tree.
	removalGap = 2 * time.Second
	// The first sweep has up to minSweep directories, and each later one twice as many.
	minSweep = 8
	maxSweep = 64
	// maxSweepEntries ends a sweep early. Such directories amortize their own commits.
	maxSweepEntries = 2 * PageEntries
	// maxSweepListings bounds a sweep's listings in flight. Each may wait for another client to return
	// its leases, and concurrent recalls share that client's commits.
	maxSweepListings = 8
	// A removal starts with firstPayoff. The visit of an acquired directory costs 1, and its use earns
	// 2, so sweeps go on while half of their leases are used.
	firstPayoff = 2
	maxPayoff   = 16
)

// removal is a walk that removes the tree below its root. Without their exclusive leases, it would
// wait for two commits in each directory. So a sweep lists the next directories, and acquires them
// with one command; the removals in them are then queued.
//
// The root is the highest directory in which the walk has removed a subdirectory. No sweep leaves
// it, because nothing shows that the walk goes on beyond. Each walker has a removal of its own.
type removal struct {
	root     *history
	removed  int64 // when it last removed an entry
	window   int   // the size of the last sweep
	payoff   int
	sweeping chan struct{} // closed when the sweep in flight ends; otherwise nil
}

// sweptDir is a directory's part in a removal.
type sweptDir struct {
	rootOf *removal // nil unless it is a root
	by     *removal // nil unless a sweep has passed it
	// These are set from the grant of its lease until its first visit, and until its first use.
	unvisited, unused bool
}

func (r *removal) isActive(now int64) bool { return r != nil && now-r.removed < int64(removalGap) }

func (r *removal) pays() bool { return r.payoff >= 0 }

func (s *sweptDir) visit() {
	if s.unvisited {
		s.unvisited = false
		s.by.payoff--
	}
}

// use records the removal of the directory, or of an entry in it.
func (s *sweptDir) use(now int64) {
	if s.by == nil {
		return
	}
	s.by.removed = now
	if s.unused {
		s.unused = false
		s.by.payoff = min(s.by.payoff+2, maxPayoff)
	}
}

// removalAbove returns the active removal that has the highest root at or above h, or nil.
func (p *Prefetcher) removalAbove(h *history, now int64) (top *removal) {
	for range maxClimb {
		if r := h.swept.rootOf; r.isActive(now) {
			top = r
		}
		parent := p.dirs.find(h.place.parent)
		if parent == nil || parent == h {
			break
		}
		h = parent
	}
	return top
}

// RemovedDir records that a program has removed the subdirectory victim of dir.
func (p *Prefetcher) RemovedDir(dir, victim cfs.Ino, now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	parent, h := p.dirs.find(dir), p.dirs.find(victim)
	if parent == nil || h == nil {
		return
	}
	parent.swept.use(now)
	h.swept.use(now)
	r := p.removalAbove(parent, now)
	if r == nil {
		// Unless a walk of the parent has led here, the victim was the top of the tree.
		if !h.place.inTurn {
			return
		}
		r = h.swept.rootOf
		if !r.isActive(now) {
			r = &removal{window: minSweep / 2, payoff: firstPayoff}
		}
		r.root, parent.swept.rootOf, h.swept.rootOf = parent, r, nil
	}
	r.removed = now
}

// sweepFrom starts a sweep if the walk, which is at h, has used half of the last one. The walk must
// wait for ready if it has overtaken the sweeps.
func (p *Prefetcher) sweepFrom(h *history, r *removal) (queries []*Query, ready <-chan struct{}) {
	first, order := h, p.walks.order.get()
	for ahead := 0; first != nil && first.swept.by == r && r.sweeping == nil; ahead++ {
		if ahead >= r.window/2 {
			return nil, nil
		}
		first = p.successor(first, order, r.root)
	}
	if first != nil && r.sweeping == nil {
		r.window, r.sweeping = min(2*r.window, maxSweep), make(chan struct{})
		s := &sweep{p: p, removal: r, first: first, visit: h.place.visited}
		queries = s.advance()
	}
	if h.swept.by == r {
		return queries, nil
	}
	return queries, r.sweeping
}

// sweep lists and acquires a removal's next directories.
type sweep struct {
	p *Prefetcher
	*removal
	first    *history
	visit    uint64 // that started it
	listings int    // in flight
}

// advance returns the listings that the window lacks. If there are none, and none is in flight, it
// returns the query for the leases.
func (s *sweep) advance() (queries []*Query) {
	var dirs []*history
	entries, order := 0, s.p.walks.order.get()
	// A directory that is not listed yet seems to have no subdirectories. So the window moves as the
	// answers arrive, and a few directories are listed early.
	for h := s.first; h != nil && len(dirs) < s.window && entries < maxSweepEntries; h = s.p.successor(h, order, s.root) {
		t := &h.place
		dirs, entries = append(dirs, h), entries+t.entries
		if t.ahead || t.visited >= s.visit || t.listing != nil {
			continue
		}
		if s.listings == maxSweepListings {
			break
		}
		s.listings++
		queries = append(queries, s.p.list(h, func(bool) []*Query {
			s.listings--
			return s.advance()
		}))
	}
	if s.listings > 0 {
		return queries
	}
	return []*Query{s.acquire(dirs)}
}

func (s *sweep) acquire(dirs []*history) *Query {
	q := &Query{Kind: Acquire}
	for _, h := range dirs {
		if h.place.whole { // The leader grants a lease only to a client that has all names.
			q.Dirs = append(q.Dirs, Candidate{h.dir, h.place.ctimeNS})
		}
	}
	q.answered = func(r Result, _ int64) []*Query {
		for _, h := range dirs {
			h.swept = sweptDir{rootOf: h.swept.rootOf, by: s.removal}
		}
		for _, i := range r.Acquired {
			if h := s.p.dirs.find(i); h != nil && h.swept.by == s.removal {
				h.swept.unvisited, h.swept.unused = true, true
				if h.place.visited >= s.visit { // The walk is waiting in it.
					h.swept.visit()
				}
			}
		}
		close(s.sweeping)
		s.sweeping = nil
		return nil
	}
	return q
}
