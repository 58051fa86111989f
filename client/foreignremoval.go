package client

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// foreignRunGap is the longest pause within a run of removals of other clients' leased files.
	foreignRunGap = time.Second
	// foreignRunTime is how long such a run is expected to go on in other directories.
	foreignRunTime = 5 * time.Second
)

// foreignRemovals detects a program that removes files which another client has just written. Each
// removal would recall one exclusive lease, and wait for two commits.
type foreignRemovals struct {
	mu       sync.Mutex // no other lock is taken under it
	lookedUp cfs.Link   // the last file that was found under another session's lease
	removed  int64      // CLOCK_BOOTTIME of the last such removal
	runEnd   int64
	recalled map[cfs.Ino]int64
}

func (f *foreignRemovals) noteLookup(dir cfs.Ino, name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lookedUp = cfs.Link{Dir: dir, Name: name}
}

// removing records a removal, and reports whether to recall the leases of its neighbors.
func (f *foreignRemovals) removing(dir cfs.Ino, name string, now int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lookedUp != (cfs.Link{Dir: dir, Name: name}) {
		return false
	}
	inRun := f.removed != 0 && now-f.removed < int64(foreignRunGap)
	f.lookedUp, f.removed = cfs.Link{}, now
	if !inRun || isRecent(f.recalled, dir, now, loadEvery) {
		return false
	}
	recordTime(&f.recalled, dir, now, loadEvery)
	f.runEnd = now + int64(foreignRunTime)
	return true
}

// firstPageMode returns how to fetch the attributes with the start of a listing. Only during a run
// is it known that the program needs the leases of the files.
func (f *foreignRemovals) firstPageMode(now int64) attrMode {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now < f.runEnd {
		return recallAttrs
	}
	return freeAttrs
}

// recallNeighbors is called before a removal. In a run of foreign ones, it recalls the leases of
// the directory's closed files together. A failure is left to their removals.
func (c *Client) recallNeighbors(ctx context.Context, dir cfs.Ino, name string) {
	if !c.foreignRemovals.removing(dir, name, c.leases.Now()) {
		return
	}
	if _, err := c.fetchPage(ctx, pageQuery(dir, metacache.Pos{}, dirPage, recallAttrs)); err != nil {
		c.log.Debug("failed to recall the leases of a directory's files", "dir", uint64(dir), "err", err)
	}
}
