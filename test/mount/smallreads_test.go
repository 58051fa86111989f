package mount

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// onOneCPU runs n threads that share a CPU, and so a FUSE queue.
func onOneCPU(t *testing.T, n int, work func(thread int) error) {
	t.Helper()
	var allowed, one unix.CPUSet
	must(t, unix.SchedGetaffinity(0, &allowed))
	for cpu := 0; one.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(n + 1)) // A blocked thread keeps its processor.
	var wg sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		wg.Go(func() {
			runtime.LockOSThread() // The thread ends with the goroutine.
			if errs[i] = unix.SchedSetaffinity(0, &one); errs[i] == nil {
				errs[i] = work(i)
			}
		})
	}
	wg.Wait()
	must(t, errors.Join(errs...))
}

// blockReader reads random blocks of a file with O_DIRECT.
type blockReader struct {
	file *os.File
	want []byte
	bufs []byte // a block for each thread
}

const maxBlockReaders = 64

func newBlockReader(t *testing.T, path string, want []byte) *blockReader {
	return &blockReader{posixcheck.Open(t, path, unix.O_RDONLY|unix.O_DIRECT, 0), want, posixcheck.Aligned(t, maxBlockReaders*cfs.BlockSize)}
}

func (r *blockReader) read(thread, blocks int) error {
	buf := r.bufs[thread*cfs.BlockSize:][:cfs.BlockSize]
	for range blocks {
		off := rand.IntN(len(r.want)/cfs.BlockSize) * cfs.BlockSize
		if n, err := unix.Pread(int(r.file.Fd()), buf, int64(off)); err != nil {
			return fmt.Errorf("read the block at %d: %w", off, err)
		} else if !bytes.Equal(buf[:n], r.want[off:][:len(buf)]) {
			return fmt.Errorf("the block at %d differs", off)
		}
	}
	return nil
}

func TestSmallReadsShareRequests(t *testing.T) {
	if !harness.InIdleChild(t) {
		testSmallReadsShareRequests(t, "--transport=")
	}
}

func TestSmallReadsShareRequestsOverURing(t *testing.T) {
	harness.NeedTransport(t, []string{harness.OverURing})
	if !harness.InIdleChild(t) {
		testSmallReadsShareRequests(t, harness.OverURing)
	}
}

func testSmallReadsShareRequests(t *testing.T, transport string) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Faults = true })
	data, writer := posixcheck.Content(1, 16<<20), harness.Mount(t, c, "writer")
	must(t, os.Mkdir(writer.Point+"/data", 0o755))
	must(t, posixcheck.WriteFile(writer.Point+"/data/f", data))
	harness.CommitTree(t, writer.Point+"/data")
	harness.Admin(t, c, "snapshot", "create", "/data", "s")
	m := harness.Mount(t, c, "live", "--path", "/data", "--read-memory", "0", transport)
	live := newBlockReader(t, m.Point+"/f", data)

	t.Run("beside other requests", func(t *testing.T) {
		var reading atomic.Int32
		reading.Store(14)
		onOneCPU(t, 16, func(thread int) error {
			if thread >= 2 {
				defer reading.Add(-1)
				return live.read(thread, 100)
			}
			for name := fmt.Sprint(m.Point, "/", thread); reading.Load() > 0; {
				if err := harness.WithFile(name, os.O_RDWR|os.O_CREATE, func(f *os.File) error {
					_, err := f.WriteString("x")
					return errors.Join(err, harness.SetLock(f, unix.F_SETLKW, unix.F_WRLCK), f.Sync())
				}); err != nil {
					return err
				}
			}
			return nil
		})
	})

	// With a latency, the count does not depend on the speed of the machine.
	for node := 1; node <= c.Nodes(); node++ {
		must(t, c.Fault(node, cluster.FaultSlowReads, 10*time.Millisecond))
	}
	for name, path := range map[string]string{"live": "/data", "snapshot": "/data/.snapshots/s"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("CLAUDEFS_NO_HEDGE", "1")
			m := harness.Mount(t, c, "count-"+name, "--path", path, "--read-memory", "0", transport)
			const each = 30
			r := newBlockReader(t, m.Point+"/f", data)
			onOneCPU(t, maxBlockReaders, func(thread int) error { return r.read(thread, each) })
			gets, err := m.Counter(t.Context(), "claudefs_wire_seconds_count", `op="get_shard"`)
			if perRead := gets / (maxBlockReaders * each); err != nil || perRead == 0 || perRead > 0.25 {
				t.Errorf("%.2f requests for a read: %v", perRead, err)
			}
		})
	}

	t.Run("a server stops", func(t *testing.T) {
		leader, err := c.Leader(t.Context())
		must(t, err)
		stopped := leader%c.Nodes() + 1
		onOneCPU(t, 16, func(thread int) error {
			if thread > 0 {
				return live.read(thread, 20)
			}
			return errors.Join(live.read(thread, 5), c.Pause(stopped))
		})
		must(t, c.Resume(stopped))
	})

	t.Run("the connection is aborted", func(t *testing.T) {
		point, daemon := harness.MountDaemon(t, c.Addrs(), "--read-memory", "0", transport)
		r := newBlockReader(t, point+"/data/f", data)
		onOneCPU(t, 16, func(thread int) error {
			if thread == 0 {
				return errors.Join(r.read(thread, 10), unix.Unmount(point, unix.MNT_FORCE|unix.MNT_DETACH))
			}
			for r.read(thread, 1) == nil {
			}
			return nil
		})
		endBy(t, daemon, 0) // It needs no signal.
	})
}
