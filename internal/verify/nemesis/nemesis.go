// Package nemesis injects faults into a system under test, on a schedule that a seed determines.
//
// An adapter describes what can break in its kind of cluster as a list of [Fault] values.
// [Schedule.Run] chooses their order, their lengths and the gaps between them. It starts no
// goroutine and calls the adapter from the caller's, so a run in a testing/synctest bubble repeats
// exactly. For the same reason, a Heal must not wait for the end of another fault.
package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
)

// ErrNotApplicable is returned by an Inject that declines, for example because there is no leader
// to kill. The schedule goes on to the next fault.
var ErrNotApplicable = errors.New("the fault does not apply now")

// declineDelay replaces the gap after a declined fault. It lets time pass if all faults decline.
const declineDelay = 100 * time.Millisecond

// Fault is a kind of fault.
type Fault struct {
	Name   string
	Length Range // overrides Schedule.Length unless it is zero
	// Inject starts the fault. Each call has its own rng, whose use does not affect the schedule.
	// An Inject that fails halfway returns a Heal with its error.
	Inject func(ctx context.Context, rng *rand.Rand) (Injection, error)
}

// Injection is a fault that has started.
type Injection struct {
	Target string // what was broken, such as "node 2"
	// Heal ends the fault. Its context is never cancelled. If Heal is nil, the fault is already over.
	Heal func(ctx context.Context) error
}

// Event records an injected fault. Its times are relative to the start of the run.
type Event struct {
	Name, Target string
	Start, End   time.Duration // when Inject and Heal returned
}

// String returns the name and the target.
func (e Event) String() string { return strings.TrimSpace(e.Name + " " + e.Target) }

// Range is an inclusive range of durations. If Max is less than Min, it contains only Min.
type Range struct{ Min, Max time.Duration }

// Pick returns a uniformly distributed duration of the range.
func (r Range) Pick(rng *rand.Rand) time.Duration {
	return r.Min + time.Duration(rng.Int64N(int64(max(r.Max-r.Min, 0))+1))
}

// Deck deals numbers in random order, each of them once before it repeats any. The zero value is
// ready to use.
type Deck struct{ left []int }

// Deal returns a number below n, which must be the same in every call.
func (d *Deck) Deal(rng *rand.Rand, n int) int {
	if len(d.left) == 0 {
		d.left = rng.Perm(n)
	}
	top := d.left[0]
	d.left = d.left[1:]
	return top
}

// Schedule describes a run.
type Schedule struct {
	Seed   uint64
	Faults []Fault // dealt from a Deck; list a fault twice to double its share
	// Gap is the wait before each fault. It begins once fewer than MaxActive faults are active.
	Gap       Range
	Length    Range
	MaxActive int // the number of faults that may overlap; 0 means 1
	// Duration is the time during which new faults start.
	Duration time.Duration
	// Until, if set, extends the run beyond Duration until it reports true for the events so far.
	Until func([]Event) bool
	// Before, if set, is called before each Inject, for example to wait for a workload's progress.
	Before func(context.Context) error
	Logf   func(format string, args ...any) // optional
}

// Run injects faults, waits until the last one has ended, and returns them in the order of their
// start. It stops early with an error if ctx ends or a callback fails. It always heals every fault
// before it returns, even if a callback panics or calls testing.T.Fatal.
func (s Schedule) Run(ctx context.Context) (events []Event, err error) {
	r := &run{Schedule: s, rng: rand.New(rand.NewPCG(s.Seed, 0)), start: time.Now()}
	if r.Logf == nil {
		r.Logf = func(string, ...any) {}
	}
	defer func() {
		for len(r.active) > 0 {
			err = errors.Join(err, r.healFirst(ctx))
		}
		events = r.events
	}()
	return nil, r.loop(ctx)
}

type run struct {
	Schedule
	rng    *rand.Rand
	deck   Deck
	start  time.Time
	events []Event
	active []activeFault // ordered by due
}

type activeFault struct {
	event int // index in run.events
	due   time.Duration
	heal  func(context.Context) error
}

func (r *run) now() time.Duration { return time.Since(r.start) }

func (r *run) loop(ctx context.Context) error {
	if len(r.Faults) == 0 {
		return r.advance(ctx, r.Duration)
	}
	for declined := false; ; {
		if err := r.drain(ctx, max(r.MaxActive, 1)-1); err != nil {
			return err
		}
		gap := r.Gap.Pick(r.rng)
		if declined {
			gap = declineDelay
		}
		if err := r.advance(ctx, r.now()+gap); err != nil {
			return err
		}
		if r.now() >= r.Duration && (r.Until == nil || r.Until(r.events)) {
			return r.drain(ctx, 0)
		}
		err := r.inject(ctx, r.Faults[r.deck.Deal(r.rng, len(r.Faults))])
		if declined = errors.Is(err, ErrNotApplicable); err != nil && !declined {
			return err
		}
	}
}

func (r *run) inject(ctx context.Context, f Fault) error {
	if r.Before != nil {
		if err := r.Before(ctx); err != nil {
			return err
		}
	}
	if f.Length == (Range{}) {
		f.Length = r.Length
	}
	length := f.Length.Pick(r.rng)
	in, err := f.Inject(ctx, rand.New(rand.NewPCG(r.rng.Uint64(), r.rng.Uint64())))
	now := r.now()
	e := Event{Name: f.Name, Target: in.Target, Start: now, End: now}
	if in.Heal != nil {
		i := 0
		for i < len(r.active) && r.active[i].due <= now+length {
			i++
		}
		r.active = slices.Insert(r.active, i, activeFault{len(r.events), now + length, in.Heal})
		r.events = append(r.events, e)
		r.Logf("%v for %v", e, length.Round(time.Millisecond))
	} else if err == nil {
		r.events = append(r.events, e)
		r.Logf("%v", e)
	}
	if err != nil {
		return fmt.Errorf("inject %v: %w", e, err)
	}
	return nil
}

// drain waits until at most n faults are active.
func (r *run) drain(ctx context.Context, n int) error {
	if len(r.active) <= n {
		return nil
	}
	return r.advance(ctx, r.active[len(r.active)-n-1].due)
}

// advance waits until the time t, and heals the faults that are due by then.
func (r *run) advance(ctx context.Context, t time.Duration) error {
	for len(r.active) > 0 && r.active[0].due <= t {
		if err := r.sleepUntil(ctx, r.active[0].due); err != nil {
			return err
		}
		if err := r.healFirst(ctx); err != nil {
			return err
		}
	}
	return r.sleepUntil(ctx, t)
}

func (r *run) sleepUntil(ctx context.Context, t time.Duration) error {
	ctxtime.Sleep(ctx, t-r.now())
	return ctx.Err()
}

func (r *run) healFirst(ctx context.Context) error {
	f := r.active[0]
	r.active = r.active[1:]
	err := f.heal(context.WithoutCancel(ctx))
	r.events[f.event].End = r.now()
	if err != nil {
		return fmt.Errorf("heal %v: %w", r.events[f.event], err)
	}
	return nil
}
