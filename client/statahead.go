package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// statSlots is the number of directories whose lookups are followed at a time.
	statSlots = 256
	// statStreak is the number of cache misses in ascending order that start a prefetch. Random
	// lookups reach it once in 40,000 misses.
	statStreak = 7
	// minStatWindow is the size of the first prefetch. It grows to dirPage while the entries are
	// used.
	minStatWindow = 32
	// statBackoff is the number of further misses before a prefetch, after one that went unused.
	statBackoff = 64
	// maxHints bounds the remembered entries of one directory, and maxAllHints those of all. GNU
	// tools sort 100,000 entries at a time.
	maxHints    = 128 << 10
	maxAllHints = 4 * maxHints
)

// statAhead detects a program that looks up the entries of a directory in order, so that their
// attributes can be fetched, and other clients' leases recalled, a window at a time.
type statAhead struct {
	slots [statSlots]statSlot
	hints atomic.Int64 // in all slots
}

// statSlot follows the lookups in one directory.
type statSlot struct {
	dir  atomic.Uint64
	hits atomic.Int64 // lookups answered from the cache since the last prefetch

	mu     sync.Mutex
	last   [metacache.Orders]metacache.Pos // the last miss
	streak [metacache.Orders]int           // consecutive ascending misses
	// The last prefetch covered size entries in (from, to].
	from, to metacache.Pos
	size     int
	// hints are entries that were listed recently. They are not leased, and only serve to predict
	// lookups in inode order.
	hints  []statHint
	sorted bool
}

type statHint struct {
	ino  cfs.Ino
	name string
}

func (a *statAhead) slot(dir cfs.Ino) *statSlot {
	return &a.slots[metacache.HashIno(dir)>>56%statSlots]
}

// lock returns the locked slot of a directory, and takes it over from any other.
func (a *statAhead) lock(dir cfs.Ino) *statSlot {
	s := a.slot(dir)
	s.mu.Lock()
	if s.dir.Swap(uint64(dir)) != uint64(dir) {
		a.setHints(s, nil)
		s.last, s.streak, s.size = [metacache.Orders]metacache.Pos{}, [metacache.Orders]int{}, 0
	}
	return s
}

func (a *statAhead) setHints(s *statSlot, hints []statHint) {
	a.hints.Add(int64(len(hints) - len(s.hints)))
	if s.hints = hints; len(hints) == 0 {
		s.hints = nil
	}
}

// hit records a lookup that was answered from the cache.
func (a *statAhead) hit(dir cfs.Ino) {
	if s := a.slot(dir); s.dir.Load() == uint64(dir) {
		s.hits.Add(1)
	}
}

// listed remembers the entries of a page.
func (a *statAhead) listed(dir cfs.Ino, p *metacache.Page) {
	if p.IsWhole() && len(p.Entries) < minStatWindow {
		return
	}
	for i := 0; i < statSlots && a.hints.Load() > maxAllHints-maxHints; i++ {
		if s := &a.slots[i]; s != a.slot(dir) {
			s.mu.Lock()
			a.setHints(s, nil)
			s.mu.Unlock()
		}
	}
	s := a.lock(dir)
	defer s.mu.Unlock()
	hints := s.hints
	if p.After.IsStart() || len(hints)+len(p.Entries) > maxHints {
		hints = nil
	}
	for _, e := range p.Entries[:min(len(p.Entries), maxHints)] {
		hints = append(hints, statHint{e.Ino, e.Name})
	}
	a.setHints(s, hints)
	s.sorted = false
}

// miss records a lookup that the leader had to answer. It returns the query for the entries that
// are likely to follow, or nil.
func (a *statAhead) miss(dir cfs.Ino, name string, i cfs.Ino) *cfs.Query {
	s := a.lock(dir)
	defer s.mu.Unlock()
	if s.size > 0 {
		// An entry of the last window was not leased, or not predicted. Another prefetch would not
		// help.
		if p := metacache.PosOf(s.from.Order, name, i); p.Compare(s.from) > 0 && p.Compare(s.to) <= 0 {
			return nil
		}
	}
	previous := s.last[metacache.ByInode]
	for order := range s.last {
		p := metacache.PosOf(metacache.Order(order), name, i)
		if p.Compare(s.last[order]) > 0 {
			s.streak[order]++
		} else {
			s.streak[order] = min(s.streak[order], 0)
		}
		s.last[order] = p
	}
	for _, order := range [...]metacache.Order{metacache.ByInode, metacache.ByCookie, metacache.ByName} {
		if s.streak[order] < statStreak {
			continue
		}
		if order == metacache.ByInode && !a.skipHints(s, cfs.Ino(previous.Key), i) {
			s.streak[order] = 0
			continue
		}
		return a.window(s, dir, order)
	}
	s.size = 0
	return nil
}

// skipHints drops the hints up to inode i. It reports whether the lookups follow the hints.
func (a *statAhead) skipHints(s *statSlot, previous, i cfs.Ino) bool {
	if !s.sorted {
		slices.SortFunc(s.hints, func(a, b statHint) int { return cmp.Compare(a.ino, b.ino) })
		s.sorted = true
	}
	at, found := slices.BinarySearchFunc(s.hints, i, func(h statHint, i cfs.Ino) int { return cmp.Compare(h.ino, i) })
	continuing := s.size > 0 && s.from.Order == metacache.ByInode
	if !continuing && (!found || at == 0 || s.hints[at-1].ino != previous) {
		return false
	}
	if found {
		at++
	}
	a.setHints(s, s.hints[at:])
	return len(s.hints) > 0
}

// window sizes the next prefetch by the use of the last one, and returns its query, or nil.
func (a *statAhead) window(s *statSlot, dir cfs.Ino, order metacache.Order) *cfs.Query {
	hits := int(s.hits.Swap(0))
	if s.size > 0 && hits < s.size/8 {
		s.size, s.streak[order] = 0, -statBackoff
		return nil
	}
	s.size = min(max(4*min(hits, s.size), minStatWindow), dirPage)
	s.from, s.to = s.last[order], s.last[order]
	if order != metacache.ByInode {
		return pageQuery(dir, s.from, s.size, recallAttrs)
	}
	s.size = min(s.size, len(s.hints))
	q := pageQuery(dir, metacache.Pos{Order: metacache.ByName}, s.size, recallAttrs)
	for _, h := range s.hints[:s.size] {
		q.Names, s.to = append(q.Names, h.name), metacache.PosOf(metacache.ByInode, h.name, h.ino)
	}
	a.setHints(s, s.hints[s.size:])
	return q
}

// fetched records how far a prefetch in cookie or name order reached.
func (a *statAhead) fetched(dir cfs.Ino, p *metacache.Page) {
	s := a.lock(dir)
	defer s.mu.Unlock()
	if s.from == p.After {
		s.to = p.End()
	}
}

// prefetchAttrs is called after the leader has answered a lookup. It fetches the entries that are
// likely to be looked up next. A failure is left to those lookups.
func (c *Client) prefetchAttrs(ctx context.Context, dir cfs.Ino, name string, i cfs.Ino) {
	q := c.statAhead.miss(dir, name, i)
	if q == nil {
		return
	}
	p, err := c.fetchPage(ctx, q)
	if err != nil {
		c.log.Debug("attribute prefetch failed", "dir", uint64(dir), "err", err)
		return
	}
	c.statAhead.fetched(dir, p)
	c.openAhead.listed(p)
}
