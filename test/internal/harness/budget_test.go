package harness

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestBudgetWaitsForAWholeShare(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := cpuBudget{filepath.Join(t.TempDir(), "budget"), 2 * busyShare}
		start := time.Now()
		for i := range b.size / IdleShare {
			share, err := b.acquire(IdleShare)
			must(t, err)
			defer share.Close()
			time.AfterFunc(time.Duration(i+1)*time.Second, func() { share.Close() })
		}
		share, err := b.acquire(busyShare)
		must(t, err)
		defer share.Close()
		if waited := time.Since(start).Round(time.Second); waited != 3*time.Second {
			t.Errorf("got a busy share after %v, want it when three idle shares have ended", waited)
		}
	})
}
