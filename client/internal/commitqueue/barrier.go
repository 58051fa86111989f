package commitqueue

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

const (
	// OvertakeAfter is how long full devices may block closed data before removals go ahead of it.
	OvertakeAfter = 10 * time.Second
	// maxLag is the age of the oldest entry at which the queue takes no more closed data or names.
	maxLag = time.Second
)

// Risk says what may hold up the data of a barrier.
type Risk uint8

// The risks.
const (
	Safe        Risk = iota
	MayBlock         // the devices or the leader may not accept it now
	NeedsOthers      // its commit may wait for another client's range lease
)

// Barrier stands for the data that a file had when it was closed.
type Barrier struct {
	Value any // for the caller

	entry   Entry
	ino     cfs.Ino
	after   uint64 // the last change to the inode before it
	bytes   int64
	risk    Risk
	started bool
	cover   *Entry    // the latest commit that completes it
	full    time.Time // since when full devices block it, or zero
}

// closedData is the Queue's account of its barriers.
type closedData struct {
	unstarted      []*Barrier
	unstartedBytes int64
	closedBytes    int64
	risks          [NeedsOthers + 1]int // barriers of each kind; a blocked one is also MayBlock
	stalls         uint64               // how often full devices have blocked the first entry
	stallsNotified uint64
	metadataStalls uint64    // how often the queue has lagged while the metadata disks were full
	nextPoll       time.Time // of a queue that lags
}

// Close queues a barrier for the dirty data of a file. The caller must call Release.
func (q *Queue) Close(i cfs.Ino, value any, bytes int64, risk Risk) *Barrier {
	q.mu.Lock()
	defer q.mu.Unlock()
	b := &Barrier{Value: value, ino: i, after: q.last[i].any, bytes: bytes, risk: risk}
	b.entry.barrier = b
	q.risks[risk]++
	q.closedBytes += bytes
	q.unstarted, q.unstartedBytes = append(q.unstarted, b), q.unstartedBytes+bytes
	q.appendLocked(&b.entry, kindBarrier)
	return b
}

// Extend reports whether a barrier of the given risk can also stand for the file's later data,
// because its write-back has not begun.
func (q *Queue) Extend(b *Barrier, risk Risk) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !b.started && b.cover == nil && b.risk == risk
}

// Resize records how many bytes of a barrier are still uncommitted.
func (q *Queue) Resize(b *Barrier, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.resizeLocked(b, bytes)
}

func (q *Queue) resizeLocked(b *Barrier, bytes int64) {
	if bytes < b.bytes {
		if !b.full.IsZero() {
			b.full = time.Time{}
			q.risks[MayBlock]--
		}
		q.moved.Notify()
	}
	if q.closedBytes += bytes - b.bytes; !b.started {
		q.unstartedBytes += bytes - b.bytes
	}
	b.bytes = bytes
}

// IsNeeded reports whether anything depends on a barrier, or its write-back is due.
func (q *Queue) IsNeeded(b *Barrier) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return b.entry.num < q.newestName || b.entry.num <= q.due
}

// Release ends a barrier. If lost is nil, its data is committed or deleted. Otherwise the later
// changes and direct commands of the file's writers fail, as after FailAfter.
func (q *Queue) Release(b *Barrier, lost error, writers []cfs.User) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.resizeLocked(b, 0)
	q.risks[b.risk]--
	b.entry.state = finished
	if lost != nil {
		err := cfs.Errorf("commit", cfs.IO, "the data of a file that was closed earlier was lost: %w", lost)
		q.failAfterLocked(b.entry.num, casualties{users: slices.Clone(writers), file: b.ino}, err)
	}
	if q.trimLocked(); len(q.commits) > 0 || len(q.order) > 0 && q.order[0].num <= q.due {
		ctxsync.Signal(q.wake)
	}
}

// Stall records that a put of a barrier's data has found the devices full. If report is set, the
// callers that wait for it get cfs.NoSpace. Stall returns whether removals may overtake it.
func (q *Queue) Stall(b *Barrier, report bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.full.IsZero() {
		b.full = time.Now()
		q.risks[MayBlock]++
	}
	if report && q.order[0] == &b.entry {
		q.stalls++
	}
	q.moved.Notify()
	ctxsync.Signal(q.wake)
	return b.isOverdue()
}

func (b *Barrier) isOverdue() bool {
	return b != nil && !b.full.IsZero() && time.Since(b.full) >= OvertakeAfter
}

// lagsBy reports whether the oldest entry in the order has waited for d.
func (q *Queue) lagsBy(d time.Duration) bool {
	return len(q.order) > 0 && time.Since(q.order[0].added) >= d
}

// pollLocked wakes the waiters of a queue that lags, and reports a full metadata disk to them. It
// returns the time of the next poll, or the zero time.
func (q *Queue) pollLocked(now time.Time) time.Time {
	switch {
	case len(q.order) == 0 || q.order[0].num > q.due:
		return time.Time{}
	case !q.lagsBy(maxLag):
		return q.order[0].added.Add(maxLag)
	case !now.Before(q.nextPoll):
		q.nextPoll = now.Add(maxLag)
		if q.cfg.MetadataFull() {
			q.metadataStalls++
		}
		q.moved.Notify()
	}
	return q.nextPoll
}

// mayOvertakeLocked reports whether full devices or metadata disks have blocked the queue for long.
func (q *Queue) mayOvertakeLocked() bool {
	return q.lagsBy(OvertakeAfter) && (q.order[0].barrier.isOverdue() || q.cfg.MetadataFull())
}

// Throttle waits while so much is queued that a recall or an fsync would take long. The caller has
// just closed a file.
func (q *Queue) Throttle(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.waitLocked(ctx, onFullDevices, func() bool {
		if q.closedBytes <= q.cfg.MaxClosedBytes && len(q.order) < maxQueued && !q.lagsBy(maxLag) {
			return true
		}
		q.makeDueLocked(q.next)
		return false
	})
}

// overtakeLocked adds the removals behind blocked data to b, and opens their gates. A removal stays
// behind the changes to its own inode or name, and a gate then fails.
func (q *Queue) overtakeLocked(b *Batch) (overtook bool) {
	inodes, names := map[cfs.Ino]bool{}, map[cfs.Link]bool{}
	for _, e := range q.order {
		if e.state == finished || e.kind == kindBarrier || e.state == inFlight && e.removes() {
			continue
		}
		op := &e.Ops[0]
		victim := e.Victim
		stuck := inodes[victim] || op.Name != "" && names[cfs.Link{Dir: op.Dir, Name: op.Name}] || victim == 0 && op.Kind == cfs.OpRmdir
		switch {
		case e.kind == kindChange && (stuck || !e.removes() || e.err != nil):
			e.forEachInode(func(i cfs.Ino) { inodes[i] = true })
			names[cfs.Link{Dir: op.Dir, Name: op.Name}], names[cfs.Link{Dir: op.NewDir, Name: op.NewName}] = true, true
		case e.kind == kindChange:
			if !q.addLocked(b, e) {
				return overtook
			}
			b.overtakes, overtook = true, true
		case e.removes() && (stuck || op.Kind != cfs.OpRmdir || q.busy[victim] == nil):
			// An rmdir follows the removals of its entries that are in flight.
			if e.state = finished; stuck {
				e.err = errBlocked()
			} else {
				overtook = true
			}
			q.moved.Notify()
		}
	}
	return overtook
}

// dropFinishedLocked removes the finished entries behind an unfinished one.
func (q *Queue) dropFinishedLocked() {
	q.order = slices.DeleteFunc(q.order, func(e *Entry) bool { return e.state == finished })
	clear(q.last)
	changes := int64(0)
	for _, e := range q.order {
		if e.kind == kindChange {
			changes++
			q.indexLocked(e)
		}
	}
	for _, e := range slices.Concat(q.commits, q.lazy) {
		e.after = min(e.after, q.last[e.Inodes[0]].any)
	}
	q.changes.Store(changes)
	q.trimLocked()
}

func errBlocked() error {
	return cfs.Errorf("commit", cfs.NoSpace, "the cluster is full, and a file that was closed earlier must be stored first")
}
