package contact

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/expiry"
)

// slowLeader serves one operation at a time, in order. The gateway sees no sign of its queue.
type slowLeader struct {
	perOp time.Duration
	mu    sync.Mutex
	free  time.Time
}

// change makes the operations of one step, each after the reply to the last.
func (l *slowLeader) change(ctx context.Context) error {
	for range 5 {
		l.mu.Lock()
		done := time.Now().Add(max(time.Until(l.free), 0) + l.perOp)
		l.free = done
		l.mu.Unlock()
		if err := ctxtime.Sleep(ctx, time.Until(done)); err != nil {
			return err
		}
	}
	return nil
}

func runStep(conn context.Context, step func(context.Context) error) error {
	ctx, cancel := WithDeadline(conn, time.Now())
	defer cancel()
	return Step(ctx, step)
}

func taking(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error { return ctxtime.Sleep(ctx, d) }
}

// wantFreeBurst fails unless many steps that arrive together all start at once.
func wantFreeBurst(t *testing.T, m *Monitor, stepTime time.Duration) {
	t.Helper()
	conn, start := accept(t, m), time.Now()
	var wg sync.WaitGroup
	var failed atomic.Int32
	for range 2000 {
		wg.Go(func() {
			if runStep(conn, taking(stepTime)) != nil {
				failed.Add(1)
			}
		})
	}
	wg.Wait()
	if took := time.Since(start); failed.Load() > 0 || took != stepTime {
		t.Errorf("a burst of steps of %v took %v, and %d failed", stepTime, took, failed.Load())
	}
}

func TestAdmissionIsFreeWithoutOverload(t *testing.T) {
	for name, before := range map[string]func(*testing.T, *fakeCluster, *Monitor){
		"at a cold start": func(*testing.T, *fakeCluster, *Monitor) {},
		"after an election": func(t *testing.T, _ *fakeCluster, m *Monitor) {
			wantFreeBurst(t, m, MaxSilence)
		},
		"after a hang-up": func(t *testing.T, _ *fakeCluster, m *Monitor) {
			conn := accept(t, m)
			time.AfterFunc(time.Second, conn.End)
			_ = runStep(conn, taking(time.Hour))
		},
		"after an outage": func(t *testing.T, c *fakeCluster, m *Monitor) {
			c.noLeader.Store(true)
			_ = runStep(accept(t, m), taking(time.Hour))
			c.noLeader.Store(false)
			time.Sleep(2 * resumeDelay)
		},
		"long after an overload": func(t *testing.T, _ *fakeCluster, m *Monitor) {
			_ = runStep(accept(t, m), taking(time.Hour))
			time.Sleep(overloadMemory)
		},
	} {
		for _, stepTime := range []time.Duration{time.Millisecond, expiry.Timeout - time.Second} {
			t.Run(fmt.Sprint(name, "/", stepTime), func(t *testing.T) {
				withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
					before(t, c, m)
					wantFreeBurst(t, m, stepTime)
					wantFreeBurst(t, m, stepTime)
				})
			})
		}
	}
}

// One stuck step starts the limit, which a healthy cluster must then raise without a refusal.
func TestLimitRisesOnAHealthyCluster(t *testing.T) {
	withMonitor(t, func(t *testing.T, _ *fakeCluster, m *Monitor) {
		conn := accept(t, m)
		_ = runStep(conn, taking(time.Hour))
		var wg sync.WaitGroup
		for range 2000 {
			wg.Go(func() {
				if err := runStep(conn, taking(300*time.Millisecond)); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestLongStepDoesNotFreezeTheLimit(t *testing.T) {
	withMonitor(t, func(t *testing.T, _ *fakeCluster, m *Monitor) {
		conn := accept(t, m)
		var wg sync.WaitGroup
		wg.Go(func() { _ = Step(conn, taking(time.Hour)) })
		_ = runStep(conn, taking(time.Hour))
		start := time.Now()
		for range 200 {
			wg.Go(func() {
				for time.Since(start) < time.Minute {
					if err := runStep(conn, taking(time.Second)); err != nil && time.Since(start) > 30*time.Second {
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
	})
}

// The steps of a burst fail one by one, and their clients retry at once.
func TestFailingBurstIsNotReplaced(t *testing.T) {
	withMonitor(t, func(t *testing.T, _ *fakeCluster, m *Monitor) {
		conn := accept(t, m)
		var admitted atomic.Int32
		var wg sync.WaitGroup
		for range 400 {
			wg.Go(func() {
				_ = runStep(conn, taking(time.Hour))
				if !errors.Is(runStep(conn, taking(time.Hour)), ErrOverloaded) {
					admitted.Add(1)
				}
			})
			time.Sleep(time.Millisecond)
		}
		wg.Wait()
		if admitted.Load() != minLimit {
			t.Errorf("%d retries were admitted, want %d", admitted.Load(), minLimit)
		}
	})
}

func TestOverloadStillFinishesSteps(t *testing.T) {
	// The first steps all miss their deadline, and their last operations stay in the leader's queue.
	const onset, measured = 45 * time.Second, 5 * time.Minute
	for name, c := range map[string]struct {
		perOp     time.Duration
		clients   int
		cacheHits int           // steps that cost nothing, for each that does
		patience  time.Duration // after which a client hangs up
	}{
		"40 operations a second":      {25 * time.Millisecond, 400, 0, time.Hour},
		"5 operations a second":       {200 * time.Millisecond, 50, 0, time.Hour},
		"250 operations a second":     {4 * time.Millisecond, 2000, 0, time.Hour},
		"most steps hit a cache":      {25 * time.Millisecond, 400, 10, time.Hour},
		"clients hang up before 15 s": {25 * time.Millisecond, 400, 0, 12 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withMonitor(t, func(t *testing.T, _ *fakeCluster, m *Monitor) {
				leader, conn, start := &slowLeader{perOp: c.perOp}, accept(t, m), time.Now()
				var finished, wasted atomic.Int64
				var wg sync.WaitGroup
				for range c.clients {
					wg.Go(func() {
						for time.Since(start) < onset+measured {
							for range c.cacheHits {
								_ = runStep(conn, func(context.Context) error { return nil })
							}
							ctx, hangUp := context.WithTimeout(conn, c.patience)
							began, err := time.Now(), runStep(ctx, leader.change)
							hangUp()
							switch {
							case time.Since(start) < onset:
							case err == nil:
								finished.Add(1)
							case !errors.Is(err, ErrOverloaded) || time.Since(began) > maxWait:
								wasted.Add(1)
							}
							time.Sleep(time.Second)
						}
					})
				}
				wg.Wait()
				if possible := int64(measured / (5 * c.perOp)); finished.Load() < possible*9/10 || wasted.Load() > 0 {
					t.Errorf("%d of %d possible steps finished, and %d were not refused in time", finished.Load(), possible, wasted.Load())
				}
			})
		})
	}
}

func TestWaitingSteps(t *testing.T) {
	withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
		c.throttled.Store(true)
		conn, impatient := accept(t, m), accept(t, m)
		older := conn.For(Change)
		var wg sync.WaitGroup
		want := func(name string, conn context.Context, stepTime time.Duration, wantErr error) {
			wg.Go(func() {
				if err := runStep(conn, taking(stepTime)); !errors.Is(err, wantErr) {
					t.Errorf("%s: got %v, want %v", name, err, wantErr)
				}
			})
			time.Sleep(time.Millisecond)
		}
		for range minLimit - 1 {
			want("a long step", conn, 2*maxWait, nil)
		}
		want("the step whose slot becomes free", conn, 2*time.Second, nil)
		want("the step that has waited longest", conn, 0, ErrOverloaded)
		want("a step whose client hangs up", impatient, 0, context.Canceled)
		want("a step of an older request", older, maxWait, nil)
		impatient.End()
		wg.Wait()
		if a := &conn.period.admission; a.running != 0 {
			t.Errorf("%d slots have leaked", a.running)
		}
	})
}

// The process is paused while a step waits, and the step is admitted before the monitor runs.
func TestStepAdmittedAfterPauseDoesNotRun(t *testing.T) {
	withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
		c.throttled.Store(true)
		conn := accept(t, m)
		a := &conn.period.admission
		var last slot
		for range minLimit {
			last, _ = a.acquire(conn, time.Now())
		}
		time.AfterFunc(pollInterval/2, func() {
			m.heard.Store(new(time.Now().Add(-time.Minute)))
			a.release(last, false)
		})
		if err := runStep(conn, func(context.Context) error { return nil }); !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

// Neither a transfer nor a nested step holds the slot of the step before it.
func TestStepEndsEarly(t *testing.T) {
	for name, rest := range map[string]func(context.Context) error{
		"transfer": func(ctx context.Context) error {
			EndStep(ctx)
			return ctxtime.Sleep(ctx, time.Hour)
		},
		"next step": func(ctx context.Context) error {
			time.Sleep(time.Millisecond)
			return Step(ctx, taking(time.Millisecond))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
				c.throttled.Store(true)
				conn := accept(t, m)
				var wg sync.WaitGroup
				for range 10 * minLimit {
					wg.Go(func() {
						if err := Step(conn, rest); err != nil {
							t.Error(err)
						}
					})
				}
				wg.Wait()
			})
		})
	}
}
