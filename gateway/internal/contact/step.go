package contact

import (
	"context"
	"sync/atomic"
	"time"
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
	arrived := time.Now()
	if r, ok := ctx.Value(requestKey{}).(request); ok {
		arrived = r.arrived
	}
	s := &runningStep{admission: &c.period.admission}
	if s.slot, err = s.admission.acquire(ctx, arrived); err != nil {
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

// EndStep ends the step of ctx, if it has one. A change calls it before it transfers data, which
// may take any time.
func EndStep(ctx context.Context) {
	if s, ok := ctx.Value(stepKey{}).(*runningStep); ok {
		s.end(false)
	}
}
