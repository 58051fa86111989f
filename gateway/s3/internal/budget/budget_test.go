package budget

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestBusyCallersConvergeAndLeaveRoom(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const size = 800
		b := New(size)
		ctx, cancel := context.WithCancel(t.Context())
		var requests sync.WaitGroup
		var first, second, refused atomic.Int64
		ask := func(caller string, served *atomic.Int64, n int) {
			for range n {
				requests.Go(func() {
					if err := b.Acquire(ctx, caller, 1); err == nil {
						served.Add(1)
					} else if errors.Is(err, ErrQueueFull) {
						refused.Add(1)
					}
				})
			}
			synctest.Wait()
		}
		ask("first", &first, 700+maxWaiters+5)
		if first.Load() != 700 || refused.Load() != 5 {
			t.Errorf("one caller got %d of %d, and %d refusals; want 700 and 5", first.Load(), size, refused.Load())
		}
		ask("second", &second, size)
		for range 500 {
			first.Add(-1)
			b.Release("first", 1)
			synctest.Wait()
		}
		if a, b := first.Load(), second.Load(); max(a, b)-min(a, b) > 1 || a+b < size*7/8 {
			t.Errorf("two callers hold %d and %d", a, b)
		}
		cancel()
		requests.Wait()
		if err := b.Acquire(ctx, "third", 1); err != nil {
			t.Errorf("a third caller has to wait: %v", err)
		}

		b.Release("first", first.Load())
		b.Release("second", second.Load())
		b.Release("third", 1)
		if b.free != size || len(b.held)+len(b.waiting) != 0 {
			t.Errorf("at the end %d are free, with holders %v and waiters %v", b.free, b.held, b.waiting)
		}
	})
}
