package contact

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// batchPatience is how long an overloaded gateway keeps a batch waiting before it refuses it. Each
	// batch ahead of it has up to 1,000 steps, so refusals after the wait of one step would use up a
	// client's few attempts. It is half of the usual timeout of clients.
	batchPatience = 30 * time.Second
	batchPause    = 100 * time.Millisecond
)

// runningStep is a step that has been admitted.
type runningStep struct {
	admission *admission
	slot      slot
	ended     atomic.Bool
}

type stepKey struct{}

func (s *runningStep) end(abandoned bool) {
	if !s.ended.Swap(true) {
		s.admission.release(s.slot, abandoned)
	}
}

// Step runs a metadata step of a change, unless its request is abandoned or the gateway is
// overloaded. The step ends when f returns, calls EndStep or starts another step.
func Step(ctx context.Context, f func(context.Context) error) (err error) {
	EndStep(ctx) // Otherwise all running steps could wait for each other.
	if err := Check(ctx); err != nil {
		return err
	}
	c, ok := ctx.Value(connKey{}).(*Conn)
	if !ok || c.monitor == nil {
		return f(ctx)
	}
	s := &runningStep{admission: &c.period.admission}
	if s.slot, err = s.admission.acquire(ctx, arrivalOf(ctx)); err != nil {
		return err
	}
	defer func() {
		abandoned := err != nil && ctx.Err() != nil
		s.end(abandoned && c.state() == inContact) // An outage is not an overload.
	}()
	// The process may have been paused while the step was waiting.
	if err := Check(ctx); err != nil {
		return err
	}
	return f(context.WithValue(ctx, stepKey{}, s))
}

// BatchStep is Step for a request that changes many objects. Each step has its own deadline. Under
// overload it waits again after a refusal, which keeps the request's place ahead of newer ones.
func BatchStep(ctx context.Context, f func(context.Context) error) error {
	giveUp := arrivalOf(ctx).Add(batchPatience)
	for {
		step, cancel := WithDeadline(ctx, time.Now())
		err := Step(step, f)
		cancel()
		if !errors.Is(err, ErrOverloaded) || !time.Now().Before(giveUp) {
			return err
		}
		// A full queue refuses at once.
		if ctxtime.Sleep(ctx, batchPause) != nil {
			return err
		}
	}
}

// arrivalOf returns when the request of ctx arrived, or the current time if it has none.
func arrivalOf(ctx context.Context) time.Time {
	if r, ok := ctx.Value(requestKey{}).(request); ok {
		return r.arrived
	}
	return time.Now()
}

// EndStep ends the step of ctx, if it has one. A change calls it before it transfers data, which
// may take any time.
func EndStep(ctx context.Context) {
	if s, ok := ctx.Value(stepKey{}).(*runningStep); ok {
		s.end(false)
	}
}
