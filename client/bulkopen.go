package client

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// A directory's size is fetched at its bulkProbeAt-th miss.
	bulkProbeAt = 3
	// A program that has opened 1/bulkShare of the files in its directories, and bulkEvidence of them
	// in one, gets the rest of that one without credit. The leader's time for those queries would
	// already have paid for it.
	bulkShare    = 12
	bulkEvidence = 6
	// bulkPages bounds the queries that one open waits for.
	bulkPages = 4
	// bulkFileBytes is about what the attributes and extents of a file add to a response.
	bulkFileBytes = 300
	// maxBulkEarned limits what one read earns, and so the leases that it may waste.
	maxBulkEarned = 16 * bulkFileBytes
	maxBulkCredit = 8 << 20
	// A larger data set would leave the metadata cache before it is read.
	maxBulkFiles = 48 << 10
	maxBulkBytes = 32 << 20
	// bulkIdle is how long a directory is remembered after its last miss.
	bulkIdle = 30 * time.Second
)

// bulkOpens opens the files of a directory in pages, for a program that reads them in random order.
// A miss is an open that needs a query to the leader.
//
// Pages are paid for by earlier reads: a file earns half of its size, and its own cost if it was
// prefetched. Small files come with their data, so their pages are also fetched once the program
// has shown that it reads much of the data set.
type bulkOpens struct {
	c *Client
	// lookedUp has recent files by hash, with their directories.
	lookedUp [256]bulkSlot
	credit   atomic.Int64

	mu    sync.Mutex // no other lock is taken under it
	dirs  map[cfs.Ino]*bulkDir
	sums  bulkSums
	swept time.Time
}

type bulkFile struct {
	ino, dir cfs.Ino
	asked    bool // the leader has answered the lookup
}

type bulkSlot struct {
	mu   sync.Mutex
	file bulkFile
}

type bulkDir struct {
	misses   int
	files    int // 0 until it has been probed
	next     metacache.Pos
	busy     bool // a query is in flight
	done     bool
	lastMiss time.Time
}

// bulkSums are totals over the remembered directories.
type bulkSums struct{ misses, probed, files int }

func (s *bulkSums) add(d *bulkDir, sign int) {
	s.misses += sign * d.misses
	s.files += sign * d.files
	s.probed += sign * min(d.files, 1)
}

// swap replaces the contents of an inode's slot, and returns the previous ones.
func (b *bulkOpens) swap(i cfs.Ino, f bulkFile) bulkFile {
	s := &b.lookedUp[metacache.HashIno(i)>>56]
	s.mu.Lock()
	defer s.mu.Unlock()
	f, s.file = s.file, f
	return f
}

// noteLookup remembers the directory of a file.
func (b *bulkOpens) noteLookup(dir cfs.Ino, a *cfs.Attr, asked bool) {
	if a.IsRegular() && a.Owner == 0 {
		b.swap(a.Ino, bulkFile{a.Ino, dir, asked})
	}
}

func (b *bulkOpens) earn(bytes uint64) {
	if b.credit.Load() < maxBulkCredit {
		b.credit.Add(int64(bytes))
	}
}

// bulkCost estimates what a file of a size adds to a response.
func bulkCost(size uint64) uint64 {
	if size <= cfs.MaxInline {
		return bulkFileBytes + size
	}
	return bulkFileBytes
}

// opened is called after an open for reading that no listing has predicted. asked is set if that
// has sent a query. A failure of the prefetch is left to the next opens.
func (b *bulkOpens) opened(ctx context.Context, n *inode, asked bool) {
	f := b.swap(n.ino, bulkFile{})
	if f.ino != n.ino {
		return
	}
	c := b.c
	a, _ := c.local.attr(n.ino)
	if b.earn(min(a.Size/2, maxBulkEarned)); !asked && !f.asked {
		if o, _ := c.cache.Open(n.ino, c.leases.State().LeaseGen); o.Extents != nil {
			b.earn(bulkCost(a.Size))
		}
		return
	}
	if c.inodes.holdsLease(f.dir) || c.writeBehind.policy.isShared(f.dir, c.leases.Now()) {
		return
	}
	d := b.begin(f.dir)
	if d == nil {
		return
	}
	defer b.update(d, func() { d.busy = false })
	err := b.probe(ctx, f.dir, d)
	for pages := 0; err == nil && pages < bulkPages && b.isWorthwhile(d, bulkCost(a.Size)); pages++ {
		err = b.fetch(ctx, f.dir, d)
	}
	if err != nil {
		c.log.Debug("bulk open failed", "dir", uint64(f.dir), "err", err)
	}
}

// begin counts a miss, and returns the directory if the caller may send queries for it.
func (b *bulkOpens) begin(dir cfs.Ino) *bulkDir {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.swept) > bulkIdle/4 {
		b.swept = now
		maps.DeleteFunc(b.dirs, func(_ cfs.Ino, d *bulkDir) bool {
			idle := !d.busy && now.Sub(d.lastMiss) > bulkIdle
			if idle {
				b.sums.add(d, -1)
			}
			return idle
		})
	}
	d := b.dirs[dir]
	if d == nil {
		if len(b.dirs) >= maxWatched {
			return nil
		}
		d = &bulkDir{next: metacache.Pos{Order: metacache.ByName}}
		b.dirs[dir] = d
	}
	d.misses, d.lastMiss = d.misses+1, now
	if b.sums.misses++; d.busy || d.done || d.misses < bulkProbeAt || b.estimateLocked() > maxBulkFiles {
		return nil
	}
	d.busy = true
	return d
}

// update changes a busy directory.
func (b *bulkOpens) update(d *bulkDir, change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sums.add(d, -1)
	change()
	b.sums.add(d, 1)
}

// estimateLocked returns the number of files in the remembered directories.
func (b *bulkOpens) estimateLocked() int { return b.sums.files * len(b.dirs) / max(b.sums.probed, 1) }

// probe finds the size of a busy directory, unless that is known.
func (b *bulkOpens) probe(ctx context.Context, dir cfs.Ino, d *bulkDir) (err error) {
	if d.files > 0 {
		return nil
	}
	p, cached := b.c.local.page(dir, metacache.ByName, maxLoaded)
	if !cached {
		if p, err = b.c.fetchPage(ctx, pageQuery(dir, metacache.Pos{}, dirPage, noAttrs)); err != nil {
			return err
		}
	}
	files := max(len(p.Entries), 1)
	if p.More && p.After.Order == metacache.ByCookie { // Cookies are spread evenly.
		files = int(min(float64(files)*cfs.MaxCookie/float64(p.End().Key), 2*maxBulkFiles))
	}
	b.update(d, func() { d.files = files })
	return nil
}

// isWorthwhile reports whether to fetch another page, whose files each cost about fileBytes.
func (b *bulkOpens) isWorthwhile(d *bulkDir, fileBytes uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	files := b.estimateLocked()
	if d.done || d.files-d.misses < bulkProbeAt || files > maxBulkFiles || uint64(files)*fileBytes > maxBulkBytes {
		return false
	}
	paid := b.credit.Load() >= int64(min(d.files, cfs.MaxAhead))*int64(fileBytes)
	return paid || d.misses >= bulkEvidence && b.sums.misses*bulkShare >= files
}

// fetch opens the next files of a busy directory.
func (b *bulkOpens) fetch(ctx context.Context, dir cfs.Ino, d *bulkDir) error {
	q := pageQuery(dir, d.next, cfs.MaxAhead, freeAttrs)
	q.OpenListed = cfs.MaxAhead
	a, g, err := b.c.askLeased(ctx, q)
	if err != nil {
		return err
	}
	p, cost := b.c.cachePage(q, a, g, 0), int64(len(a.Entries))*bulkFileBytes
	for i := range a.Ahead {
		cost += int64(inlineOf(a.Ahead[i].Extents))
	}
	if b.credit.Add(-cost) < -maxBulkCredit {
		b.credit.Store(-maxBulkCredit)
	}
	b.update(d, func() { d.next, d.done = p.End(), !p.More || !a.Leased })
	return nil
}
