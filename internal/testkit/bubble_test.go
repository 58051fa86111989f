package testkit

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test and two processors, this test crashes the race detector.
func TestBubbleFiresTimersFromManyGoroutines(t *testing.T) {
	const goroutines, rounds = 8, 10_000
	Bubble(t, func(t *testing.T) {
		start := time.Now()
		var group sync.WaitGroup
		for range goroutines {
			group.Go(func() {
				for range rounds {
					<-time.After(0)
				}
				time.Sleep(time.Hour)
			})
		}
		group.Wait()
		if got := time.Since(start); got != time.Hour {
			t.Errorf("the bubble's clock advanced by %v, want 1h", got)
		}
	})
}

func TestProcessorLimitLastsUntilLastRelease(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	var limit processorLimit
	first, second := limit.acquire(), limit.acquire()
	first()
	if got := runtime.GOMAXPROCS(0); got != 1 {
		t.Errorf("GOMAXPROCS is %d with one holder, want 1", got)
	}
	second()
	if got := runtime.GOMAXPROCS(0); got != 3 {
		t.Errorf("GOMAXPROCS is %d without holders, want 3", got)
	}
}
