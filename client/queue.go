package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/optrace"
)

const (
	// maxQueued bounds the uncommitted operations. Further ones wait.
	maxQueued = 4096
	// maxBatchOps bounds those of one command.
	maxBatchOps = 128
	// gatherFor is how long a batch that no caller waits for may grow.
	gatherFor = 50 * time.Millisecond
	// rejoinFor bounds the wait for the callers that the last batch has released. They often queue
	// more at once, and half of them would otherwise miss each batch.
	rejoinFor = 5 * time.Millisecond
)

// namespaceQueue orders the operations that have been applied in memory, and batches them into
// commands, one at a time. A batch goes out when it is full, when a caller waits for it, or after a
// delay.
//
// Other requests see the queue as if it were already committed. A command or query waits for the
// queued operations on its inodes, and nothing is queued for an inode while such a direct command
// is in flight.
type namespaceQueue struct {
	ctx       context.Context
	spawn     func(func())         // starts a goroutine
	delay     func() time.Duration // for a batch that no caller waits for
	commit    func([]*queuedOp)    // sends a batch, and then calls pop or retry
	fetchInos func() inoRange      // returns an empty range if it fails
	length    atomic.Int64         // len(ops)
	hurry     chan struct{}        // ends the delay

	mu  sync.Mutex
	ops []*queuedOp // oldest first, including the batch in flight
	// Operations are numbered from 1. These are the last that was queued, sent, completed and
	// awaited.
	next, sent, done, urgent uint64

	waiters   int           // for operations that have not been sent
	released  int           // waiters for the last batch, which are likely to queue more
	rejoin    time.Time     // until when the next batch waits for them
	began     time.Time     // when the last batch was sent
	limit     int           // size of the next batch after a refusal, or 0
	sending   bool          // run is active
	changed   chan struct{} // closed and replaced when done or inos change
	last      map[cfs.Ino]lastQueued
	direct    map[cfs.Ino]int // direct commands in flight
	directAny int             // those of them that may affect any inode
	inos      []inoRange
	refilling bool
}

func newNamespaceQueue(ctx context.Context) *namespaceQueue {
	return &namespaceQueue{ctx: ctx, last: map[cfs.Ino]lastQueued{}, direct: map[cfs.Ino]int{}, changed: make(chan struct{}), hurry: make(chan struct{}, 1)}
}

// queuedOp is an operation that has been applied in memory.
type queuedOp struct {
	num     uint64
	sess    *session.Session
	cred    cfs.Cred
	op      cfs.Op
	effects []effect

	// For a piggybacked commit: its further operations, and its waiter.
	more []cfs.Op
	done chan<- commitResult // buffered
	res  []cfs.Result        // once it is committed
}

// effect is the change that a queued operation makes to one inode.
type effect struct {
	ino        cfs.Ino
	n          *inode // nil if it is not in the table
	links      int
	isDir      bool // it is the directory that is changed
	renameOnly bool // its extents may be queried meanwhile
}

// lastQueued has the number of the last queued operation on an inode, and of the last that does
// more than rename it.
type lastQueued struct{ any, content uint64 }

// push queues p, unless a direct command affects its inodes or apply returns false. It calls apply
// before p can be sent.
func (q *namespaceQueue) push(p *queuedOp, apply func() bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.mayQueueLocked(p.effects) || !apply() {
		return false
	}
	q.next++
	p.num = q.next
	q.ops = append(q.ops, p)
	q.length.Add(1)
	for i := range p.effects {
		l := q.last[p.effects[i].ino]
		if l.any = p.num; !p.effects[i].renameOnly {
			l.content = p.num
		}
		q.last[p.effects[i].ino] = l
	}
	switch {
	case !q.sending:
		q.sending = true
		q.spawn(q.run)
	case len(q.ops) == maxBatchOps:
		ctxsync.Signal(q.hurry)
	}
	return true
}

// awaitRoom waits until the queue is not full.
func (q *namespaceQueue) awaitRoom(ctx context.Context) error {
	return q.awaitCondition(ctx, func() bool { return len(q.ops) < maxQueued })
}

// bypass prepares for a direct command on some inodes, or on all. It waits for their queued
// operations, and blocks new ones until leave is called.
func (q *namespaceQueue) bypass(ctx context.Context, inos []cfs.Ino, all bool) (leave func(), err error) {
	by := func(d int) {
		for _, i := range inos {
			if q.direct[i] += d; q.direct[i] == 0 {
				delete(q.direct, i)
			}
		}
		if all {
			q.directAny += d
		}
	}
	q.mu.Lock()
	by(1)
	upTo := q.newestLocked(inos, all)
	q.mu.Unlock()
	leave = func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		by(-1)
	}
	if err := q.awaitNumber(ctx, upTo); err != nil {
		leave()
		return nil, err
	}
	return leave, nil
}

// await waits for the queued operations on some inodes, or on all.
func (q *namespaceQueue) await(ctx context.Context, all bool, inos ...cfs.Ino) error {
	if q.length.Load() == 0 {
		return nil
	}
	q.mu.Lock()
	num := q.newestLocked(inos, all)
	q.mu.Unlock()
	return q.awaitNumber(ctx, num)
}

// awaitQuery waits for the operations that could change a query's answer.
func (q *namespaceQueue) awaitQuery(ctx context.Context, query *cfs.Query) error {
	if q.length.Load() == 0 {
		return nil
	}
	q.mu.Lock()
	var num uint64
	switch query.Kind {
	case cfs.QueryExtents:
		num = q.last[query.Ino].content
	case cfs.QueryLookup:
		num = q.newestForLookupLocked(query.Dir, query.Name)
	default:
		num = q.newestLocked([]cfs.Ino{query.Ino, query.Dir}, query.Kind == cfs.QueryStatfs)
	}
	q.mu.Unlock()
	return q.awaitNumber(ctx, num)
}

func (q *namespaceQueue) awaitNumber(ctx context.Context, num uint64) error {
	q.expedite(num)
	return q.awaitCondition(ctx, func() bool { return q.done >= num })
}

// awaitCondition waits until ready, which runs under the lock, returns true.
func (q *namespaceQueue) awaitCondition(ctx context.Context, ready func() bool) error {
	defer optrace.From(ctx).Since(optrace.Names, time.Now())
	for {
		q.mu.Lock()
		ok, changed := ready(), q.changed
		q.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctxsync.Error(ctx, "wait for queued directory changes")
		case <-q.ctx.Done():
			return cfs.E("wait for queued directory changes", cfs.Closed, nil)
		}
	}
}

// run commits batches until the queue is empty.
func (q *namespaceQueue) run() {
	for {
		q.gather()
		batch := q.take()
		if len(batch) == 0 {
			return
		}
		q.commit(batch)
	}
}

// gather gives the next command time to grow.
func (q *namespaceQueue) gather() {
	until := time.Now().Add(q.delay())
	for {
		wait := q.growFor(until)
		if wait <= 0 {
			return
		}
		timer := time.NewTimer(wait)
		select {
		case <-q.hurry:
		case <-timer.C:
		case <-q.ctx.Done():
			return
		}
		timer.Stop()
	}
}

// mayQueueLocked reports whether no direct command affects the inodes.
func (q *namespaceQueue) mayQueueLocked(on []effect) bool {
	for i := range on {
		if q.direct[on[i].ino] > 0 {
			return false
		}
	}
	return q.directAny == 0
}

// newestLocked returns the number of the last operation on some inodes or on all, or 0.
func (q *namespaceQueue) newestLocked(inos []cfs.Ino, all bool) (num uint64) {
	if all {
		return q.next
	}
	for _, i := range inos {
		num = max(num, q.last[i].any)
	}
	return num
}

// newestForLookupLocked is like newestLocked for a directory, but skips the creates and unlinks of
// other names.
func (q *namespaceQueue) newestForLookupLocked(dir cfs.Ino, name string) uint64 {
	if last := q.last[dir].any; last == 0 || !cfs.ValidName(name) {
		return last
	}
	for _, p := range slices.Backward(q.ops) {
		otherName := (p.op.Kind == cfs.OpCreate || p.op.Kind == cfs.OpUnlink) && p.op.Dir == dir && p.op.Name != name
		if !otherName && slices.ContainsFunc(p.effects, func(e effect) bool { return e.ino == dir }) {
			return p.num
		}
	}
	return 0
}

// affects reports whether an inode has queued operations.
func (q *namespaceQueue) affects(i cfs.Ino) bool {
	if q.length.Load() == 0 {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.last[i].any != 0
}

// inheritCred gives p the credentials of the last queued operation on its inode, so that they can
// share a batch. It returns false if there is none.
func (q *namespaceQueue) inheritCred(p *queuedOp) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	num := q.last[p.effects[0].ino].any
	if num == 0 {
		return false
	}
	p.cred = q.ops[len(q.ops)-1-int(q.next-num)].cred // numbers are in sequence
	return true
}

// expedite records that a caller waits for the operations up to num.
func (q *namespaceQueue) expedite(num uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if num <= q.done {
		return
	}
	q.urgent = max(q.urgent, num) // even if it is in flight, because it may be retried
	if num <= q.sent {
		q.released++
		return
	}
	q.waiters++
	ctxsync.Signal(q.hurry)
}

// growFor returns how long the next command may wait for more operations. If no caller waits for
// it, that is up to until.
func (q *namespaceQueue) growFor(until time.Time) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.ops) == 0 || len(q.ops) >= maxBatchOps || q.limit != 0:
		return 0
	case q.urgent <= q.done:
		return time.Until(until)
	case q.waiters >= q.released:
		return 0
	}
	return time.Until(q.rejoin)
}

// take returns the next batch, whose operations have one session and one user.
func (q *namespaceQueue) take() []*queuedOp {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, limit := 0, maxBatchOps
	if q.limit > 0 {
		limit = q.limit
	}
	q.limit = 0
	ops, extents, inline := 0, 0, uint64(0)
	for n < len(q.ops) && n < limit {
		p, first := q.ops[n], q.ops[0]
		ops, extents, inline = ops+1+len(p.more), extents+len(p.op.Extents), inline+inlineOf(p.op.Extents)
		if p.sess != first.sess || p.cred.UID != first.cred.UID || p.cred.GID != first.cred.GID ||
			n > 0 && (ops > maxBatchOps || extents > maxBatchExtents || inline > maxBatchInline) {
			break
		}
		n++
	}
	if n == 0 {
		q.sending = false
		return nil
	}
	q.sent, q.began, q.released = q.ops[n-1].num, time.Now(), 0
	if q.urgent <= q.sent { // otherwise some wait for a later batch
		q.released, q.waiters = q.waiters, 0
	}
	return q.ops[:n:n]
}

// pop removes the oldest n operations, which have completed.
func (q *namespaceQueue) pop(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.ops[:n] {
		invariants.Check(p.num == q.done+1 && p.num <= q.sent, "operation %d completed after %d, with %d sent", p.num, q.done, q.sent)
		q.done = p.num
		for i := range p.effects {
			if q.last[p.effects[i].ino].any == p.num {
				delete(q.last, p.effects[i].ino)
			}
		}
	}
	clear(q.ops[:n])
	if q.ops = q.ops[n:]; len(q.ops) == 0 {
		q.ops = nil
	}
	q.length.Add(-int64(n))
	invariants.Check(len(q.ops) > 0 || len(q.last) == 0, "the empty queue affects %d inodes", len(q.last))
	now := time.Now()
	q.released += q.waiters // they count towards the next batch too
	q.rejoin = now.Add(min(now.Sub(q.began)/2, rejoinFor))
	close(q.changed)
	q.changed = make(chan struct{})
}

// retry limits the next batch to n operations.
func (q *namespaceQueue) retry(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limit = n
}
