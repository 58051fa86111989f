package prefetch

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// orderedStreak is the number of cache misses in ascending order that start a prefetch. Random
	// lookups reach it once in 40,000 misses.
	orderedStreak = 7
	// MinAttrWindow is the size of the first prefetch. It grows to PageEntries while the entries are
	// used.
	MinAttrWindow = 32
	// orderedBackoff is the number of further misses before a prefetch, after one that went unused.
	orderedBackoff = 64
	// maxHints bounds the remembered entries of one directory. GNU tools sort 100,000 at a time.
	maxHints = 128 << 10
)

// orderedLookups detects a program that looks up the entries of a directory in order, so that their
// attributes can be fetched, and other clients' leases recalled, a window at a time.
type orderedLookups struct {
	last   [metacache.Orders]metacache.Pos // the last miss
	streak [metacache.Orders]int           // consecutive ascending misses
	// The last prefetch covered size entries in (from, to].
	from, to metacache.Pos
	size     int
	// hints are entries that were listed recently. They are not leased, and only serve to predict
	// lookups in inode order, in which the leader cannot list.
	hints  []hint
	sorted bool
}

type hint struct {
	ino  cfs.Ino
	name string
}

// hitCounters finds the histories that have a prefetch in use, without a lock. A slot is chosen by
// hash.
type hitCounters [256]atomic.Pointer[history]

func (c *hitCounters) slot(dir cfs.Ino) *atomic.Pointer[history] {
	return &c[metacache.HashIno(dir)>>56]
}

func (c *hitCounters) count(dir cfs.Ino) {
	if h := c.slot(dir).Load(); h != nil && h.dir == dir {
		h.hits.Add(1)
	}
}

func (c *hitCounters) forget(h *history) { c.slot(h.dir).CompareAndSwap(h, nil) }

// listed remembers the entries of a page.
func (o *orderedLookups) listed(page *metacache.Page) {
	if page.IsWhole() && len(page.Entries) < MinAttrWindow {
		return
	}
	if page.After.IsStart() || len(o.hints)+len(page.Entries) > maxHints {
		o.hints = nil
	}
	entries := page.Entries[:min(len(page.Entries), maxHints)]
	o.hints = slices.Grow(o.hints, len(entries))
	for i := range entries {
		o.hints = append(o.hints, hint{entries[i].Ino, entries[i].Name})
	}
	o.sorted = false
}

// missedInOrder records a miss, and returns the query for the entries that are likely to follow.
func (p *Prefetcher) missedInOrder(h *history, name string, i cfs.Ino) []*Query {
	o := &h.ordered
	order, ok := o.miss(name, i)
	if !ok {
		return nil
	}
	p.hits.slot(h.dir).Store(h)
	q := o.window(h.dir, order, int(h.hits.Swap(0)))
	if q == nil {
		return nil
	}
	q.answered = func(r Result, now int64) []*Query {
		if r.Page != nil && o.from == r.Page.After {
			o.to = r.Page.End()
		}
		return p.addFiles(h)(r, now)
	}
	return []*Query{q}
}

// miss records a miss, and returns the order in which to prefetch.
func (o *orderedLookups) miss(name string, i cfs.Ino) (_ metacache.Order, ok bool) {
	if o.size > 0 {
		// An entry of the last window was not leased, or not predicted. Another prefetch would not
		// help.
		if p := metacache.PosOf(o.from.Order, name, i); p.Compare(o.from) > 0 && p.Compare(o.to) <= 0 {
			return 0, false
		}
	}
	previous := o.last[metacache.ByInode]
	for order := range o.last {
		p := metacache.PosOf(metacache.Order(order), name, i)
		if p.Compare(o.last[order]) > 0 {
			o.streak[order]++
		} else {
			o.streak[order] = min(o.streak[order], 0)
		}
		o.last[order] = p
	}
	for _, order := range [...]metacache.Order{metacache.ByInode, metacache.ByCookie, metacache.ByName} {
		if o.streak[order] < orderedStreak {
			continue
		}
		if order == metacache.ByInode && !o.skipHints(cfs.Ino(previous.Key), i) {
			o.streak[order] = 0
			continue
		}
		return order, true
	}
	o.size = 0
	return 0, false
}

// skipHints drops the hints up to inode i. It reports whether the lookups follow the hints.
func (o *orderedLookups) skipHints(previous, i cfs.Ino) bool {
	if !o.sorted {
		slices.SortFunc(o.hints, func(a, b hint) int { return cmp.Compare(a.ino, b.ino) })
		o.sorted = true
	}
	at, found := slices.BinarySearchFunc(o.hints, i, func(h hint, i cfs.Ino) int { return cmp.Compare(h.ino, i) })
	continuing := o.size > 0 && o.from.Order == metacache.ByInode
	if !continuing && (!found || at == 0 || o.hints[at-1].ino != previous) {
		return false
	}
	if found {
		at++
	}
	o.dropHints(at)
	return len(o.hints) > 0
}

func (o *orderedLookups) dropHints(n int) {
	o.hints = o.hints[n:]
	if 2*len(o.hints) <= n { // The budget counts only the rest, so it must not pin the whole array.
		o.hints = append([]hint(nil), o.hints...)
	}
}

// window sizes the next prefetch by the hits of the last one, and returns its query, or nil.
func (o *orderedLookups) window(dir cfs.Ino, order metacache.Order, hits int) *Query {
	if o.size > 0 && hits < o.size/8 {
		o.size, o.streak[order] = 0, -orderedBackoff
		return nil
	}
	o.size = min(max(4*min(hits, o.size), MinAttrWindow), PageEntries)
	o.from, o.to = o.last[order], o.last[order]
	if order != metacache.ByInode {
		return &Query{Kind: Attrs, Dir: dir, After: o.from, Limit: o.size}
	}
	o.size = min(o.size, len(o.hints))
	q := &Query{Kind: Attrs, Dir: dir, After: metacache.Pos{Order: metacache.ByName}, Limit: o.size}
	for _, h := range o.hints[:o.size] {
		q.Names, o.to = append(q.Names, h.name), metacache.PosOf(metacache.ByInode, h.name, h.ino)
	}
	o.dropHints(o.size)
	return q
}
