package prefetch

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// A directory's size is fetched at its countAt-th miss.
	countAt = 3
	// A program that has opened 1/bulkShare of the files in its directories, and bulkEvidence of them
	// in one, gets the rest of that one without credit. The leader's time for those queries would
	// already have paid for it.
	bulkShare    = 12
	bulkEvidence = 6
	// bulkPages bounds the queries that one open waits for.
	bulkPages = 4
	// responseBytes is about what the attributes and extents of a file add to a response.
	responseBytes = 300
	// maxEarned limits what one read earns, and so the leases that it may waste.
	maxEarned = 16 * responseBytes
	maxCredit = 8 << 20
	// A larger data set would leave the metadata cache before it is read.
	maxSetFiles = 48 << 10
	maxSetBytes = 32 << 20
	maxSetDirs  = 4096
	// setIdle is how long a directory stays in the data set after its last miss.
	setIdle = 30 * time.Second
)

// shuffledOpens opens the files of a directory in pages, for a program that reads them in random
// order. A miss is an open that needs a query to the leader, and the data set is the directories
// with recent misses.
//
// Pages are paid for by earlier reads: a file earns half of its size, and its own cost if it was
// prefetched. Small files come with their data, so their pages are also fetched once the program
// has shown that it reads much of the data set.
type shuffledOpens struct {
	credit atomic.Int64 // bytes; it needs no lock

	set                    map[*history]struct{}
	misses, counted, files int // sums over the set
	expiredAt              int64
}

// shuffledDir is a directory's part in the data set.
type shuffledDir struct {
	misses   int
	files    int // 0 until they have been counted
	next     metacache.Pos
	busy     bool // a query is in flight
	done     bool
	lastMiss int64
}

// Open is a successful open for reading.
type Open struct {
	Ino  cfs.Ino
	Size uint64
	// InOrder is set if Opening has returned further files.
	InOrder bool
	// Asked is set if the open has sent a query, and Prefetched if its extents were cached instead.
	Asked, Prefetched bool
}

// Opened records an open. If that or its lookup has missed the cache, and no order has predicted
// it, Opened returns the file's directory for OpenMissed. Otherwise it returns 0.
func (p *Prefetcher) Opened(o Open) (dir cfs.Ino) {
	f := p.recent.opened(o.Ino)
	if !f.shuffled || o.InOrder {
		return 0
	}
	p.shuffled.earn(min(o.Size/2, maxEarned))
	if o.Asked || f.missed {
		return f.link.Dir
	}
	if o.Prefetched {
		p.shuffled.earn(openCost(o.Size))
	}
	return 0
}

// OpenMissed records the miss of a file of a size, in a directory that this client does not change.
// It returns the queries for the directory's other files, if they are worth their cost.
func (p *Prefetcher) OpenMissed(dir cfs.Ino, size uint64, now int64) []*Query {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, h := &p.shuffled, p.dirs.use(dir)
	p.resized(h)
	if !s.addMiss(h, now) {
		return nil
	}
	d := &h.shuffled
	if d.files > 0 {
		return s.nextPage(h, openCost(size), bulkPages)
	}
	d.busy = true
	return []*Query{{Kind: Count, Dir: dir, answered: func(r Result, _ int64) []*Query {
		d.busy = false
		if r.Page == nil || h.isEvicted() {
			return nil
		}
		d.files = estimateEntries(r.Page)
		s.files += d.files
		s.counted++
		return s.nextPage(h, openCost(size), bulkPages)
	}}}
}

func (s *shuffledOpens) earn(bytes uint64) {
	if s.credit.Load() < maxCredit {
		s.credit.Add(int64(bytes))
	}
}

// openCost estimates what a file of a size adds to a response.
func openCost(size uint64) uint64 {
	if size <= cfs.MaxInline {
		return responseBytes + size
	}
	return responseBytes
}

// estimateEntries returns the size of a directory from its first page.
func estimateEntries(page *metacache.Page) int {
	entries := max(len(page.Entries), 1)
	if page.More && page.After.Order == metacache.ByCookie { // Cookies are spread evenly.
		return int(min(float64(entries)*cfs.MaxCookie/float64(page.End().Key), 2*maxSetFiles))
	}
	return entries
}

// addMiss counts a miss, and reports whether a query may be sent for its directory.
func (s *shuffledOpens) addMiss(h *history, now int64) bool {
	s.expire(now)
	d := &h.shuffled
	if d.misses == 0 {
		if len(s.set) >= maxSetDirs {
			return false
		}
		if s.set == nil {
			s.set = map[*history]struct{}{}
		}
		s.set[h] = struct{}{}
		d.next = metacache.Pos{Order: metacache.ByName}
	}
	d.misses++
	s.misses++
	d.lastMiss = now
	return !d.busy && !d.done && d.misses >= countAt && s.estimateFiles() <= maxSetFiles
}

// expire removes the idle directories from the set.
func (s *shuffledOpens) expire(now int64) {
	if now-s.expiredAt <= int64(setIdle/4) {
		return
	}
	s.expiredAt = now
	for h := range s.set {
		if d := &h.shuffled; !d.busy && now-d.lastMiss > int64(setIdle) {
			s.forget(h)
		}
	}
}

func (s *shuffledOpens) forget(h *history) {
	d := &h.shuffled
	s.misses -= d.misses
	s.files -= d.files
	s.counted -= min(d.files, 1)
	*d = shuffledDir{}
	delete(s.set, h)
}

// estimateFiles returns the number of files in the set.
func (s *shuffledOpens) estimateFiles() int { return s.files * len(s.set) / max(s.counted, 1) }

// isWorthwhile reports whether to fetch another page, whose files each cost about fileCost.
func (s *shuffledOpens) isWorthwhile(d *shuffledDir, fileCost uint64) bool {
	files := s.estimateFiles()
	if d.done || d.files-d.misses < countAt || files > maxSetFiles || uint64(files)*fileCost > maxSetBytes {
		return false
	}
	paid := s.credit.Load() >= int64(min(d.files, cfs.MaxAhead))*int64(fileCost)
	return paid || d.misses >= bulkEvidence && s.misses*bulkShare >= files
}

// nextPage returns the query for a directory's next files. Up to pages-1 others may follow it.
func (s *shuffledOpens) nextPage(h *history, fileCost uint64, pages int) []*Query {
	d := &h.shuffled
	if pages == 0 || !s.isWorthwhile(d, fileCost) {
		return nil
	}
	d.busy = true
	return []*Query{{Kind: Opens, Dir: h.dir, After: d.next, Limit: cfs.MaxAhead, answered: func(r Result, _ int64) []*Query {
		d.busy = false
		if r.Page == nil {
			return nil
		}
		cost := int64(len(r.Page.Entries))*responseBytes + int64(r.InlineBytes)
		if s.credit.Add(-cost) < -maxCredit {
			s.credit.Store(-maxCredit)
		}
		d.next, d.done = r.Page.End(), !r.Page.More || !r.Leased
		return s.nextPage(h, fileCost, pages-1)
	}}}
}
