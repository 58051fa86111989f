package object

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestRefusedWriteWaitsForCompletions(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var c completions
		var purged atomic.Bool
		write := func() error {
			if purged.Load() {
				return nil
			}
			return cfs.QuotaExceeded
		}
		if err := c.outlast(t.Context(), write); !errors.Is(err, cfs.QuotaExceeded) {
			t.Errorf("without a completion: %v, want the refusal", err)
		}
		end := c.begin()
		time.AfterFunc(time.Second, func() { purged.Store(true); end() })
		if err := c.outlast(t.Context(), write); err != nil {
			t.Errorf("during a completion: %v", err)
		}
	})
}
