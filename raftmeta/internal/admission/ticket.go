package admission

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

// Usage is what a command has cost. It is zero if the command was not applied.
type Usage struct {
	Rows int
	Time time.Duration // of the apply thread
}

// Ticket is the admission of one command. All methods do nothing for a nil Ticket.
type Ticket struct {
	q    *Queue
	flow *flow
	req  Request
	rows int // the estimate

	// Guarded by Queue.mu.
	class    Class
	admitted bool
	proposed bool          // between Propose and Applied
	wake     chan struct{} // closed when a waiting ticket is admitted
}

type ticketKey struct{}

// NewContext returns a context that carries a ticket.
func NewContext(ctx context.Context, t *Ticket) context.Context {
	return context.WithValue(ctx, ticketKey{}, t)
}

// FromContext returns the ticket of a context, or nil.
func FromContext(ctx context.Context) *Ticket {
	t, _ := ctx.Value(ticketKey{}).(*Ticket)
	return t
}

// Pause gives up the admission of the context's ticket, if it has one. Ticket.Propose regains it.
func Pause(ctx context.Context) {
	t := FromContext(ctx)
	if t == nil {
		return
	}
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	if t.admitted && !t.proposed {
		t.share().interrupted = true
		t.releaseLocked(0)
	}
}

// Propose returns when the command may enter the log. If it succeeds, Applied must follow. The
// admission lasts until then, even if the sender gives up, so its retries cannot fill the log.
func (t *Ticket) Propose(ctx context.Context) error {
	if t == nil {
		return nil
	}
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	if !t.admitted {
		if err := t.awaitLocked(ctx); err != nil {
			return err
		}
	}
	t.proposed = true
	return nil
}

// Applied ends the admission of a proposed command, which has been applied or has failed.
func (t *Ticket) Applied(u Usage) {
	if t == nil {
		return
	}
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	rows := u.Rows + t.req.Bytes/bytesPerRow
	t.proposed = false
	t.flow.excess, t.flow.excessKind = max(0, rows-t.req.Rows), t.req.Kind
	t.q.paceLocked(t.class, u.Time)
	t.releaseLocked(rows)
}

// Close ends the use of a ticket. A command that was never proposed is charged its estimate, for
// the work of decoding and checking it.
func (t *Ticket) Close() {
	if t == nil {
		return
	}
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	t.flow.tickets--
	t.flow.usedAt = time.Now()
	if t.admitted && !t.proposed {
		t.releaseLocked(t.req.Rows)
	}
}

func (t *Ticket) lane() *lane   { return &t.q.lanes[t.class] }
func (t *Ticket) share() *share { return &t.flow.shares[t.class] }

// awaitLocked waits until the ticket is admitted. It releases the lock meanwhile.
func (t *Ticket) awaitLocked(ctx context.Context) error {
	t.class = t.req.Class
	if time.Now().Before(t.flow.urgentUntil) {
		t.class = Urgent
	}
	t.lane().arrive(t.share())
	if t.lane().next() == nil && t.q.mayAdmitLocked(t.class) {
		t.admitLocked()
		return nil
	}
	defer optrace.From(ctx).Since(optrace.Queue, time.Now())
	t.wake = make(chan struct{})
	t.enqueueLocked()
	t.q.mu.Unlock()
	select {
	case <-t.wake:
	case <-ctx.Done():
	}
	t.q.mu.Lock()
	if t.admitted { // It may have been admitted just after the cancellation.
		return nil
	}
	t.dequeueLocked()
	t.share().interrupted, t.flow.usedAt = true, time.Now()
	return cfs.ContextError(ctx, "wait for admission")
}

func (t *Ticket) enqueueLocked() {
	t.lane().add(t.share(), t)
	t.countWaitingLocked(1)
}

func (t *Ticket) dequeueLocked() {
	t.lane().remove(t.share(), t)
	t.countWaitingLocked(-1)
}

func (t *Ticket) countWaitingLocked(n int) {
	t.flow.waiting += n
	t.q.waiting += n
	t.q.waitingBytes += n * t.req.Bytes
}

func (t *Ticket) admitLocked() {
	t.admitted = true
	t.lane().admit(t.share(), t.rows)
}

func (t *Ticket) releaseLocked(actualRows int) {
	t.admitted = false
	t.lane().release(t.share(), t.rows, actualRows)
	t.q.dispatchLocked()
}
