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
	// A second change within busyFor makes a directory's listing worth loading, unless another client
	// has made one in between.
	busyFor = 10 * time.Second
	// loadEvery is the shortest interval between two loads of a listing.
	loadEvery = 100 * time.Millisecond
	// largeFor is how long a directory is remembered to have more than maxLoaded entries.
	largeFor = time.Minute
	// maxWatched bounds each of the policy's maps.
	maxWatched = 4096
	// maxLoaded bounds the entries that one change loads in order to acquire a directory.
	maxLoaded = 4 * dirPage
)

// acquirePolicy selects the directories whose exclusive lease is worth requesting: those that this
// client changes, whose entries it has cached, and that no other client has needed recently.
type acquirePolicy struct {
	mu        sync.Mutex // no other lock is taken under it
	changed   map[cfs.Ino]int64
	contested map[cfs.Ino]int64
	shared    map[cfs.Ino]int64
	last      map[cfs.Ino]ownChange
	large     map[cfs.Ino]int64
	loaded    map[cfs.Ino]int64 // all times are CLOCK_BOOTTIME
	recalls   map[cfs.Ino]int   // being served
	loading   atomic.Bool
}

// ownChange is this client's last committed change of a directory's entries.
type ownChange struct {
	gen   uint64 // of the directory afterwards
	alone bool   // it directly followed this client's previous change
	raced bool   // it did not, although that one was recent
	at    int64
}

func isRecent(times map[cfs.Ino]int64, dir cfs.Ino, now int64, within time.Duration) bool {
	at, known := times[dir]
	return known && now-at < int64(within)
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

// beginRecall records that another client needs an inode, and that the recall is being served until
// end is called.
func (a *acquirePolicy) beginRecall(i cfs.Ino, now int64) (end func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	recordTime(&a.contested, i, now, contestedFor)
	if a.recalls == nil {
		a.recalls = map[cfs.Ino]int{}
	}
	a.recalls[i]++
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.recalls[i]--; a.recalls[i] == 0 {
			delete(a.recalls, i)
		}
	}
}

// isRecalled reports whether a recall is being served. Its command could return a new lease too.
func (a *acquirePolicy) isRecalled(dir cfs.Ino) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.recalls[dir] > 0
}

// noteForeignChange records that another client changes an inode. That matters if it is a directory that
// this client changes too.
func (a *acquirePolicy) noteForeignChange(dir cfs.Ino, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if isRecent(a.changed, dir, now, contestedFor) {
		recordTime(&a.contested, dir, now, contestedFor)
		recordTime(&a.shared, dir, now, contestedFor)
	}
}

// isShared reports whether this client and others are changing a directory.
func (a *acquirePolicy) isShared(dir cfs.Ino, now int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return isRecent(a.shared, dir, now, contestedFor)
}

// isContested reports whether another client has recently needed a directory.
func (a *acquirePolicy) isContested(dir cfs.Ino, now int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return isRecent(a.contested, dir, now, contestedFor)
}

// noteChange records a change. It reports whether the directory is uncontended, and whether it was
// changed recently.
func (a *acquirePolicy) noteChange(dir cfs.Ino, now int64) (free, again bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	again = recordTime(&a.changed, dir, now, busyFor)
	return !isRecent(a.contested, dir, now, contestedFor), again
}

// noteResult records the result of a change to a directory's entries.
// Other clients' changes between each of three recent ones show that the directory is shared, even
// if this client never gets a lease that they would recall.
func (a *acquirePolicy) noteResult(r *cfs.Result, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	last, known := a.last[r.Dir.Ino]
	if a.last == nil || !known && len(a.last) >= maxWatched {
		a.last = map[cfs.Ino]ownChange{}
	}
	next := ownChange{gen: max(last.gen, r.Dir.Gen), at: now, alone: r.DirWas <= last.gen}
	next.raced = known && !next.alone && r.Dir.Owner == 0 && now-last.at < int64(contestedFor)
	if a.last[r.Dir.Ino] = next; next.raced && last.raced {
		recordTime(&a.contested, r.Dir.Ino, now, contestedFor)
		recordTime(&a.shared, r.Dir.Ino, now, contestedFor)
	}
}

// changesAlone reports whether no other client seems to change a directory. Otherwise its listing
// is useless, and each of a job's ranks would load the files of all.
func (wb *writeBehind) changesAlone(dir cfs.Ino) bool {
	attr, cached := wb.local.attr(dir)
	wb.policy.mu.Lock()
	defer wb.policy.mu.Unlock()
	last, known := wb.policy.last[dir]
	if cached && known {
		return attr.Gen <= last.gen
	}
	// In a time slice, each rank's changes follow its own. After a pause that says nothing about
	// the others, which may be starting the job's next phase too.
	return !known || last.alone && wb.leases.Now()-last.at < int64(contestedFor)
}

// mayRequest reports whether the client could use a directory's exclusive lease, and lacks it.
func (wb *writeBehind) mayRequest(dir cfs.Ino) bool {
	// Every client uses the root.
	if !wb.cfg.WriteBehind || dir == cfs.RootIno || !wb.exclusive.mayHold(cfs.ModeDir) || wb.exclusive.isCrowded() {
		return false
	}
	n := wb.inodes.find(dir)
	return (n == nil || !n.leaseOutstanding()) && !wb.policy.isRecalled(dir)
}

// mayAcquire reports whether to acquire the directory that op changes. That pays if the next changes
// can be made in memory: all entries are cached, or cached entries are being removed one after another.
// If the directory is changed repeatedly and its entries are not cached, mayAcquire reads them. If
// others change it too, the request is for a time slice, and the leader judges whether that pays.
func (wb *writeBehind) mayAcquire(ctx context.Context, op *cfs.Op) (acquire, slice bool) {
	dir := op.Dir
	if op.Kind == cfs.OpRename && op.NewDir != dir || !wb.mayRequest(dir) {
		return false, false
	}
	free, again := wb.policy.noteChange(dir, wb.leases.Now())
	if wb.policy.isShared(dir, wb.leases.Now()) {
		return !wb.cfg.LazyDirTimes && !op.Claim, true // Claims are not buffered in it.
	}
	if op.Kind == cfs.OpRename {
		return false, false
	}
	removed, _ := wb.cache.Listed(dir, op.Name, wb.leases.State().LeaseGen, false)
	return free && (wb.local.hasListing(dir) || again && (op.Kind == cfs.OpUnlink && removed != 0 || wb.changesAlone(dir) && wb.loadListing(ctx, dir))), false
}

// loadListing reads entries of a directory, and reports whether all are cached. Of a large directory, each
// change reads one more page, which costs about as much as the change. Starting over is rate-limited, because
// concurrent changes may defeat the load.
func (wb *writeBehind) loadListing(ctx context.Context, dir cfs.Ino) bool {
	p := &metacache.Page{After: wb.cache.ListedUpTo(dir, wb.leases.State().LeaseGen), More: true}
	large, ok := wb.policy.beginLoad(dir, !p.After.IsStart(), wb.leases.Now())
	if !ok {
		return false
	}
	defer wb.policy.loading.Store(false)
	pages, mode := maxLoaded/dirPage, freeAttrs
	if large {
		pages, mode = 1, noAttrs
	}
	for ; p.More; pages-- {
		if pages == 0 {
			wb.policy.noteLarge(dir, wb.leases.Now())
			return false
		}
		var err error
		if p, err = wb.readPage(ctx, dir, p.End(), mode); err != nil {
			return false
		}
	}
	return wb.local.hasListing(dir)
}

// noteLarge records that a directory has more than maxLoaded entries.
func (a *acquirePolicy) noteLarge(dir cfs.Ino, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	recordTime(&a.large, dir, now, largeFor)
}

// beginLoad reports whether a listing may be loaded or continued now, and records that it is.
func (a *acquirePolicy) beginLoad(dir cfs.Ino, continued bool, now int64) (large, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !continued && isRecent(a.loaded, dir, now, loadEvery) || !a.loading.CompareAndSwap(false, true) {
		return false, false
	}
	recordTime(&a.loaded, dir, now, loadEvery)
	return isRecent(a.large, dir, now, largeFor), true
}
