package restripe

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// pace limits the restriper's bytes per second. The zero value is unlimited.
type pace struct {
	limiter *rate.Limiter
	urgent  func() bool // lifts the limit while it returns true; may be nil
}

// paceBurst is the number of bytes that may be moved at once after an idle period.
const paceBurst = 64 << 10

func newPace(bytesPerSecond int64, urgent func() bool) pace {
	if bytesPerSecond <= 0 {
		return pace{}
	}
	return pace{rate.NewLimiter(rate.Limit(bytesPerSecond), paceBurst), urgent}
}

// take waits until n more bytes may be moved.
func (p *pace) take(ctx context.Context, n int) error {
	if p.limiter != nil && (p.urgent == nil || !p.urgent()) {
		// Only the first reservation is waited for: the rest of n delays the next caller.
		now := time.Now()
		delay := p.limiter.ReserveN(now, min(n, paceBurst)).DelayFrom(now)
		for n -= paceBurst; n > 0; n -= paceBurst {
			p.limiter.ReserveN(now, min(n, paceBurst))
		}
		ctxtime.Sleep(ctx, delay)
	}
	if ctx.Err() != nil {
		return ctxsync.Error(ctx, "restripe")
	}
	return nil
}
