package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// Parameters of acquirePolicy.
const (
	// contestedFor is how long a directory is not acquired again after a recall.
	contestedFor = time.Second
	// A second change within busyFor makes a directory's listing worth loading.
	busyFor = 10 * time.Second
	// loadEvery is the shortest interval between two loads of a listing.
	loadEvery = 100 * time.Millisecond
	// largeFor is how long a directory with more than maxLoaded entries is not read again.
	largeFor = time.Minute
	// maxWatched bounds each of the policy's maps.
	maxWatched = 4096
	// maxLoaded bounds the entries that are loaded in order to acquire a directory.
	maxLoaded = 4 * dirPage
)

// acquirePolicy selects the directories whose exclusive lease is worth requesting: those that this
// client changes, whose entries it has cached, and that no other client has needed recently.
type acquirePolicy struct {
	mu        sync.Mutex // no other lock is taken under it
	changed   map[cfs.Ino]int64
	contested map[cfs.Ino]int64
	loaded    map[cfs.Ino]int64 // all times are CLOCK_BOOTTIME
	loading   atomic.Bool
}

// recordTime stores the time of an event, and reports whether the previous one was recent.
func recordTime(m *map[cfs.Ino]int64, dir cfs.Ino, now int64, within time.Duration) (again bool) {
	at, known := (*m)[dir]
	if *m == nil || !known && len(*m) >= maxWatched {
		*m = map[cfs.Ino]int64{}
	}
	(*m)[dir] = now
	return known && now-at < int64(within)
}

// noteRecall records that another client has needed a directory.
func (a *acquirePolicy) noteRecall(dir cfs.Ino, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	recordTime(&a.contested, dir, now, contestedFor)
}

// noteChange records a change. It reports whether the directory is uncontended, and whether it was
// changed recently.
func (a *acquirePolicy) noteChange(dir cfs.Ino, now int64) (free, again bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	again = recordTime(&a.changed, dir, now, busyFor)
	at, known := a.contested[dir]
	return !known || now-at >= int64(contestedFor), again
}

// mayAcquire reports whether to acquire the directory that op changes. That pays if the next changes
// can be made in memory: all entries are cached, or cached entries are being removed one after another.
// If the directory is changed repeatedly and its entries are not cached, mayAcquire reads them.
func (wb *writeBehind) mayAcquire(ctx context.Context, op *cfs.Op) bool {
	dir := op.Dir
	// Every client uses the root.
	if !wb.cfg.WriteBehind || dir == cfs.RootIno || !wb.exclusive.mayHold(cfs.ModeDir) || wb.exclusive.isCrowded() {
		return false
	}
	if n := wb.inodes.find(dir); n != nil && n.leaseOutstanding() {
		return false
	}
	free, again := wb.policy.noteChange(dir, wb.leases.Now())
	removed, _ := wb.cache.Listed(dir, op.Name, wb.leases.State().LeaseGen, false)
	return free && (wb.local.hasListing(dir) || again && (op.Kind == cfs.OpUnlink && removed != 0 || wb.loadListing(ctx, dir)))
}

// loadListing caches the entries of a directory. It is rate-limited, because concurrent changes may
// defeat it.
func (wb *writeBehind) loadListing(ctx context.Context, dir cfs.Ino) bool {
	if !wb.policy.beginLoad(dir, wb.leases.Now()) {
		return false
	}
	defer wb.policy.loading.Store(false)
	p := &metacache.Page{After: metacache.Pos{Order: metacache.ByName}, More: true}
	for read := 0; p.More; read += dirPage {
		if read >= maxLoaded {
			wb.policy.tooLarge(dir, wb.leases.Now())
			return false
		}
		var err error
		if p, err = wb.readPage(ctx, dir, p.End(), freeAttrs); err != nil {
			return false
		}
	}
	return wb.local.hasListing(dir)
}

// tooLarge records that a directory has more than maxLoaded entries, so that it is not read again soon.
func (a *acquirePolicy) tooLarge(dir cfs.Ino, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	recordTime(&a.loaded, dir, now+int64(largeFor), loadEvery)
}

// beginLoad reports whether a listing may be loaded now, and records that it is.
func (a *acquirePolicy) beginLoad(dir cfs.Ino, now int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, known := a.loaded[dir]; known && now-at < int64(loadEvery) || !a.loading.CompareAndSwap(false, true) {
		return false
	}
	recordTime(&a.loaded, dir, now, loadEvery)
	return true
}
