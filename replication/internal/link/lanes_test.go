package link

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/replication/internal/relay"
)

// TestBulkDataIsSpreadOverLanes bounds the work of each lane's goroutines.
func TestBulkDataIsSpreadOverLanes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size, callers, calls = 1 << 20, 6, 10
		la, _ := connect(t, sized(make([]byte, size)))
		var running sync.WaitGroup
		for range callers {
			running.Go(func() {
				for range calls {
					if _, err := la.Call(t.Context(), true, fmt.Append(nil, size)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		running.Wait()
		la.mu.Lock()
		defer la.mu.Unlock()
		if len(la.lanes.bulk) != relay.MaxBulkLanes {
			t.Fatalf("%d bulk lanes", len(la.lanes.bulk))
		}
		for i, l := range la.lanes.bulk {
			if got := l.received.Load() / size; got == 0 || got > callers*calls/2 {
				t.Errorf("lane %d received %d of %d responses", i, got, callers*calls)
			}
		}
	})
}

func TestLanesInUseFollowTheRate(t *testing.T) {
	ls := new(lanes)
	for range relay.MaxBulkLanes {
		ls.bulk = append(ls.bulk, &lane{slots: make(chan struct{}, maxCalls)})
	}
	now := time.Now()
	for _, step := range []struct {
		name     string
		elapsed  time.Duration
		received int64
		want     int
	}{
		{"at the start", 0, 0, 1},
		{"a whole response over a slow link", 30 * time.Second, 4 << 20, 1},
		{"a short burst", time.Millisecond, 512 << 10, 1},
		{"2.5 MiB in a second", time.Second, 2 << 20, 3},
		{"a fast link", 100 * time.Millisecond, 64 << 20, relay.MaxBulkLanes},
		{"after a pause", time.Hour, 0, 1},
	} {
		now = now.Add(step.elapsed)
		ls.bulk[0].received.Add(step.received)
		used := map[*lane]bool{}
		for range 2 * relay.MaxBulkLanes {
			used[ls.pickBulk(now)] = true
		}
		if len(used) != step.want {
			t.Errorf("%s: %d lanes in use, want %d", step.name, len(used), step.want)
		}
	}
}

func TestBusyLaneIsAvoided(t *testing.T) {
	busy, idle := &lane{slots: make(chan struct{}, 1)}, &lane{}
	busy.slots <- struct{}{}
	now := time.Now()
	ls := &lanes{bulk: []*lane{busy, idle}, sampledAt: now, lastRate: bytesPerLane}
	for range 3 {
		if ls.pickBulk(now) != idle {
			t.Error("picked the lane with more calls")
		}
	}
}
