package prefetch

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/twogen"
)

const (
	// A run is a series of changed files with pauses below runGap. A slower program's changes would
	// not share commits.
	runGap = 250 * time.Millisecond
	// minRun is the length of a run from which its files are leased.
	minRun = 4
	// leasesPerChange is how many files may be leased for each that a run has changed.
	leasesPerChange = 16
	maxLeaseCredit  = 4096
	// requestEvery is how long a file is left alone after its lease was requested. It is the time for
	// which an idle lease is kept, so the request was refused, or the lease was recalled.
	requestEvery = 5 * time.Second
	maxRequested = 4096
)

// changeRun detects a program that changes one existing file after another, so that the exclusive
// leases of the next files can be acquired together.
type changeRun struct {
	length, credit int
	lastFile       cfs.Ino
	lastChange     int64
	requested      twogen.Map[cfs.Ino, int64]
	// pausedUntil also stops the sweeps of removals.
	pausedUntil int64
}

func (c *changeRun) isPaused(now int64) bool { return now < c.pausedUntil }

func (c *changeRun) mayRequest(i cfs.Ino, now int64) bool {
	at, known := c.requested.Peek(i)
	return !known || now-at >= int64(requestEvery)
}

// Changing records the change of a file, and reports whether leases should be acquired for it.
func (p *Prefetcher) Changing(i cfs.Ino, now int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &p.changes
	if now-c.lastChange > int64(runGap) {
		c.length, c.credit, c.lastFile = 0, 0, 0
	}
	if i != c.lastFile {
		c.length++
		c.credit = min(c.credit+leasesPerChange, maxLeaseCredit)
	}
	c.lastFile, c.lastChange = i, now
	return c.length >= minRun && !c.isPaused(now)
}

// MayLease reports whether a file's lease is worth a request, and returns how many leases the run
// has earned.
func (p *Prefetcher) MayLease(i cfs.Ino, now int64) (earned int, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changes.credit, p.changes.mayRequest(i, now)
}

// LeasesRequested records the end of a request for the leases of files.
func (p *Prefetcher) LeasesRequested(files []cfs.Ino, now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &p.changes
	c.credit, c.lastChange = max(0, c.credit-len(files)), now
	for _, i := range files {
		c.requested.Put(i, now, maxRequested)
	}
}

// PauseLeases acquires no leases in advance until a time, because other clients are using them.
func (p *Prefetcher) PauseLeases(until int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changes.pausedUntil = max(p.changes.pausedUntil, until)
}
