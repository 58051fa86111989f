package mount

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestUnmountEndsTheSession: nobody waits for the leases of a mount that has gone.
func TestUnmountEndsTheSession(t *testing.T) {
	c := harness.Start(t, nil)
	m := harness.Mount(t, c, "a")
	if sessions := harness.Admin(t, c, "sessions"); !strings.Contains(sessions, m.Point) {
		t.Fatalf("the mount has no session:\n%s", sessions)
	}
	must(t, m.Unmount(t.Context()))
	if sessions := harness.Admin(t, c, "sessions"); strings.Contains(sessions, m.Point) {
		t.Errorf("the session outlives its mount:\n%s", sessions)
	}
}

func TestTwoMountsSeeEachOther(t *testing.T) {
	testkit.Smoke(t)
	c := harness.Start(t, nil)
	a, b := harness.Mount(t, c, "a"), harness.Mount(t, c, "b")
	inA, inB := filepath.Join(a.Point, "shared"), filepath.Join(b.Point, "shared")

	// Close-to-open: what was closed before is read by whoever opens after, whatever is cached.
	for i, n := range []int{100, 5000, 5000, 3 << 20, 10} {
		writer, reader := inA, inB
		if i%2 == 1 {
			writer, reader = inB, inA
		}
		data := posixcheck.Content(uint64(i), n)
		if err := posixcheck.WriteFile(writer, data); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			testkit.Eventually(t, "a new name is seen by the other mount", func() bool { _, err := os.Stat(reader); return err == nil })
		}
		got, err := os.ReadFile(reader)
		if err != nil || !bytes.Equal(got, data) {
			t.Fatalf("write %d: the other mount reads %d of %d bytes, right: %v, %v", i, len(got), len(data), bytes.Equal(got, data), err)
		}
	}

	// An append by one and then the other.
	for _, path := range []string{inA, inB} {
		f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString("more"); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(inA); err != nil || string(got[10:]) != "moremore" {
		t.Errorf("after an append by each: %q, %v", got, err)
	}

	// Names: made, renamed and removed.
	if err := os.Mkdir(filepath.Join(a.Point, "dir"), 0o755); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a new directory is seen by the other mount", func() bool { _, err := os.ReadDir(filepath.Join(b.Point, "dir")); return err == nil })
	if err := os.Rename(inB, filepath.Join(b.Point, "dir", "moved")); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a rename is seen by the other mount", func() bool {
		_, gone := os.Stat(inA)
		_, here := os.Stat(filepath.Join(a.Point, "dir", "moved"))
		return errors.Is(gone, os.ErrNotExist) && here == nil
	})
	if err := os.RemoveAll(filepath.Join(a.Point, "dir")); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a removal is seen by the other mount", func() bool {
		list, err := os.ReadDir(b.Point)
		return err == nil && len(list) == 0
	})
}

// The leader dies while several programs write: no call fails, and what was
// acknowledged is there.
func TestLeaderKilledUnderWrites(t *testing.T) {
	testkit.Long(t)
	c := harness.Start(t, nil)
	m := harness.Mount(t, c, "mnt")
	const writers = 4
	var (
		mu    sync.Mutex
		sums  = map[string][sha256.Size]byte{}
		stop  = make(chan struct{})
		tasks sync.WaitGroup
		worst time.Duration
	)
	for w := range writers {
		tasks.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				rel := fmt.Sprintf("w%d-%d", w, i)
				data := posixcheck.Content(uint64(w<<12|i), []int{700, 30000, 300000}[i%3])
				begun := time.Now()
				if err := posixcheck.WriteFile(filepath.Join(m.Point, rel), data); err != nil {
					t.Errorf("write %s: %v", rel, err)
					return
				}
				mu.Lock()
				sums[rel] = sha256.Sum256(data)
				worst = max(worst, time.Since(begun))
				mu.Unlock()
			}
		})
	}
	stopWriters := sync.OnceFunc(func() { close(stop); tasks.Wait() })
	defer stopWriters()
	awaitWrites := func() {
		written := func() int {
			mu.Lock()
			defer mu.Unlock()
			return len(sums)
		}
		goal := written() + 10*writers
		testkit.Eventually(t, "the writers make progress", func() bool { return written() >= goal || t.Failed() })
	}
	awaitWrites()
	leader, err := c.WaitLeader(t.Context())
	must(t, err)
	must(t, c.Kill(leader))
	must(t, c.WaitUsable(t.Context()))
	awaitWrites()
	must(t, c.Restart(t.Context(), leader))
	awaitWrites()
	stopWriters()
	t.Logf("%d files were written across the death of node %d, the slowest in %v", len(sums), leader, worst)
	harness.Remount(t, m)
	for rel, want := range sums {
		if got, _, err := harness.HashFile(filepath.Join(m.Point, rel)); err != nil || got != want {
			t.Errorf("%s: right: %v, %v", rel, got == want, err)
		}
	}
	list, err := os.ReadDir(m.Point)
	if err != nil || len(list) != len(sums) {
		t.Errorf("%d names for %d files, %v", len(list), len(sums), err)
	}
}

// killAtStart kills a daemon some time after its mount has appeared, and returns the mount point.
func killAtStart(t *testing.T, c *cluster.Cluster, delay time.Duration, args ...string) string {
	point, daemon := harness.StartDaemon(t, c.Addrs(), args...)
	for begun, mounted := time.Now(), false; !mounted && time.Since(begun) < testkit.Timeout; {
		table, err := os.ReadFile("/proc/self/mounts")
		must(t, err)
		mounted = bytes.Contains(table, []byte(" "+point+" "))
	}
	time.Sleep(delay)
	must(t, daemon.Kill())
	return point
}

// TestMountKilledAtStart kills daemons before, while and after they make their mount recoverable.
// The next daemon must recover or replace each mount.
func TestMountKilledAtStart(t *testing.T) {
	c := harness.Start(t, nil)
	for i := range 20 {
		point := killAtStart(t, c, time.Duration(i)*time.Millisecond)
		next := mountAgain(t, c, point)
		must(t, os.Mkdir(fmt.Sprint(point, "/", i), 0o755))
		must(t, next.signal(unix.SIGTERM))
	}
}

// TestMountOverURingKilledAtStart checks that such a mount fails calls instead of blocking them.
func TestMountOverURingKilledAtStart(t *testing.T) {
	c := harness.Start(t, nil)
	for i := range 20 {
		point := killAtStart(t, c, time.Duration(i)*time.Millisecond, harness.OverURing)
		looked := make(chan error, 1)
		go func() {
			var err error
			for err == nil || mountinfo.IsDying(err) {
				err = unix.Statfs(point, new(unix.Statfs_t))
			}
			looked <- err
		}()
		select {
		case err := <-looked:
			if !errors.Is(err, unix.ENOTCONN) {
				t.Errorf("the mount of a daemon killed at start: %v", err)
			}
		case <-time.After(testkit.Timeout):
			t.Fatalf("a mount hangs whose daemon was killed when it was %d ms old", i)
		}
	}
}
