package chanlock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestClockAdvancesWhileGoroutinesWait(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var m Mutex
		var holders sync.WaitGroup
		start := time.Now()
		for range 3 {
			holders.Go(func() {
				m.Lock()
				defer m.Unlock()
				time.Sleep(time.Second)
			})
		}
		if synctest.Wait(); m.TryLock() {
			t.Error("TryLock took a held lock")
		}
		if holders.Wait(); time.Since(start) != 3*time.Second {
			t.Errorf("three holders took %s, want 3s", time.Since(start))
		}
		if !m.TryLock() {
			t.Error("TryLock failed on a free lock")
		}
	})
}
