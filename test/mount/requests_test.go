package mount

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	jobSteps = 100 // files or writes
	otherUID = 1234
)

// requests counts FUSE requests by operation.
type requests map[string]int

func requestsOf(t *testing.T, m *cluster.Mount) requests {
	samples, err := scrape.Read(t.Context(), m.Metrics, "")
	must(t, err)
	counts := requests{}
	for _, s := range samples {
		if s.Name == "claudefs_fuse_requests_total" {
			counts[strings.Split(s.Labels, `"`)[1]] = int(s.Value)
		}
	}
	delete(counts, "release") // Each open has one, but close does not wait for it.
	return counts
}

// wantRequests runs the steps of a job as a user, and checks the requests of each against limits.
func wantRequests(t *testing.T, job string, m *cluster.Mount, uid int, limits requests, step func(i int) error) {
	t.Helper()
	before, start := requestsOf(t, m), time.Now()
	posixcheck.AsUser(t, uid, func() (err error) {
		for i := 0; i < jobSteps && err == nil; i++ {
			err = step(i)
		}
		return err
	})
	// Cached attributes and leases may also time out during the job.
	timeouts, total := 5*(1+int(time.Since(start)/(500*time.Millisecond))), 0
	for op, n := range requestsOf(t, m) {
		n -= before[op]
		total += n
		limit := limits[op] * jobSteps
		if op == "getattr" || op == "getxattr" || op == "read" {
			limit += timeouts
		}
		if n > limit {
			t.Errorf("%s: %d %s requests for %d steps, want at most %d", job, n, op, jobSteps, limit)
		}
	}
	if total < jobSteps {
		t.Errorf("%s: only %d requests were counted", job, total)
	}
}

// withSample opens file i of a directory, calls fn and closes the file.
func withSample(dir, i, flags int, fn func(fd int) error) error {
	fd, err := unix.Openat(dir, strconv.Itoa(i), flags|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(fn(fd), unix.Close(fd))
}

func writeSample(dir, i, size int) error {
	return withSample(dir, i, unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC, func(fd int) error {
		_, err := unix.Write(fd, posixcheck.Content(uint64(i), size))
		return err
	})
}

func readSample(dir, i, size int) error {
	return withSample(dir, i, unix.O_RDONLY, func(fd int) error {
		got := make([]byte, size)
		_, err := unix.Read(fd, got)
		if err == nil && !bytes.Equal(got, posixcheck.Content(uint64(i), size)) {
			err = fmt.Errorf("file %d has the wrong content", i)
		}
		return err
	})
}

func TestFUSERequestsOfJobs(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	a, b := harness.TwoMounts(t, c)
	t.Run("4 kB files", func(t *testing.T) { checkDataset(t, c, a, b, 4000, 0) })
	t.Run("110 kB files", func(t *testing.T) { checkDataset(t, c, a, b, 110_000, 1) })
	t.Run("second epoch", func(t *testing.T) { checkSecondEpoch(t, c, a, b) })
	t.Run("log", func(t *testing.T) { checkLog(t, a, b) })
	t.Run("shared file", func(t *testing.T) { checkStrides(t, a, b) })
	t.Run("shared directory", func(t *testing.T) { checkSharedDirectory(t, a, b) })
}

func checkDataset(t *testing.T, c *cluster.Cluster, a, b *cluster.Mount, size, reads int) {
	path := "/" + strconv.Itoa(size)
	must(t, os.Mkdir(a.Point+path, 0o755))
	t.Run("ingest", func(t *testing.T) {
		dir := posixcheck.DirFD(t, a.Point+path)
		limits := requests{"lookup": 1, "create": 1, "getxattr": 1, "write": 1, "flush": 1}
		if !kernelAtLeast(t, 7, 3) {
			limits["getattr"] = 1 // A create makes these kernels forget the directory's permissions.
		}
		wantRequests(t, "ingest", a, 0, limits, func(i int) error { return writeSample(dir, i, size) })
	})
	harness.Remount(t, a) // Return the exclusive leases.
	harness.Admin(t, c, "snapshot", "create", path, "s")
	order := harness.NewRand(1, 0).Perm(jobSteps)
	for _, tc := range []struct {
		name, path         string
		uid, acls, flushes int
	}{
		{"owner", path, 0, 0, 1},
		{"other user", path, otherUID, 1, 1},
		{"snapshot", path + "/.snapshots/s", 0, 0, 0},
	} {
		harness.Remount(t, b)
		t.Run(tc.name, func(t *testing.T) {
			dir := posixcheck.DirFD(t, b.Point+tc.path)
			limits := requests{"lookup": 1, "getxattr": tc.acls, "open": 1, "read": reads, "flush": tc.flushes}
			wantRequests(t, "epoch", b, tc.uid, limits, func(i int) error { return readSample(dir, order[i], size) })
		})
	}
}

func checkLog(t *testing.T, a, b *cluster.Mount) {
	f := posixcheck.Open(t, a.Point+"/log", unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND, 0o755)
	line := func(i int) error {
		_, err := f.Write(posixcheck.Content(uint64(i), 100))
		return err
	}
	wantRequests(t, "alone", a, otherUID, requests{"write": 1}, line)
	watcher := posixcheck.Open(t, b.Point+"/log", unix.O_RDONLY, 0)
	wantRequests(t, "open elsewhere", a, otherUID, requests{"write": 1}, line)

	// The writer has cached that the file has no privileges.
	must(t, unix.Chmod(watcher.Name(), 0o4755))
	posixcheck.AsUser(t, otherUID, func() error { return line(0) })
	if mode := posixcheck.Stat(t, watcher.Name()).Mode; mode&unix.S_ISUID != 0 {
		t.Errorf("a write after another mount's chmod left mode %o", mode)
	}
}

func checkStrides(t *testing.T, a, b *cluster.Mount) {
	const size = 47_008
	rank := func(m *cluster.Mount, r int) func(int) error {
		f := posixcheck.Open(t, m.Point+"/strided", unix.O_WRONLY|unix.O_CREAT, 0o644)
		return func(i int) error {
			_, err := f.WriteAt(posixcheck.Content(uint64(i), size), int64((2*i+r)*size))
			return err
		}
	}
	first, second := rank(a, 0), rank(b, 1)
	// The page cache sends a partial first page on its own.
	wantRequests(t, "first opener", a, 0, requests{"write": 2}, first)
	limits := requests{"write": 1}
	if !hasDirectMaps(t) {
		limits["write"] = 2
	}
	wantRequests(t, "later opener", b, 0, limits, second)
}

// hasDirectMaps reports whether write-shared files bypass the page cache (Linux 6.6).
func hasDirectMaps(t *testing.T) bool { return kernelAtLeast(t, 6, 6) }

func kernelAtLeast(t *testing.T, major, minor int) bool {
	var gotMajor, gotMinor int
	_, err := fmt.Sscanf(harness.Output(t, "uname", "-r"), "%d.%d", &gotMajor, &gotMinor)
	must(t, err)
	return gotMajor > major || gotMajor == major && gotMinor >= minor
}

// checkSharedDirectory alternates between two mounts, so that each change invalidates the
// directory's attributes on the other one.
func checkSharedDirectory(t *testing.T, a, b *cluster.Mount) {
	const size = 3901
	must(t, os.Mkdir(a.Point+"/shared", 0o755))
	here, there := posixcheck.DirFD(t, a.Point+"/shared"), posixcheck.DirFD(t, b.Point+"/shared")
	limits := requests{"getattr": 1, "lookup": 1, "create": 1, "getxattr": 1, "write": 1, "flush": 1}
	wantRequests(t, "create", a, 0, limits, func(i int) error {
		return errors.Join(writeSample(here, i, size), writeSample(there, jobSteps+i, size))
	})
	// While the writer has a file's exclusive lease, LOOKUP returns attributes without a TTL.
	limits = requests{"getattr": 2, "lookup": 1, "open": 1, "flush": 1}
	wantRequests(t, "read", a, 0, limits, func(i int) error { return readSample(here, jobSteps+i, size) })
	wantRequests(t, "remove", a, 0, requests{"getattr": 1, "lookup": 1, "unlink": 1}, func(i int) error {
		return errors.Join(unix.Unlinkat(here, strconv.Itoa(i), 0), unix.Unlinkat(there, strconv.Itoa(jobSteps+i), 0))
	})
}

// checkSecondEpoch reads files again after another mount has set their access times.
func checkSecondEpoch(t *testing.T, c *cluster.Cluster, a, b *cluster.Mount) {
	const size = 110_000
	must(t, os.Mkdir(a.Point+"/epochs", 0o755))
	for i := range jobSteps {
		must(t, os.WriteFile(a.Point+"/epochs/"+strconv.Itoa(i), posixcheck.Content(uint64(i), size), 0o644))
	}
	// close does not wait for RELEASE. A reader that overtakes it sees a file that is still open for
	// writing, and does not keep its pages.
	harness.Remount(t, a)
	read := posixcheck.DirFD(t, b.Point+"/epochs")
	for i := range jobSteps {
		readAndPin(t, read, i, size)
	}
	other := harness.Mount(t, c, "other")
	harness.Shell(t, other.Point, "cat epochs/* >/dev/null")
	must(t, other.Unmount(t.Context()))
	if st := posixcheck.Stat(t, a.Point+"/epochs/0"); st.Atim.Nano() <= st.Mtim.Nano() {
		t.Fatal("the access time has not advanced")
	}
	limits := requests{"lookup": 1, "getattr": 1, "open": 1, "flush": 1}
	wantRequests(t, "second epoch", b, 0, limits, func(i int) error { return readSample(read, i, size) })
}

// readAndPin reads a file, and keeps its cached pages until the test ends, because some machines
// reclaim them although memory is free. A pipe refers to the pages without keeping the file open,
// and an invalidation still removes them from the cache.
func readAndPin(t *testing.T, dir, i, size int) {
	r, w, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { must(t, errors.Join(r.Close(), w.Close())) })
	_, err = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, size)
	must(t, err)
	must(t, withSample(dir, i, unix.O_RDONLY, func(fd int) error {
		n, err := unix.Splice(fd, nil, int(w.Fd()), nil, size, 0)
		if err == nil && n != int64(size) {
			err = fmt.Errorf("spliced %d of %d bytes of file %d", n, size, i)
		}
		return err
	}))
}
