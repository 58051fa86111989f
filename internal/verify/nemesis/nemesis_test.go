package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

// system counts its active faults.
type system struct {
	active, peak       int
	injectErr, healErr error
}

func (s *system) inject(_ context.Context, rng *rand.Rand) (Injection, error) {
	s.active++
	s.peak = max(s.peak, s.active)
	return Injection{Target: fmt.Sprint(rng.IntN(100)), Heal: func(ctx context.Context) error {
		if ctx.Err() == nil {
			s.active--
		}
		return s.healErr
	}}, s.injectErr
}

func (s *system) schedule(seed uint64, maxActive int) Schedule {
	return Schedule{
		Seed: seed, MaxActive: maxActive, Duration: 5 * time.Minute,
		Gap: Range{time.Second, 2 * time.Second}, Length: Range{10 * time.Second, 20 * time.Second},
		Faults: []Fault{{Name: "a", Inject: s.inject}, {Name: "b", Inject: s.inject}},
	}
}

func mustRun(t *testing.T, s Schedule) (events []Event) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		var err error
		if events, err = s.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
	return events
}

func TestSeedDeterminesEvents(t *testing.T) {
	run := func(seed uint64) []Event { return mustRun(t, new(system).schedule(seed, 3)) }
	if first := run(1); !slices.Equal(first, run(1)) || slices.Equal(first, run(2)) {
		t.Error("the seed does not determine the events")
	}
}

func TestTiming(t *testing.T) {
	for maxActive := range 4 {
		var sys system
		s := sys.schedule(1, maxActive)
		s.Faults[1].Length = Range{Min: 7 * time.Second}
		var last Event
		for i, e := range mustRun(t, s) {
			length, gap := e.End-e.Start, e.Start-last.End
			switch {
			case e.Name == "a" && (length < s.Length.Min || length > s.Length.Max),
				e.Name == "b" && length != 7*time.Second,
				maxActive <= 1 && (gap < s.Gap.Min || gap > s.Gap.Max),
				i%2 == 1 && e.Name == last.Name,
				e.Start >= s.Duration:
				t.Errorf("MaxActive %d: %#v follows %#v", maxActive, e, last)
			}
			last = e
		}
		if sys.active != 0 || sys.peak != max(maxActive, 1) {
			t.Errorf("MaxActive %d: the run left %+v", maxActive, sys)
		}
	}
}

func TestDeclinedAndInstantFaults(t *testing.T) {
	returning := func(name string, err error) Fault {
		return Fault{Name: name, Inject: func(context.Context, *rand.Rand) (Injection, error) { return Injection{}, err }}
	}
	faults := []Fault{returning("declined", ErrNotApplicable), returning("instant", nil)}
	for n := range 2 {
		if events := mustRun(t, Schedule{Faults: faults[:n], Duration: time.Minute}); len(events) != 0 {
			t.Errorf("got %v, want no events", events)
		}
	}
	events := mustRun(t, Schedule{Faults: faults, Length: Range{Min: time.Hour}, Until: func(e []Event) bool { return len(e) == 2 }})
	if fmt.Sprint(events) != "[instant instant]" || events[1].End > time.Second {
		t.Errorf("got %#v, want two faults without length", events)
	}
}

func TestEveryExitHeals(t *testing.T) {
	failure := errors.New("failure")
	for exit, want := range map[string]error{"cancel": context.Canceled, "before": failure, "inject": failure, "heal": failure, "goexit": nil} {
		testkit.Bubble(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var sys system
			s := sys.schedule(1, 3)
			s.Before = func(context.Context) error {
				switch {
				case sys.active < 2:
				case exit == "cancel":
					cancel()
				case exit == "before":
					return failure
				case exit == "inject":
					sys.injectErr = failure
				case exit == "heal":
					sys.healErr = failure
				case exit == "goexit":
					runtime.Goexit()
				}
				return nil
			}
			var err error
			start, done := time.Now(), make(chan struct{})
			go func() {
				defer close(done)
				_, err = s.Run(ctx)
			}()
			<-done
			if !errors.Is(err, want) || sys.active != 0 || sys.peak < 2 || time.Since(start) > time.Minute {
				t.Errorf("%s: Run returned %v after %v and left %+v", exit, err, time.Since(start), sys)
			}
		})
	}
}
