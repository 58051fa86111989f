package suite

import (
	"context"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/verify/fsx"
)

// checkFSX spends half of its time on one mount, and half alternating between two.
func checkFSX(ctx context.Context, w *worker, a, b string) error {
	total, start := 0, time.Now()
	for _, phase := range []struct {
		name  string
		paths []string
	}{
		{"one mount", []string{a + "/one"}},
		{"two mounts", []string{a + "/two", b + "/two"}},
	} {
		n, failure := fsx.Run(ctx, fsx.Config{
			Paths: phase.paths, Seed: w.Options.Seed, Ops: fsx.All, Count: 100, Duration: w.Options.fsxTime() / 2,
			Progress: func(n int) { w.logf("%s: %d operations", phase.name, n) },
		})
		if failure != nil {
			w.logf("the last operations:\n%s", strings.Join(failure.Last, "\n"))
			w.check(phase.name, failure)
			return nil
		}
		w.check(phase.name, nil)
		w.measure("operations on "+phase.name, float64(n), "")
		total += n
	}
	w.note("%d operations in %v", total, time.Since(start).Round(time.Second))
	return nil
}
