package admission

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// The windows, in rows. Together they take about a tenth of a second to apply, which is the most
	// that an admitted command waits. They must last longer than a commit, or the apply thread idles.
	normalWindow     = 48 << 10
	urgentWindow     = 24 << 10
	backgroundWindow = 4 << 10

	// maxFlowTickets bounds the waiting commands of a flow, so that its connection has request slots
	// left for heartbeats.
	maxFlowTickets = 64
	// Above maxWaitingBytes in all, a flow may have only one waiting command.
	maxWaitingBytes = 256 << 20
	// A flow is forgotten after flowMemory without commands, or earlier if there are many.
	flowMemory   = 10 * time.Second
	maxIdleFlows = 128 << 10
	// excessMemory is how long a flow may be idle before flow.excess no longer applies.
	excessMemory = 500 * time.Millisecond

	// Background commands get one of backgroundParts of the time while others are active, that is,
	// have been in the queue within activeFor.
	backgroundParts = 5
	activeFor       = 100 * time.Millisecond
	// maxBackgroundPause keeps one stall of the machine from stopping background work for long.
	maxBackgroundPause = time.Second
	// maxBackgroundBacklog is the cost of the waiting background commands above which they do not
	// pause. A client cannot run far ahead of its oldest command, so they would block it in the end.
	maxBackgroundBacklog = 1 << 20
)

// Queue admits commands. It is safe for concurrent use.
type Queue struct {
	mu    sync.Mutex // a leaf
	lanes [classes]lane
	flows map[Flow]*flow

	waiting, waitingBytes int

	sweptAt    time.Time
	sweptFlows int // left by the last sweep

	activeAt    time.Time   // when a command outside the background lane last ended
	pausedUntil time.Time   // for the background lane
	timer       *time.Timer // ends that pause
}

type flow struct {
	shares  [classes]share
	tickets int // in any state
	waiting int
	usedAt  time.Time
	// excess is by how many rows its last command exceeded the estimate. The size of a file that is
	// removed or overwritten cannot be seen in the command, but the next of its kind is often alike.
	excess      int
	excessKind  cfs.OpKind
	urgentUntil time.Time // see Expedite
}

// NewQueue returns an empty queue.
func NewQueue() *Queue {
	q := &Queue{flows: map[Flow]*flow{}}
	q.lanes[Normal].window, q.lanes[Urgent].window, q.lanes[Background].window = normalWindow, urgentWindow, backgroundWindow
	return q
}

// Admit waits for a command's turn. It fails with cfs.Overloaded if too many commands of the flow
// are waiting. If it succeeds, the caller must call Ticket.Close.
func (q *Queue) Admit(ctx context.Context, req Request) (*Ticket, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f := q.flowLocked(req.Flow)
	if f.waiting >= maxFlowTickets || f.waiting > 0 && q.waitingBytes > maxWaitingBytes {
		return nil, cfs.Errorf("command", cfs.Overloaded, "%d commands of session %d are already queued", f.waiting, req.Flow.Session)
	}
	t := &Ticket{q: q, flow: f, req: req, rows: req.Rows}
	if req.Kind == f.excessKind {
		t.rows += f.excess
	}
	f.tickets++
	if err := t.awaitLocked(ctx); err != nil {
		f.tickets--
		return nil, err
	}
	return t, nil
}

// Expedite makes the commands of a flow urgent for some time, including those that wait. It is for
// a session that must commit before it can answer a recall.
func (q *Queue) Expedite(id Flow, d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f := q.flowLocked(id)
	f.urgentUntil = time.Now().Add(d)
	for _, class := range [...]Class{Normal, Background} {
		for s := &f.shares[class]; len(s.tickets) > 0; {
			t := s.tickets[0]
			t.dequeueLocked()
			t.class = Urgent
			t.lane().arrive(t.share())
			t.enqueueLocked()
		}
	}
	q.dispatchLocked()
}

// Waiting returns the number of commands that wait for admission.
func (q *Queue) Waiting() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.waiting
}

func (q *Queue) flowLocked(id Flow) *flow {
	now := time.Now()
	f := q.flows[id]
	if f == nil {
		q.sweepLocked(now)
		f = &flow{}
		q.flows[id] = f
	}
	if f.tickets == 0 && now.Sub(f.usedAt) > excessMemory {
		f.excess = 0
	}
	f.usedAt = now
	return f
}

// sweepLocked forgets idle flows, if that is due.
func (q *Queue) sweepLocked(now time.Time) {
	crowded := len(q.flows) > q.sweptFlows+maxIdleFlows
	if crowded || now.Sub(q.sweptAt) > flowMemory {
		maps.DeleteFunc(q.flows, func(_ Flow, f *flow) bool { return f.tickets == 0 && (crowded || now.Sub(f.usedAt) > flowMemory) })
		q.sweptAt, q.sweptFlows = now, len(q.flows)
	}
}

// dispatchLocked admits waiting commands as far as possible.
func (q *Queue) dispatchLocked() {
	for class := range classes {
		for l := &q.lanes[class]; l.next() != nil && q.mayAdmitLocked(class); {
			t := l.next()
			t.dequeueLocked()
			t.admitLocked()
			close(t.wake)
		}
	}
}

// mayAdmitLocked reports whether a lane takes a command now. If the lane is pausing, it schedules
// another attempt.
func (q *Queue) mayAdmitLocked(class Class) bool {
	l := &q.lanes[class]
	if !l.hasRoom() {
		return false
	}
	if class != Background || l.waiting > maxBackgroundBacklog {
		return true
	}
	pause := time.Until(q.pausedUntil)
	if pause > 0 && q.timer == nil {
		q.timer = time.AfterFunc(pause, func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.timer = nil
			q.dispatchLocked()
		})
	}
	return pause <= 0
}

// paceLocked records that a command has used the apply thread for some time.
func (q *Queue) paceLocked(class Class, took time.Duration) {
	now := time.Now()
	switch {
	case class != Background:
		q.activeAt = now
	case q.lanes[Normal].admitted+q.lanes[Urgent].admitted > 0 || now.Sub(q.activeAt) < activeFor:
		// If a pause is running, the command has taken its time out of it.
		pause := max(q.pausedUntil.Sub(now)+took, 0) + (backgroundParts-1)*took
		q.pausedUntil = now.Add(min(pause, maxBackgroundPause))
	}
}
