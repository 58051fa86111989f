package mount

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestBatchedReadsOutliveTheirDaemon replaces the daemon while reads are in its batches. Every read
// must return the right data, and each successor must batch them again.
func TestBatchedReadsOutliveTheirDaemon(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	t.Setenv("CLAUDEFS_NO_HEDGE", "1")
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Faults = 1, true })
	_, data := writeRecoveryFiles(t, c)
	m := newRecoverable(t, c, "--read-memory", "0")
	takeOver, restart := m.prepare("--takeover"), m.prepare()
	r := newBlockReader(t, m.point+"/plain", data)
	// With a latency, the count does not depend on the speed of the machine.
	must(t, c.Fault(1, cluster.FaultSlowReads, 10*time.Millisecond))
	resends := kernelAtLeast(t, 6, 9)
	requests := func() float64 {
		samples, err := scrape.Read(t.Context(), c.MetricsAddrs()[0], "")
		must(t, err)
		n, err := scrape.Sum(samples, "claudefs_wire_seconds_count", `op="get_shard"`)
		must(t, err)
		return n
	}

	replaceUnderLoad := func(name string, replace func()) {
		var reads atomic.Int32
		var stop atomic.Bool
		done := make(chan struct{})
		go func() {
			defer close(done)
			onOneCPU(t, maxBlockReaders, func(thread int) error {
				for ; !stop.Load(); reads.Add(1) {
					// Before Linux 6.9, the reads in progress at a crash are aborted.
					if err := r.read(thread, 1); err != nil && (resends || !errors.Is(err, unix.ECONNABORTED)) {
						return err
					}
				}
				return nil
			})
		}()
		defer func() { <-done }()
		defer stop.Store(true)
		awaitReads := func(n int32) int32 {
			from := reads.Load()
			testkit.Eventually(t, "the reads go on", func() bool { return reads.Load() >= from+n || t.Failed() })
			return reads.Load() - from
		}
		awaitReads(2 * maxBlockReaders)
		replace()
		awaitReads(2 * maxBlockReaders) // The successor fetches the extents first.
		before := requests()
		n := awaitReads(20 * maxBlockReaders)
		if perRead := (requests() - before) / float64(n); perRead == 0 || perRead > 0.25 {
			t.Errorf("%.2f requests for a read after %s", perRead, name)
		}
	}
	replaceUnderLoad("a takeover", takeOver)
	replaceUnderLoad("a crash", func() {
		_ = m.signal(unix.SIGKILL)
		restart()
	})
}
