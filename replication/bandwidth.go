package replication

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// minBytesPerSecond is the lowest bandwidth limit.
	minBytesPerSecond = 1 << 10
	// burstsPerSecond sets the burst, which is also the unit in which responses take turns.
	burstsPerSecond = 20
	// rateWindow is the time constant of the average transfer rate.
	rateWindow = 5 * time.Second
)

// throttle limits the bytes per second that a site sends. Changes and bulk data each go in order,
// and the two take turns, so bulk data cannot hold back the journal.
type throttle struct {
	limiter atomic.Pointer[rate.Limiter] // nil without a limit
	lanes   [2]chan struct{}             // semaphores, set before the first limiter
}

// setRate sets the limit, or removes it if bytesPerSecond is 0. Calls must not overlap.
func (t *throttle) setRate(bytesPerSecond uint64) {
	if t.lanes[0] == nil {
		t.lanes = [2]chan struct{}{make(chan struct{}, 1), make(chan struct{}, 1)}
	}
	limit := rate.Limit(bytesPerSecond)
	if bytesPerSecond == 0 {
		t.limiter.Store(nil)
	} else if old := t.limiter.Load(); old == nil || old.Limit() != limit {
		t.limiter.Store(rate.NewLimiter(limit, int(min(max(bytesPerSecond/burstsPerSecond, 1), math.MaxInt32))))
	}
}

// wait returns when n bytes may be sent, and counts them in sent as they are admitted.
func (t *throttle) wait(ctx context.Context, bulk bool, n int, sent *meter) error {
	if t.limiter.Load() != nil {
		lane := t.lanes[0]
		if bulk {
			lane = t.lanes[1]
		}
		select {
		case lane <- struct{}{}:
			defer func() { <-lane }()
		case <-ctx.Done():
			return cfs.ContextError(ctx, "")
		}
	}
	for n > 0 {
		step := n
		if limiter := t.limiter.Load(); limiter != nil {
			step = min(n, limiter.Burst())
			if err := await(ctx, time.After(limiter.ReserveN(time.Now(), step).Delay())); err != nil {
				return err
			}
		}
		sent.add(step)
		n -= step
	}
	return nil
}

// meter counts bytes, and keeps a moving average of their rate.
type meter struct {
	total atomic.Uint64

	mu        sync.Mutex
	sampled   uint64
	sampledAt time.Time
	average   float64
}

func (m *meter) add(n int) { m.total.Add(uint64(n)) }

// sample updates the average.
func (m *meter) sample(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	total := m.total.Load()
	if elapsed := now.Sub(m.sampledAt).Seconds(); elapsed > 0 {
		weight := 1 - math.Exp(-elapsed/rateWindow.Seconds())
		m.average += weight * (float64(total-m.sampled)/elapsed - m.average)
		m.sampled, m.sampledAt = total, now
	}
}

func (m *meter) bytesPerSecond() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return uint64(m.average)
}
