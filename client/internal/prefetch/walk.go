package prefetch

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// WalkStride is how many directories are listed ahead of a walk.
	WalkStride = 4
	// maxListings bounds the directories that are being listed ahead of all walks.
	maxListings = 4
	// maxClimb bounds the ancestors that a prediction examines.
	maxClimb = 64
	// relistWithin is the time in which a second listing of a directory belongs to the same visit.
	relistWithin = time.Second
)

// walks predicts the listings of depth-first walks. After a directory, a walk lists its first
// subdirectory, or else the next sibling of the directory or of an ancestor.
type walks struct {
	order    fittingOrder
	visits   uint64 // counts the listings of programs
	listings int    // in flight
}

// treePlace is a directory's place in its tree, and in a walk of it.
type treePlace struct {
	parent  cfs.Ino
	at      [metacache.Orders]int // its index in the parent's subdirs, if that is still true
	subdirs inosByOrder

	// These describe its first page.
	entries int
	whole   bool
	ctimeNS int64

	expected [metacache.Orders]bool // it follows a directory that was just listed
	ahead    bool                   // it has been listed ahead, and not by a program since
	listing  chan struct{}          // closed when the listing in flight ends; otherwise nil
	visited  uint64                 // walks.visits at its last listing by a program
	inTurn   bool                   // that listing was expected
	seenAt   int64                  // the time of that listing
}

// record stores the subdirectories of a page.
func (t *treePlace) record(page *metacache.Page, subdirs inosByOrder) {
	if page.After.IsStart() {
		t.parent, t.subdirs = page.Parent, subdirs
		t.entries, t.whole = len(page.Entries), !page.More
		t.ctimeNS = max(t.ctimeNS, page.CtimeNS)
		return
	}
	known, more := &t.subdirs[page.After.Order], subdirs[page.After.Order]
	// A page that is read again must not repeat its directories, or the walk would seem to loop.
	if len(more) > 0 && len(*known)+len(more) <= maxSorted && !slices.Contains(*known, more[0]) {
		*known = append(*known, more...)
	}
}

// child returns the history of a directory's subdirectory at an index.
func (p *Prefetcher) child(parent *history, order metacache.Order, at int) *history {
	h := p.dirs.use(parent.place.subdirs[order][at])
	h.place.parent, h.place.at[order] = parent.dir, at
	return h
}

// successor returns the directory that a walk lists after h, or nil if that is unknown. If top is
// not nil, the walk ends with top's subtree.
func (p *Prefetcher) successor(h *history, order metacache.Order, top *history) *history {
	if len(h.place.subdirs[order]) > 0 {
		return p.child(h, order, 0)
	}
	for range maxClimb {
		if h == top || h.place.parent == h.dir { // The root is its own parent.
			return nil
		}
		parent := p.dirs.find(h.place.parent)
		if parent == nil {
			return nil
		}
		siblings, at := parent.place.subdirs[order], h.place.at[order]
		if at >= len(siblings) || siblings[at] != h.dir {
			at = slices.Index(siblings, h.dir)
		}
		if at < 0 {
			return nil
		}
		h.place.at[order] = at
		if at+1 < len(siblings) {
			return p.child(parent, order, at+1)
		}
		h = parent
	}
	return nil
}

// visit records a program's listing, and reports whether it continues a walk.
func (p *Prefetcher) visit(h *history, now int64) bool {
	t := &h.place
	fits := t.expected
	// GNU rm lists each directory twice, the first time to see whether it is empty.
	if t.inTurn && !slices.Contains(fits[:], true) && now-t.seenAt < int64(relistWithin) {
		return false
	}
	t.seenAt = now
	p.walks.visits++
	t.expected, t.ahead, t.visited = [metacache.Orders]bool{}, false, p.walks.visits
	h.swept.visit()
	for order := range metacache.Order(metacache.Orders) {
		if next := p.successor(h, order, nil); next != nil {
			next.place.expected[order] = true
		}
	}
	t.inTurn = fits[p.walks.order.choose(fits)]
	return t.inTurn
}

// listAhead returns the query for the next directory within WalkStride of a walk that was at from
// in its given visit. The answer leads to the query for the one after that.
func (p *Prefetcher) listAhead(from *history, visit uint64) []*Query {
	h, order := from, p.walks.order.get()
	for range WalkStride {
		h = p.successor(h, order, nil)
		// If the walk has moved on, its later visit is listing ahead.
		if h == nil || h.place.visited > visit || h.place.listing != nil || p.walks.listings >= maxListings {
			return nil
		}
		if h.place.ahead {
			continue
		}
		p.walks.listings++
		return []*Query{p.list(h, func(listed bool) []*Query {
			p.walks.listings--
			if !listed {
				return nil
			}
			return p.listAhead(from, visit)
		})}
	}
	return nil
}

// list returns the query for a directory's first page. then gets whether the cache has kept all of
// it, and returns the further queries.
func (p *Prefetcher) list(h *history, then func(listed bool) []*Query) *Query {
	t := &h.place
	t.listing = make(chan struct{})
	start := metacache.Pos{Order: metacache.ByName} // The leader cannot list in inode order.
	if p.walks.order.get() == metacache.ByCookie {
		start.Order = metacache.ByCookie
	}
	return &Query{Kind: List, Dir: h.dir, After: start, answered: func(r Result, _ int64) []*Query {
		close(t.listing)
		t.listing, t.ahead = nil, true
		if r.Page != nil {
			t.record(r.Page, sortedInos(r.Page, cfs.ModeDir))
		}
		queries := then(r.Page != nil && r.Leased)
		p.resized(h)
		return queries
	}}
}

// Listing returns a channel that is closed when the prefetch of a directory ends, or nil if none is
// in flight. A program's listing waits for it, instead of sending the same query.
func (p *Prefetcher) Listing(dir cfs.Ino) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h := p.dirs.find(dir); h != nil {
		return h.place.listing
	}
	return nil
}
