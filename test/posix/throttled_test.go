package posix

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// cpuQuota is a control group that gives its processes a tenth of a CPU.
type cpuQuota struct{ dir string }

// throttle moves a process into a new cpuQuota until the test ends.
func throttle(t *testing.T, pid int) cpuQuota {
	t.Helper()
	root, limit, value := "/sys/fs/cgroup", "cpu.max", "10000 100000"
	if _, v1, _ := mountinfo.At(root + "/cpu"); v1 {
		root, limit, value = root+"/cpu", "cpu.cfs_quota_us", "10000"
	}
	dir, err := os.MkdirTemp(root, "claudefs-test-")
	if err != nil {
		t.Skipf("cannot create a control group: %v", err)
	}
	t.Cleanup(func() { must(t, os.Remove(dir)) })
	if err := os.WriteFile(filepath.Join(dir, limit), []byte(value), 0); err != nil {
		t.Skipf("the control group has no CPU quota: %v", err)
	}
	join := func(group string) { must(t, os.WriteFile(group+"/cgroup.procs", []byte(strconv.Itoa(pid)), 0)) }
	join(dir)
	t.Cleanup(func() {
		// The daemon may have started a helper meanwhile.
		procs, err := os.ReadFile(dir + "/cgroup.procs")
		must(t, err)
		for member := range strings.FieldsSeq(string(procs)) {
			must(t, os.WriteFile(root+"/cgroup.procs", []byte(member), 0))
		}
	})
	return cpuQuota{dir}
}

// stops returns how often the quota has stopped the group.
func (q cpuQuota) stops(t *testing.T) (n int) {
	stat, err := os.ReadFile(q.dir + "/cpu.stat")
	must(t, err)
	_, rest, _ := strings.Cut(string(stat), "nr_throttled ")
	_, err = fmt.Sscan(rest, &n)
	must(t, err)
	return n
}

// A racedChange is made on one mount while threads of another keep using its file.
type racedChange struct {
	name string
	// change makes change number n, and seen returns the number of the last one that it sees.
	change func(dir string, n int) error
	seen   func(dir string, open *os.File, n int) (int, error)
}

var racedChanges = []racedChange{
	{
		"owner",
		func(dir string, n int) error { return os.Chown(dir+"/f", n, -1) },
		func(dir string, _ *os.File, _ int) (int, error) {
			var st unix.Stat_t
			err := unix.Stat(dir+"/f", &st)
			return int(st.Uid), err
		},
	},
	{
		"size",
		func(dir string, _ int) error {
			return harness.WithFile(dir+"/f", os.O_WRONLY|os.O_APPEND, func(f *os.File) error {
				_, err := f.WriteString("x")
				return err
			})
		},
		func(_ string, open *os.File, _ int) (int, error) {
			end, err := open.Seek(0, unix.SEEK_END)
			return int(end), err
		},
	},
	{
		"name",
		func(dir string, n int) error {
			return os.Rename(fmt.Sprint(dir, "/name", n-1), fmt.Sprint(dir, "/name", n))
		},
		func(dir string, _ *os.File, n int) (int, error) {
			// Looking at the current name keeps a revalidation in flight for the next change.
			_ = unix.Access(fmt.Sprint(dir, "/name", n), unix.F_OK)
			if unix.Access(fmt.Sprint(dir, "/name", n-1), unix.F_OK) == nil {
				return n - 1, nil
			}
			return n, nil
		},
	},
}

// run makes the changes through a, and checks that no call through b misses one that has returned.
func (rc racedChange) run(t *testing.T, a, b *cluster.Mount) {
	const changes = 12
	here, there := filepath.Join(a.Point, rc.name), filepath.Join(b.Point, rc.name)
	must(t, os.Mkdir(here, 0o755))
	must(t, os.WriteFile(here+"/f", nil, 0o644))
	must(t, os.WriteFile(here+"/name0", nil, 0o644))
	open, err := os.Open(there + "/f")
	must(t, err)
	defer open.Close()
	var done atomic.Int64
	check := func() {
		want := int(done.Load())
		if got, err := rc.seen(there, open, want); err != nil || got < want {
			t.Errorf("a call saw change %d after change %d had returned: %v", got, want, err)
		}
	}
	// The kernel stores the reply to this call even after an invalidation.
	touch := func() {
		if err := os.Chtimes(there+"/f", time.Unix(1, 0), time.Time{}); err != nil {
			t.Error(err)
		}
	}
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for _, call := range []func(){check, check, touch} {
		wg.Go(func() {
			for !stop.Load() && !t.Failed() {
				call()
			}
		})
	}
	for n := 1; n <= changes; n++ {
		must(t, rc.change(here, n))
		done.Store(int64(n))
		check()
	}
}

// TestThrottledMountIsCoherent stops a daemon for 90 ms in every 100, at any point of a request or
// a recall.
func TestThrottledMountIsCoherent(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	quotas := []cpuQuota{throttle(t, a.Process.PID), throttle(t, b.Process.PID)}
	for i, look := range looks {
		for j, action := range actions {
			if !*coherenceFlag && j%len(looks) != i {
				continue
			}
			t.Run(look.name+" after "+action.name, func(t *testing.T) {
				scene, pair := harness.SharedDir{Name: fmt.Sprintf("scene-%d-%d", i, j)}, []*cluster.Mount{a, b}
				coherent(t, scene, pair[j%2], pair[1-j%2], pair[j/2%2], look.open, action.do)
			})
		}
	}
	for _, rc := range racedChanges {
		t.Run("racing "+rc.name, func(t *testing.T) { rc.run(t, a, b) })
	}
	if stops := quotas[0].stops(t) + quotas[1].stops(t); stops == 0 {
		t.Error("the quotas have never stopped a daemon")
	} else {
		t.Logf("the quotas have stopped the daemons %d times", stops)
	}
}
