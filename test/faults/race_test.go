package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// crashReport matches the start of a race report, a failed invariant or any other crash.
var crashReport = regexp.MustCompile(`WARNING: DATA RACE|invariant violated|panic: |fatal error: `)

// TestRaceDetector runs servers and mounts built with the race detector and invariant checks. A
// verified data workload and a contended namespace workload run through both transports while the
// leader is killed and restarted.
func TestRaceDetector(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	testkit.NeedFUSE(t)
	raceBinary := testkit.Build(t, "cfs", "-race", "-tags=invariants")
	c := harness.Start(t, func(s *cluster.Spec) {
		s.Binary, s.ServerArgs = raceBinary, []string{"--reclaim-interval", "2s"}
	})
	a, b := harness.TwoMounts(t, c)
	t.Cleanup(func() {
		logs := []string{a.LogPath(), b.LogPath()}
		for n := 1; n <= c.Nodes(); n++ {
			logs = append(logs, c.LogPath(n))
		}
		failOnCrashReports(t, logs)
	})

	for d := range stressDirs {
		must(t, os.Mkdir(filepath.Join(a.Point, fmt.Sprint("d", d)), 0o755))
	}
	var workers []*stressWorker
	for i, m := range []*cluster.Mount{a, a, b, b} {
		w := newStressWorker(t, m, i)
		defer w.cmd.Process.Kill()
		workers = append(workers, w)
	}
	m := newModel(t, a.Point, harness.NewSeed(t))
	func() {
		m.run()
		defer m.stop()
		awaitProgress(t, m, workers)
		leader, err := c.WaitLeader(t.Context())
		must(t, err)
		must(t, c.Kill(leader))
		awaitProgress(t, m, workers)
		must(t, c.Restart(t.Context(), leader))
		awaitProgress(t, m, workers)
	}()
	for _, w := range workers {
		must(t, w.cmd.Process.Kill())
		<-w.err
	}
	m.remount(a)
	m.verify("after the restart")
	must(t, c.Stop(t.Context())) // shutdown can race too
}

// awaitProgress waits until the model and each worker have completed some more operations.
func awaitProgress(t *testing.T, m *model, workers []*stressWorker) {
	t.Helper()
	const ops = 50
	modelGoal := m.total() + ops
	for _, w := range workers {
		w.done.Store(0)
	}
	for i, w := range workers {
		testkit.Eventually(t, "a worker makes progress", func() bool {
			if len(w.err) > 0 {
				t.Fatalf("worker %d exited: %v", i, <-w.err)
			}
			return w.done.Load() >= ops
		})
	}
	testkit.Eventually(t, "the model makes progress", func() bool { return m.total() >= modelGoal })
}

// failOnCrashReports fails the test with the first crash report of each log.
func failOnCrashReports(t *testing.T, logs []string) {
	for _, path := range logs {
		log, err := os.ReadFile(path)
		must(t, err)
		if at := crashReport.FindIndex(log); at != nil {
			t.Errorf("%s:\n%.8000s", path, log[at[0]:])
		}
	}
}
