package faults

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	// stressEnv makes this binary a worker: it is the directory to work in, and stressSeed what it draws from.
	stressEnv  = "CFS_TEST_STRESS"
	stressSeed = "CFS_TEST_STRESS_SEED"
	// stressWorkers are those on each mount.
	stressWorkers = 3
	stressDirs    = 2
	stressNames   = 12
	// stallAfter is how long a worker may take over one operation.
	stallAfter = 5 * time.Second
)

// stress works in dir until it is killed, and says so after each operation.
func stress(dir string) error {
	debug.SetPanicOnFault(true)
	seed, err := strconv.ParseUint(os.Getenv(stressSeed), 10, 64)
	if err != nil {
		return err
	}
	rng := rand.New(rand.NewPCG(seed, 1))
	for {
		what := rng.IntN(len(stressOps))
		if err := stressOps[what](dir, rng); err != nil && !expected(err) {
			return fmt.Errorf("operation %d: %w", what, err)
		}
		if _, err := os.Stdout.Write([]byte{'0' + byte(what)}); err != nil {
			return err
		}
	}
}

// expected reports what others may do to an operation: they take names away, or make them.
func expected(err error) bool {
	for _, e := range []error{unix.ENOENT, unix.EEXIST, unix.ESTALE, unix.EXDEV} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

func anyName(dir string, rng *rand.Rand) string {
	return filepath.Join(dir, fmt.Sprint("d", rng.IntN(stressDirs)), fmt.Sprint("n", rng.IntN(stressNames)))
}

// stressOps are what the workers do. A file never gets shorter, so that a mapping of its first page stays valid.
var stressOps = []func(dir string, rng *rand.Rand) error{
	func(dir string, rng *rand.Rand) error { // create
		return harness.WithFile(anyName(dir, rng), os.O_CREATE|os.O_EXCL|os.O_WRONLY, func(f *os.File) error {
			_, err := f.Write(posixcheck.Content(rng.Uint64(), harness.PageBytes))
			return err
		})
	},
	func(dir string, rng *rand.Rand) error { return os.Rename(anyName(dir, rng), anyName(dir, rng)) },
	func(dir string, rng *rand.Rand) error { return os.Remove(anyName(dir, rng)) },
	func(dir string, rng *rand.Rand) error { // write in place, or at the end
		return harness.WithFile(anyName(dir, rng), os.O_WRONLY|rng.IntN(2)*os.O_APPEND, func(f *os.File) error {
			_, err := f.Write(posixcheck.Content(rng.Uint64(), 100))
			return err
		})
	},
	func(dir string, rng *rand.Rand) error { return stressMap(anyName(dir, rng), rng.IntN(2) == 0) },
	func(dir string, rng *rand.Rand) error { // list
		d := filepath.Join(dir, fmt.Sprint("d", rng.IntN(stressDirs)))
		list, err := os.ReadDir(d)
		for _, e := range list {
			if _, err := e.Info(); err != nil && !expected(err) {
				return err
			}
		}
		return err
	},
	func(dir string, rng *rand.Rand) error { _, err := os.ReadFile(anyName(dir, rng)); return err },
	func(dir string, rng *rand.Rand) error {
		return os.Chmod(anyName(dir, rng), 0o600+os.FileMode(rng.IntN(64)))
	},
}

// stressMap reads the first page of a file by a mapping, or changes it.
func stressMap(path string, change bool) error {
	return harness.WithFile(path, os.O_RDWR, func(f *os.File) (err error) {
		// A fault goes by the size that the kernel has kept, which may be behind what it was told: "What remains" of package fuse.
		for _, how := range []int{unix.AT_STATX_SYNC_AS_STAT, unix.AT_STATX_DONT_SYNC} {
			var st unix.Statx_t
			if err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH|how, unix.STATX_SIZE, &st); err != nil || st.Size < harness.PageBytes {
				return err
			}
		}
		mem, err := unix.Mmap(int(f.Fd()), 0, harness.PageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unix.Munmap(mem)) }()
		return touch(f, mem, change)
	})
}

// touch reads a mapped page, or changes it.
func touch(f *os.File, mem []byte, change bool) (err error) {
	defer func() {
		if fault := recover(); fault != nil {
			now, err2 := f.Stat()
			_, err3 := f.ReadAt(make([]byte, 1), 0)
			err = fmt.Errorf("page fault: %v; %+v %v; read: %v", fault, now, err2, err3)
		}
	}()
	if bytes.Count(mem, []byte{0}) == harness.PageBytes {
		return errors.New("a page of zeros: nobody has written one")
	}
	if change {
		mem[200]++
	}
	return nil
}

// stressWorker is a process that works, and when it last had done something.
type stressWorker struct {
	cmd  *exec.Cmd
	done atomic.Int64
	last atomic.Int64 // Unix ns
	err  chan error
}

func newStressWorker(t *testing.T, m *cluster.Mount, seed int) *stressWorker {
	t.Helper()
	w := &stressWorker{cmd: exec.Command(os.Args[0]), err: make(chan error, 1)}
	w.cmd.Env = append(os.Environ(), stressEnv+"="+m.Point, stressSeed+"="+fmt.Sprint(seed))
	w.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var said bytes.Buffer
	w.cmd.Stderr = &said
	out, err := w.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	w.last.Store(time.Now().UnixNano())
	if err := w.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		b := make([]byte, 512)
		for {
			n, err := out.Read(b)
			w.done.Add(int64(n))
			w.last.Store(time.Now().UnixNano())
			if err != nil {
				err = w.cmd.Wait()
				w.err <- fmt.Errorf("%w: %s", err, said.String())
				return
			}
		}
	}()
	return w
}

// TestTwoMountsInOnePlace: programs on two mounts make, rename, write, map, list and remove the same few names. None of them
// comes to a halt, and in the end both mounts have the same.
func TestTwoMountsInOnePlace(t *testing.T) {
	testkit.Long(t)
	c := harness.Start(t, nil)
	var mounts []*cluster.Mount
	for _, as := range [][]string{{"a", harness.PreferURing()}, {"b"}} { // whose life the workers bound
		m, err := c.Mount(t.Context(), as[0], as[1:]...)
		if err != nil {
			t.Fatal(err)
		}
		mounts = append(mounts, m)
	}
	defer func() {
		for _, m := range mounts {
			if t.Failed() {
				t.Logf("mount %s:\n%s", m.Name, cluster.Tail(m.LogPath(), 15))
			}
		}
	}()
	for d := range stressDirs {
		if err := os.Mkdir(filepath.Join(mounts[d%2].Point, fmt.Sprint("d", d)), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	var workers []*stressWorker
	for i := range 2 * stressWorkers {
		workers = append(workers, newStressWorker(t, mounts[i%2], i))
	}
	defer func() {
		for _, w := range workers {
			w.cmd.Process.Kill()
		}
	}()
	var slowest time.Duration
	for end := time.Now().Add(*harness.StressTime); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for i, w := range workers {
			idle := time.Since(time.Unix(0, w.last.Load()))
			slowest = max(slowest, idle)
			select {
			case err := <-w.err:
				t.Fatalf("worker %d has ended: %v", i, err)
			default:
			}
			if idle > testkit.TimeLimit(stallAfter) {
				for j, w := range workers {
					t.Logf("worker %d:\n%s", j, harness.KernelStacks(w.cmd.Process.Pid))
				}
				for _, m := range mounts {
					t.Logf("mount %s:\n%s", m.Name, harness.KernelStacks(m.Process.PID))
					syscall.Kill(m.Process.PID, syscall.SIGQUIT)
					time.Sleep(time.Second)
					t.Logf("its goroutines:\n%s", cluster.Tail(m.LogPath(), 2000))
				}
				t.Fatalf("worker %d has done nothing for %v", i, idle)
			}
		}
	}
	total := int64(0)
	for i, w := range workers {
		if w.done.Load() == 0 {
			t.Errorf("worker %d has done nothing", i)
		}
		total += w.done.Load()
		w.cmd.Process.Kill()
		<-w.err
	}
	t.Logf("%d operations by %d workers in %v; the longest pause of one was %v", total, len(workers), *harness.StressTime, slowest)
	for _, m := range mounts {
		log, err := os.ReadFile(m.LogPath())
		if err != nil {
			t.Fatal(err)
		}
		if _, rest, found := bytes.Cut(log, []byte("level=ERROR ")); found {
			t.Fatalf("mount %s has logged an error: %s", m.Name, rest)
		}
		v := harness.Counters(t, m)
		t.Logf("mount %s: %.0f notifications, %.0f recalls acknowledged before the kernel had forgotten all, %.0f requests", m.Name,
			v["claudefs_fuse_notifications_total"], v["claudefs_client_forgets_late_total"], v["claudefs_fuse_requests_total"])
	}
	for n := range c.Nodes() {
		v, err := c.NodeMetrics(t.Context(), n+1)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("node %d: %.0f recalls, leases of sessions lapsed %.0f times", n+1, v["claudefs_raft_recalls_total"], v["claudefs_raft_lease_lapses_total"])
	}
	testkit.Eventually(t, "both mounts have the same", func() bool { return stressState(mounts[0]) == stressState(mounts[1]) },
		func() string { return stressState(mounts[0]) + "\nand\n" + stressState(mounts[1]) })
}

// stressState is all names, attributes and contents, as a mount has them.
func stressState(m *cluster.Mount) string {
	s := harness.SharedDir{}
	var b strings.Builder
	for d := range stressDirs {
		dir := fmt.Sprint("d", d)
		fmt.Fprintln(&b, harness.DescribeDir(s.Path(m, dir)))
		for n := range stressNames {
			path := s.Path(m, filepath.Join(dir, fmt.Sprint("n", n)))
			fmt.Fprintln(&b, filepath.Base(path), harness.DescribePath(path), harness.DescribeContent(path))
		}
	}
	return b.String()
}
