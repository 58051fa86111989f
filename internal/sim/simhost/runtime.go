package simhost

import (
	"context"
	"runtime"
	"runtime/debug"
	"time"
)

// Deterministic reports whether the binary was built with hack/sim-overlay.sh, which edits this
// constant and seedRuntime. A seed then repeats a run, and mutexes do not stop the clock.
const Deterministic = false

func seedRuntime(seed uint64) {}

// collectInterval is odd so that no other timer is likely to fire at the same instant.
const collectInterval = 10*time.Second + 7

// makeDeterministic seeds the runtime. A concurrent collection would reorder goroutines, so garbage
// is collected only at fixed simulated times.
func makeDeterministic(ctx context.Context, seed uint64) {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(4 << 30) // A busy loop stops the clock, and must not use all memory.
	emptyPools()
	seedRuntime(seed)
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(collectInterval):
				runtime.GC()
			}
		}
	}()
}

// emptyPools empties every sync.Pool. Libraries pool channels and timers, which must not enter or
// leave a bubble.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}
