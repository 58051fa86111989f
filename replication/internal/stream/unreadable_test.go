package stream

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestUnreadableStripesFailQuickly(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const readTimeout = 10 * time.Second
		var u unreadable
		wantFailureAfter := func(what string, stripe uint64, want time.Duration) {
			t.Helper()
			begun := time.Now()
			err := u.read(t.Context(), []cfs.Extent{{Stripe: cfs.StripeID{Counter: stripe}}}, begun, func(ctx context.Context) error {
				if ctxtime.Sleep(ctx, readTimeout) != nil {
					return canceled(ctx)
				}
				return cfs.E("read", cfs.IO, nil)
			})
			if took := time.Since(begun); took != want || !errors.Is(err, cfs.IO) {
				t.Errorf("%s: %v after %v, want an I/O error after %v", what, err, took, want)
			}
		}
		wantFailureAfter("the first read", 1, readTimeout)
		wantFailureAfter("the second read", 1, rereadTimeout)
		wantFailureAfter("another stripe", 2, readTimeout)
		time.Sleep(unreadableFor)
		wantFailureAfter("a much later read", 1, readTimeout)
	})
}
