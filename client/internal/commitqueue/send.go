package commitqueue

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/wire"
)

// Limits of a command.
const (
	MaxOps     = 256
	MaxExtents = 256
	MaxInline  = 1 << 20
)

const (
	// maxInFlight bounds the batches in flight.
	maxInFlight = 8
	// rejoinFor bounds the wait for the callers that the last batch has released. They often queue
	// more at once, and half of them would otherwise miss each batch.
	rejoinFor = 5 * time.Millisecond
)

// flights is the Queue's account of its batches.
type flights struct {
	inFlight int
	busy     map[cfs.Ino]*Batch // an inode is in one batch at a time

	sent, awaited uint64    // the last change that was sent, and that a caller waits for
	waiters       int       // for changes after sent
	released      int       // waiters for the last batch of changes
	rejoin        time.Time // until when the next batch waits for as many
}

// Batch is the entries of one command.
type Batch struct {
	Session *session.Session
	Cred    cfs.Cred
	Entries []*Entry
	Changes int   // the other entries are commits
	Err     error // if set, the batch must fail with it instead of being sent

	q            *Queue
	ops, extents int
	inline       int
	hasCred      bool
	full         bool
	overtakes    bool
	began        time.Time
}

// Run sends batches until ctx ends. It then fails the remaining entries.
func (q *Queue) Run(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for ended := ctx.Done(); ; {
		next, idle := q.dispatch()
		if ended == nil && idle {
			return
		}
		if timer.Stop(); !next.IsZero() {
			timer.Reset(time.Until(next))
		}
		select {
		case <-q.wake:
		case <-timer.C:
		case <-ended:
			ended = nil
			q.mu.Lock()
			q.closed = true
			q.moved.Notify()
			q.mu.Unlock()
		}
	}
}

// dispatch sends what is due. It returns the next deadline, and whether no batch is in flight.
func (q *Queue) dispatch() (next time.Time, idle bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	unlocked := func(fn func()) {
		q.mu.Unlock()
		defer q.mu.Lock()
		fn()
	}
	now := time.Now()
	if !q.deadline.IsZero() && !now.Before(q.deadline) {
		q.makeDueLocked(q.next)
	}
	if len(q.lazy) > 0 && !now.Before(q.commitDeadline) {
		q.commitLazyLocked()
	}
	poll := q.pollLocked(now)
	if barriers := q.startLocked(); len(barriers) > 0 {
		unlocked(func() { q.cfg.Start(barriers) })
	}
	for _, e := range q.blockedLocked() {
		unlocked(func() { q.cfg.Blocked(e) })
	}
	for q.held == 0 || q.closed {
		b, overtook := q.takeLocked(now)
		if overtook {
			unlocked(q.cfg.Overtook)
		}
		if len(b.Entries) == 0 {
			break
		}
		unlocked(func() { q.cfg.Send(b) })
	}
	for _, t := range [...]time.Time{q.deadline, q.commitDeadline, q.rejoinLocked(now), q.syncs.heldUntil(now, q.commits), poll} {
		if !t.IsZero() && (next.IsZero() || t.Before(next)) {
			next = t
		}
	}
	return next, q.inFlight == 0
}

// startLocked returns the barriers to start. They all start with the first, to share stripes.
func (q *Queue) startLocked() (barriers []*Barrier) {
	for len(q.unstarted) > 0 && q.unstarted[0].entry.state == finished {
		q.unstarted = q.unstarted[1:]
	}
	if len(q.unstarted) == 0 || q.unstarted[0].entry.num > q.due {
		return nil
	}
	for _, b := range q.unstarted {
		if b.started = true; b.entry.state != finished {
			barriers = append(barriers, b)
		}
	}
	q.unstarted, q.unstartedBytes = nil, 0
	return barriers
}

// blockedLocked returns the commits that a new report of full devices applies to.
func (q *Queue) blockedLocked() []*Entry {
	if q.stallsNotified == q.stalls {
		return nil
	}
	q.stallsNotified = q.stalls
	return slices.DeleteFunc(slices.Clone(q.commits), func(e *Entry) bool { return e.after <= q.done })
}

// takeLocked returns the next batch, which may be empty, and whether a removal overtakes.
func (q *Queue) takeLocked(now time.Time) (b *Batch, overtook bool) {
	b = &Batch{q: q, began: now}
	if q.closed {
		return q.takeAllLocked(b), false
	}
	through := q.done // the entries up to here are finished or in b
	room := q.inFlight < maxInFlight
	if room && q.rejoinLocked(now).IsZero() {
		for _, e := range q.order {
			if e.num > q.due || !q.passLocked(b, e) {
				break
			}
			through = e.num
		}
	}
	if through == q.done && q.mayOvertakeLocked() {
		overtook = q.overtakeLocked(b)
	}
	if len(b.Entries) == 0 && !q.syncs.heldUntil(now, q.commits).IsZero() {
		return b, overtook
	}
	for _, e := range q.commits {
		if !room || e.state == waiting && e.after <= through && !q.addLocked(b, e) && b.full {
			break
		}
	}
	q.beginLocked(b, through)
	return b, overtook
}

// passLocked reports whether the entries after e may be in b, and adds what that takes.
func (q *Queue) passLocked(b *Batch, e *Entry) bool {
	switch {
	case e.state == finished || e.kind == kindGate:
		return true
	case e.kind == kindChange:
		return e.state == waiting && q.addLocked(b, e)
	}
	c := e.barrier.cover
	return c != nil && (c.state == waiting && q.addLocked(b, c) || c.state == inFlight && q.busy[c.Inodes[0]] == b)
}

// takeAllLocked makes b fail all unsent entries of a closed queue.
func (q *Queue) takeAllLocked(b *Batch) *Batch {
	b.Err = cfs.E("commit", cfs.Closed, nil)
	q.commitLazyLocked()
	for _, e := range slices.Concat(q.order, q.commits) {
		if e.state == waiting && (e.kind == kindChange || e.kind == kindCommit) {
			e.state, b.Session, b.Entries = inFlight, e.Session, append(b.Entries, e)
		}
	}
	q.beginLocked(b, q.done)
	return b
}

// addLocked adds an entry to b, unless it does not fit or another batch has one of its inodes.
func (q *Queue) addLocked(b *Batch, e *Entry) bool {
	if e.anyInode(func(i cfs.Ino) bool { return q.busy[i] != nil && q.busy[i] != b }) {
		return false
	}
	ops, extents, inline := b.ops+len(e.Ops), b.extents, b.inline
	for i := range e.Ops {
		extents += len(e.Ops[i].Extents)
		for k := range e.Ops[i].Extents {
			inline += len(e.Ops[i].Extents[k].Inline)
		}
	}
	if len(b.Entries) == 0 {
		b.Session, b.Err = e.Session, e.err
	} else if b.full = b.Entries[0].solo || e.solo || ops > MaxOps || extents > MaxExtents || inline > MaxInline; b.full || !b.suits(e) {
		return false
	}
	if e.kind == kindChange {
		b.Changes++
	}
	if e.needsCred() {
		b.Cred, b.hasCred = e.Cred, true
	}
	e.state, e.due = inFlight, true
	e.forEachInode(func(i cfs.Ino) { q.busy[i] = b })
	b.Entries, b.ops, b.extents, b.inline = append(b.Entries, e), ops, extents, inline
	return true
}

// suits reports whether e may share a command with the batch, which has one session and one user.
func (b *Batch) suits(e *Entry) bool {
	sameUser := !e.needsCred() || !b.hasCred || e.Cred.UID == b.Cred.UID && e.Cred.GID == b.Cred.GID
	return sameUser && e.Session == b.Session && errors.Is(e.err, b.Err)
}

func (e *Entry) needsCred() bool { return e.kind == kindChange && !e.NoCred }

func (q *Queue) beginLocked(b *Batch, through uint64) {
	if len(b.Entries) == 0 {
		return
	}
	q.inFlight++
	q.syncs.sent(b)
	if len(b.Entries) > b.Changes {
		q.commits = slices.DeleteFunc(q.commits, func(e *Entry) bool { return e.state != waiting })
	}
	if b.Changes > 0 {
		if q.sent, q.released = through, 0; q.awaited <= through {
			q.released, q.waiters = q.waiters, 0
		}
	}
}

// countWaiterLocked records that a caller waits for the changes up to num.
func (q *Queue) countWaiterLocked(num uint64) {
	switch {
	case num <= q.done || !q.HasChanges():
	case num <= q.sent:
		q.released++
	default:
		q.awaited = max(q.awaited, num)
		q.waiters++
		ctxsync.Signal(q.wake)
	}
}

// rejoinLocked returns until when the next changes wait for more callers, or the zero time.
func (q *Queue) rejoinLocked(now time.Time) time.Time {
	if q.waiters > 0 && q.waiters < q.released && now.Before(q.rejoin) && len(q.order) < enoughEntries {
		return q.rejoin
	}
	return time.Time{}
}

// Ops returns the operations of the command.
func (b *Batch) Ops() []cfs.Op {
	ops := make([]cfs.Op, 0, b.ops)
	for _, e := range b.Entries {
		ops = append(ops, e.Ops...)
	}
	return ops
}

// Finish ends a batch with the command's reply or error. It calls done, in order, for each entry
// that has succeeded or failed. The others were refused because of one of those, and are retried.
func (b *Batch) Finish(reply *cfs.Reply, err error, done func(e *Entry, results []cfs.Result, err error)) {
	ended, suspect, err := b.blame(reply, err)
	var results []cfs.Result
	for _, e := range ended {
		if err == nil {
			results, reply.Results = reply.Results[:len(e.Ops)], reply.Results[len(e.Ops):]
		}
		done(e, results, err)
	}
	q := b.q
	q.mu.Lock()
	defer q.mu.Unlock()
	q.syncs.finished(time.Now(), b, q.commits)
	if suspect != nil {
		suspect.solo = true
	}
	for i, e := range b.Entries {
		invariants.Check(e.state == inFlight, "entry %d of a batch is in state %d", i, e.state)
		e.forEachInode(func(i cfs.Ino) { delete(q.busy, i) })
		if e.state = finished; i >= len(ended) {
			if e.state = waiting; e.kind == kindCommit {
				q.commits = append(q.commits, e)
			}
		} else if e.err != nil && e.kind == kindChange {
			q.failing--
		}
	}
	if q.inFlight--; b.Changes > 0 {
		now := time.Now()
		q.released += q.waiters // They count towards the next batch too.
		q.rejoin = now.Add(min(now.Sub(b.began)/2, rejoinFor))
	}
	if b.overtakes {
		q.dropFinishedLocked()
	}
	q.trimLocked()
	ctxsync.Signal(q.wake)
}

// blame returns the first entries of the batch, which end with the returned error, and one to retry
// alone. The entries before that one then get a command of their own.
func (b *Batch) blame(reply *cfs.Reply, err error) (ended []*Entry, suspect *Entry, _ error) {
	blamed := len(b.Entries) / 2 // unless the reply names an operation
	if err == nil && reply.Kind != cfs.KindOK {
		err = cfs.E(session.OpName(b.Ops(), int(reply.Failed)), reply.Kind, nil)
		if op := int(reply.Failed); op > 0 || reply.Kind != cfs.TooBig {
			for blamed = 0; op >= len(b.Entries[blamed].Ops); blamed++ {
				op -= len(b.Entries[blamed].Ops)
			}
		}
	}
	switch {
	case errors.Is(err, errWithdrawn):
		return nil, nil, nil
	case err == nil || b.Err != nil || cfs.KindOf(err) == cfs.NoSession || wire.Transient(err):
		return b.Entries, nil, err
	case blamed == 0:
		return b.Entries[:1], nil, err
	}
	return nil, b.Entries[blamed], nil
}
