package commitqueue

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/notify"
)

const (
	// maxQueued is the number of changes and barriers at which their callers wait.
	maxQueued = 4096
	// enoughEntries is the number of changes and barriers, or twice that of commits, that are sent
	// before their deadline.
	enoughEntries = 128
	// commitDelay is the deadline of a commit that nothing depends on.
	commitDelay = 5 * time.Millisecond
)

// Config connects a Queue to its client. The queue is locked while a function with a result runs.
type Config struct {
	// Delay returns the deadline of changes and barriers, from when they are queued.
	Delay func() time.Duration
	// EnoughBytes returns the size of closed data that is written before its deadline.
	EnoughBytes func() int64
	// MetadataFull reports whether the leader is short of disk space, and so may refuse any commit.
	MetadataFull func() bool
	// MaxClosedBytes is the size of closed data above which Throttle waits.
	MaxClosedBytes int64

	// Start starts to write back the data of barriers. It must not wait.
	Start func([]*Barrier)
	// Send starts a goroutine that sends a batch, and then calls its Finish method.
	Send func(*Batch)
	// Blocked is called when a full cluster blocks a dependency of a commit.
	Blocked func(*Entry)
	// Overtook is called when a removal has gone ahead of closed data.
	Overtook func()
}

// Entry is a change or a commit. The caller sets the exported fields.
type Entry struct {
	Session *session.Session
	Cred    cfs.Cred // of a change
	NoCred  bool     // a change that needs no Cred
	User    cfs.User // who loses a change, together with the later ones
	Shell   cfs.User // who loses it too, if User has made it in a step of that user's job; or 0
	Ops     []cfs.Op
	Inodes  []cfs.Ino // that it changes
	Renamed cfs.Ino   // an inode that it only renames, or 0
	Victim  cfs.Ino   // the inode whose name an unlink or rmdir removes, or 0 if it is unknown
	Value   any       // for the caller

	kind    kind
	state   state
	num     uint64    // position in Queue.order
	added   time.Time // to Queue.order
	after   uint64    // of a commit: the last change that it depends on
	due     bool      // a commit that is in Queue.commits, or has been sent
	isSync  bool      // see syncGroup
	solo    bool      // it was refused in a batch, and is retried alone
	err     error     // it fails without being sent
	barrier *Barrier
}

type kind uint8

const (
	kindChange kind = iota
	kindCommit
	kindBarrier
	kindGate // the position of a direct command that changes names
)

type state uint8

const (
	waiting state = iota
	inFlight
	finished
)

// lastChange has the numbers of an inode's last changes.
type lastChange struct {
	any     uint64
	own     uint64 // other than to its entries
	content uint64 // other than to its entries or its name
}

// Queue is a client's commit queue. Its methods may be called from any goroutine.
type Queue struct {
	cfg     Config
	wake    chan struct{} // for Run
	changes atomic.Int64  // in order
	moved   notify.Notifier

	mu     sync.Mutex
	closed bool
	held   int // calls of Together in progress

	// order has the changes, barriers and gates, oldest first. The first is not finished.
	order []*Entry
	// Numbers in order: the newest entry, the newest that is not a barrier, the last that is to be
	// sent now, and the last that has left.
	next, newestName, due, done uint64
	deadline                    time.Time // of the entries after due, or zero
	last                        map[cfs.Ino]lastChange
	failing                     int // changes that depend on lost data

	commits        []*Entry // to be sent now
	lazy           []*Entry // to be sent at commitDeadline
	commitDeadline time.Time

	closedData
	flights
	syncs     syncGroup
	direct    map[cfs.Ino]int // direct commands in flight
	directAny int             // those of them that may affect any inode
}

// New returns an empty queue. It sends nothing until Run is called.
func New(cfg Config) *Queue {
	q := &Queue{cfg: cfg, wake: make(chan struct{}, 1), last: map[cfs.Ino]lastChange{}, direct: map[cfs.Ino]int{}}
	q.busy = map[cfs.Ino]*Batch{}
	return q
}

// Push queues a change if it may return before its commit, and if apply returns true. It calls
// apply, with the queue locked, before the change can be sent.
func (q *Queue) Push(e *Entry, apply func() bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	// A removal waits for full devices for a limited time only.
	risky := q.risks[NeedsOthers] > 0 || (q.risks[MayBlock] > 0 || q.lagsBy(maxLag) && q.order[0].barrier != nil) && !e.removes()
	if risky || q.closed || q.failing > 0 || len(q.order) >= 2*maxQueued || q.directAny > 0 || e.anyInode(q.isDirect) || !apply() {
		return false
	}
	q.appendLocked(e, kindChange)
	q.changes.Add(1)
	q.indexLocked(e)
	return true
}

func (q *Queue) isDirect(i cfs.Ino) bool { return q.direct[i] > 0 }

func (q *Queue) appendLocked(e *Entry, k kind) {
	q.next++
	e.kind, e.num, e.added = k, q.next, time.Now()
	if q.order = append(q.order, e); k != kindBarrier {
		q.newestName = e.num
	}
	switch {
	case q.next-q.due >= enoughEntries || q.unstartedBytes >= q.cfg.EnoughBytes():
		q.makeDueLocked(q.next)
	case q.deadline.IsZero():
		q.deadline = e.added.Add(q.cfg.Delay())
		ctxsync.Signal(q.wake)
	}
}

func (q *Queue) indexLocked(e *Entry) {
	e.forEachInode(func(i cfs.Ino) {
		l, op := q.last[i], &e.Ops[0]
		if l.any = e.num; i != op.Dir && i != op.NewDir {
			if l.own = e.num; i != e.Renamed {
				l.content = e.num
			}
		}
		q.last[i] = l
	})
}

// makeDueLocked ends the delay of the entries in order up to num.
func (q *Queue) makeDueLocked(num uint64) {
	if num <= q.due {
		return
	}
	if q.due = num; num == q.next {
		q.deadline = time.Time{}
	}
	ctxsync.Signal(q.wake)
}

// Commit queues a commit of the inode e.Inodes[0]. The inode's barriers are given oldest first,
// and the commit completes the first covered ones.
//
// Commit returns false if the queue is closed, or if the commit also returns the lease and must
// be split, because a change to the inode depends on the data.
func (q *Queue) Commit(e *Entry, barriers []*Barrier, covered int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	last := q.last[e.Inodes[0]].any
	if e.kind, e.after = kindCommit, last; len(barriers) > 0 {
		e.after = barriers[0].after
	}
	if q.closed || e.returnsLease() && e.after < last {
		return false
	}
	for _, b := range barriers[:covered] {
		b.cover = e
	}
	switch {
	case len(barriers) > 0 && barriers[0].started:
		q.commitNowLocked(e)
	case len(q.lazy) == 0:
		q.lazy, q.commitDeadline = append(q.lazy, e), time.Now().Add(commitDelay)
		ctxsync.Signal(q.wake)
	default:
		if q.lazy = append(q.lazy, e); len(q.lazy) >= enoughEntries/2 {
			q.commitLazyLocked()
		}
	}
	return true
}

// Expedite records that a caller waits for a commit.
func (q *Queue) Expedite(e *Entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if e.state == waiting {
		e.isSync = e.after <= q.done && !e.returnsLease()
		q.countWaiterLocked(e.after)
		q.commitNowLocked(e)
	}
}

func (q *Queue) commitNowLocked(e *Entry) {
	if !e.due {
		e.due, q.commits = true, append(q.commits, e)
		q.makeDueLocked(e.after)
		ctxsync.Signal(q.wake)
	}
}

func (q *Queue) commitLazyLocked() {
	for _, e := range q.lazy {
		q.commitNowLocked(e)
	}
	q.lazy, q.commitDeadline = nil, time.Time{}
}

// Together calls fn, and sends nothing meanwhile, so that its commits share a command.
func (q *Queue) Together(fn func()) {
	q.mu.Lock()
	q.held++
	q.mu.Unlock()
	fn()
	q.mu.Lock()
	q.held--
	q.mu.Unlock()
	ctxsync.Signal(q.wake)
}

// HasChanges reports whether any change is queued or in flight.
func (q *Queue) HasChanges() bool { return q.changes.Load() > 0 }

// Affects reports whether a change to an inode is queued or in flight.
func (q *Queue) Affects(i cfs.Ino) bool {
	if !q.HasChanges() {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.last[i].any != 0
}

// ClaimIDs returns the distinct cfs.Op.ClaimIDs of the uncommitted changes, oldest first, and at
// most cfs.MaxClaimIDs.
func (q *Queue) ClaimIDs() (ids []uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	seen := map[uint64]bool{}
	for _, e := range q.order {
		if !e.isLiveChange() {
			continue
		}
		for _, id := range e.Ops[0].ClaimIDs() {
			if !seen[id] && len(ids) < cfs.MaxClaimIDs {
				seen[id], ids = true, append(ids, id)
			}
		}
	}
	return ids
}

// anyInode reports whether match returns true for one of the entry's inodes.
func (e *Entry) anyInode(match func(cfs.Ino) bool) bool {
	for _, i := range e.Inodes {
		if match(i) {
			return true
		}
	}
	return e.Renamed != 0 && match(e.Renamed)
}

func (e *Entry) forEachInode(fn func(cfs.Ino)) {
	e.anyInode(func(i cfs.Ino) bool {
		fn(i)
		return false
	})
}

func (e *Entry) returnsLease() bool { return e.Ops[len(e.Ops)-1].Kind == cfs.OpSurrender }

// removes reports whether the entry removes a name, and adds none.
func (e *Entry) removes() bool {
	for i := range e.Ops {
		if k := e.Ops[i].Kind; k != cfs.OpUnlink && k != cfs.OpRmdir && k != cfs.OpRelease && k != cfs.OpAcquire {
			return false
		}
	}
	return len(e.Ops) > 0
}

// trimLocked removes the finished entries at the start of the order, and opens the gates there.
func (q *Queue) trimLocked() {
	n := 0
	for ; n < len(q.order) && (q.order[n].state == finished || q.order[n].kind == kindGate); n++ {
		e := q.order[n]
		if e.state = finished; e.kind == kindChange {
			q.changes.Add(-1)
			e.forEachInode(func(i cfs.Ino) {
				if q.last[i].any == e.num {
					delete(q.last, i)
				}
			})
		}
	}
	clear(q.order[:n])
	if q.order = q.order[n:]; len(q.order) > 0 {
		q.done = q.order[0].num - 1
	} else {
		q.order, q.done, q.due, q.deadline = nil, q.next, q.next, time.Time{}
	}
	q.moved.Notify()
}
