package testkit

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// Bubble runs body in a synctest bubble. Use it in place of synctest.Test.
//
// Under the race detector, the process uses one processor while any bubble runs. The runtime fires
// all timers of a bubble in one race context, and crashes if two threads do so at the same time
// (https://go.dev/issue/78156). The detector still finds races, because it checks the order of
// accesses and not their overlap in time.
func Bubble(t *testing.T, body func(*testing.T)) {
	t.Helper()
	if raceEnabled {
		defer singleProcessor.acquire()()
	}
	synctest.Test(t, body)
}

// singleProcessor is global because GOMAXPROCS is.
var singleProcessor processorLimit

// processorLimit keeps GOMAXPROCS at 1 while it has holders.
type processorLimit struct {
	mu       sync.Mutex
	holders  int
	previous int
}

func (l *processorLimit) acquire() (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holders++; l.holders == 1 {
		l.previous = runtime.GOMAXPROCS(1)
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.holders--; l.holders == 0 {
			runtime.GOMAXPROCS(l.previous)
		}
	}
}
