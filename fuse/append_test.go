package fuse

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestLargestAppendIsOneRequest mounts as if on machines of several sizes. The kernel accepts no
// queue for a CPU that it lacks, so the large ones always use /dev/fuse.
func TestLargestAppendIsOneRequest(t *testing.T) {
	testkit.NeedFUSE(t)
	actual, err := kernel.PossibleCPUs()
	check(t, err)
	for _, tc := range []struct{ cpus, limitBytes int }{
		{actual, 0}, {33, DefaultRequestBytes}, {192, DefaultRequestBytes}, {192, 64 << 20},
	} {
		t.Run(fmt.Sprintf("%d CPUs, %d MiB", tc.cpus, tc.limitBytes>>20), func(t *testing.T) {
			m, dir := newMemFS(), t.TempDir()
			m.cpus = tc.cpus
			if tc.cpus != actual {
				t.Setenv(transportEnv, TransportDev)
			}
			mountWith(t, m, Config{Mountpoint: dir, Source: "host:9400", Logger: testLogger(t), RequestBytes: tc.limitBytes})
			var writes atomic.Int32
			hook := func(_ context.Context, call string, _ cfs.Ino) error {
				if call == "write" {
					writes.Add(1)
				}
				return nil
			}
			m.before.Store(&hook)

			const pageLimitSysctl, defaultPageLimit = "/proc/sys/fs/fuse/max_pages_limit", 256
			page, size := os.Getpagesize(), kernel.MaxAppendBytes
			if unix.Access(pageLimitSysctl, unix.W_OK) != nil {
				size = min(size, (defaultPageLimit-1)*page+1)
			}
			mem, err := unix.Mmap(-1, 0, page+size, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANON)
			check(t, err)
			defer unix.Munmap(mem)
			f, err := os.OpenFile(dir+"/log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
			check(t, err)
			_, err = f.Write(mem[page-1:][:size])
			check(t, errors.Join(err, f.Close()))
			if n := writes.Load(); n != 1 {
				t.Errorf("an unaligned append of %d bytes took %d requests, want 1", size, n)
			}
		})
	}
}
