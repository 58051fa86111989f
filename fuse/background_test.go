package fuse

import (
	"context"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestReadAheadsInFlight stalls every READ, and counts how many the kernel sends.
func TestReadAheadsInFlight(t *testing.T) {
	testkit.NeedFUSE(t)
	t.Setenv(transportEnv, TransportDev) // The kernel accepts no queue for a CPU that it lacks.
	const files = 200
	for name, tc := range map[string]struct{ cpus, configured, want int }{
		"2 CPUs": {2, 0, 64}, "64 CPUs": {64, 0, files}, "configured": {2, 1000, files},
	} {
		t.Run(name, func(t *testing.T) {
			m, dir := newMemFS(), t.TempDir()
			m.cpus = tc.cpus
			mountWith(t, m, Config{
				Mountpoint: dir, Source: "host:9400", Logger: testLogger(t),
				RequestBytes: max(DefaultRequestBytes, kernel.QueueBytes(tc.cpus)), MaxBackground: uint16(tc.configured),
			})
			var open []*os.File
			for i := range files {
				f, err := os.Create(dir + "/" + strconv.Itoa(i))
				check(t, err)
				defer f.Close()
				check(t, f.Truncate(1))
				open = append(open, f)
			}
			var reads atomic.Int32
			release := make(chan struct{})
			hook := func(_ context.Context, call string, _ cfs.Ino) error {
				if call == "read" {
					reads.Add(1)
					<-release
				}
				return nil
			}
			m.before.Store(&hook)
			var advising sync.WaitGroup
			defer advising.Wait()
			defer close(release)
			advising.Go(func() {
				for _, f := range open {
					if err := unix.Fadvise(int(f.Fd()), 0, 1, unix.FADV_WILLNEED); err != nil {
						t.Error(err)
					}
				}
			})
			testkit.Eventually(t, "the window fills", func() bool { return int(reads.Load()) == tc.want })
		})
	}
}
