package ratelimit

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// Unbounded is the demand of a bucket whose callers have had to wait.
const Unbounded = math.MaxUint64

const (
	// creditTime is how much unused time a bucket saves up.
	creditTime = 100 * time.Millisecond
	// maxSleep is how soon a waiter notices a new rate.
	maxSleep = 100 * time.Millisecond
)

// Bucket is a token bucket that can be overdrawn: a caller waits only for what was charged before
// it. The zero value has no limit. It is safe for concurrent use.
type Bucket struct {
	// Burst is credit that an idle bucket saves up, in addition to a tenth of a second. It must not
	// change after the first use.
	Burst float64

	rate atomic.Uint64

	mu            sync.Mutex
	charged, paid float64 // totals
	paidAt        time.Time
	// These describe the time since the last call of Demand.
	sampled   float64
	sampledAt time.Time
	waited    bool
}

// Limited reports whether the bucket has a rate.
func (b *Bucket) Limited() bool { return b.rate.Load() != 0 }

// Rate returns the tokens per second, or 0 if the bucket has no limit.
func (b *Bucket) Rate() uint64 { return b.rate.Load() }

// SetRate sets the tokens per second. Zero removes the limit.
func (b *Bucket) SetRate(rate uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refillLocked()
	b.rate.Store(rate)
}

// refillLocked pays for the time that has passed, and returns the rate.
func (b *Bucket) refillLocked() float64 {
	now, rate := time.Now(), float64(b.rate.Load())
	full := b.charged + b.Burst + rate*creditTime.Seconds()
	if b.paid = min(full, b.paid+rate*now.Sub(b.paidAt).Seconds()); rate == 0 {
		b.paid = full
	}
	b.paidAt = now
	return rate
}

// Charge takes n tokens without waiting.
func (b *Bucket) Charge(n float64) {
	if b.Limited() {
		b.take(n)
	}
}

// take charges n tokens, and returns the total that was charged before.
func (b *Bucket) take(n float64) float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refillLocked()
	b.charged += n
	return b.charged - n
}

// DelayedKey is the context key of an *atomic.Bool that Wait sets repeatedly while it waits. The
// caller can then tell a rate limit from an outage.
type DelayedKey struct{}

type exemptKey struct{}

// Exempt returns a context for which Wait neither takes tokens nor waits. It is for health probes,
// which must not queue behind requests. The caller keeps their number small.
func Exempt(ctx context.Context) context.Context { return context.WithValue(ctx, exemptKey{}, true) }

// Wait takes n tokens, and waits until the earlier ones are paid for.
func (b *Bucket) Wait(ctx context.Context, n float64) error {
	if !b.Limited() || ctx.Value(exemptKey{}) != nil {
		return nil
	}
	for total := b.take(n); ; {
		delay := b.delay(total)
		if delay == 0 {
			return nil
		}
		if delayed, ok := ctx.Value(DelayedKey{}).(*atomic.Bool); ok {
			delayed.Store(true)
		}
		if ctxtime.Sleep(ctx, min(delay, maxSleep)) != nil {
			return cfs.ContextError(ctx, "wait for the rate limit")
		}
	}
}

// Backlog returns how long Wait would take.
func (b *Bucket) Backlog() time.Duration { return b.delay(b.take(0)) }

// delay returns the time until a total is paid for.
func (b *Bucket) delay(total float64) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	rate := b.refillLocked()
	if total <= b.paid || rate == 0 {
		return 0
	}
	b.waited = true
	return time.Duration(min((total-b.paid)/rate, time.Hour.Seconds()) * float64(time.Second))
}

// Demand returns the tokens per second that were taken since the last call, or Unbounded.
func (b *Bucket) Demand() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	demand := uint64((b.charged - b.sampled) / max(time.Since(b.sampledAt), creditTime).Seconds())
	if b.waited {
		demand = Unbounded
	}
	b.sampled, b.sampledAt, b.waited = b.charged, time.Now(), false
	return demand
}

// FairShare returns the highest rate that all users of a limit may have, given that none takes more
// than its demand. It is 0 only without a limit. It sorts demands.
func FairShare(limit uint64, demands []uint64) uint64 {
	slices.Sort(demands)
	left, share := limit, limit
	for i, demand := range demands {
		if share = left / uint64(len(demands)-i); demand > share {
			break
		}
		left -= demand
	}
	return max(share, min(limit, 1))
}
