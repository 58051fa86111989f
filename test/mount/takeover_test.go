package mount

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/takeover"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var takeoverCount = flag.Int("takeover.count", 2, "takeovers in each form of TestTakeoverUnderLoad")

// awaitDaemon dials the takeover socket of a mount. A daemon in the foreground serves requests
// before it listens.
func awaitDaemon(t *testing.T, point string) (d *takeover.Daemon, err error) {
	t.Helper()
	m, _, err := mountinfo.At(point)
	must(t, err)
	testkit.Eventually(t, "the daemon listens", func() bool {
		d, err = takeover.Dial("/run/claudefs/mount-" + strings.ReplaceAll(m.Dev, ":", "-") + ".sock")
		return cfs.KindOf(err) != cfs.NotFound
	})
	return d, err
}

func dialDaemon(t *testing.T, point string) *takeover.Daemon {
	t.Helper()
	d, err := awaitDaemon(t, point)
	must(t, err)
	return d
}

func daemonPID(t *testing.T, point string) int {
	t.Helper()
	d := dialDaemon(t, point)
	d.Close(nil)
	return d.PID()
}

// takeoverCommand returns "cfs mount --takeover" for a mount, with the daemon's log in the mount's.
func takeoverCommand(t *testing.T, m *cluster.Mount, args ...string) *exec.Cmd {
	args = append([]string{"mount", "--takeover", m.Point, "--log-file", m.LogPath()}, args...)
	cmd := exec.Command(harness.Binary(t), args...)
	cmd.Env = append(os.Environ(), "CFS_NO_CONFIG=1")
	return cmd
}

// takeOver replaces the daemon of a mount, and waits for the old one to exit. The test's end kills
// the new one.
func takeOver(t *testing.T, m *cluster.Mount, args ...string) {
	t.Helper()
	old := daemonPID(t, m.Point)
	if out, err := takeoverCommand(t, m, args...).CombinedOutput(); err != nil {
		t.Fatalf("takeover: %v: %s", err, out)
	}
	daemon, err := os.FindProcess(daemonPID(t, m.Point))
	must(t, err)
	hung := time.AfterFunc(testkit.TimeLimit(harness.MountTimeout), func() { daemon.Kill() })
	t.Cleanup(func() { hung.Stop(); daemon.Kill(); daemon.Release() })
	testkit.Eventually(t, "the old daemon exits", func() bool {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", old))
		return err != nil || bytes.Contains(status, []byte("State:\tZ"))
	}, func() string { return harness.KernelStacks(old) })
}

// wantQuietLog fails if a daemon of the mount has logged an unexpected warning or error.
func wantQuietLog(t *testing.T, m *cluster.Mount, expected ...string) {
	t.Helper()
	log, err := os.ReadFile(m.LogPath())
	must(t, err)
	for line := range strings.Lines(string(log)) {
		if slices.ContainsFunc(expected, func(s string) bool { return strings.Contains(line, s) }) {
			continue
		}
		if strings.Contains(line, "level=ERROR") || strings.Contains(line, "level=WARN") && strings.Contains(line, "part=fuse") {
			t.Errorf("the log has %s", line)
		}
	}
}

// awaitContent waits for stores through a passthrough mapping, which are written in the background.
func awaitContent(t *testing.T, path string, want []byte) {
	t.Helper()
	testkit.Eventually(t, path+" has the stores", func() bool {
		got, err := os.ReadFile(path)
		return err == nil && bytes.Equal(got, want)
	})
}

// awaitBlocked waits until a thread of the locker is blocked in a FUSE request.
func (l *locker) awaitBlocked() {
	l.t.Helper()
	awaitKernelStack(l.t, l.cmd.Process.Pid, "fuse_setlk")
}

// wantWaiting fails if the locker has finished its last order.
func (l *locker) wantWaiting(who string) {
	l.t.Helper()
	select {
	case s := <-l.says:
		l.t.Fatalf("%s has stopped waiting for a held lock: %s", who, s)
	default:
	}
}

// startFSX exercises a file until the result is called, which returns the number of operations.
func startFSX(t *testing.T, path string, ops []fsx.Op) (stop func() int) {
	ctx, cancel := context.WithCancel(t.Context())
	cfg := fsx.Config{Seed: harness.NewSeed(t), Ops: ops, Duration: 24 * time.Hour, Paths: []string{path}}
	done, count := make(chan struct{}), 0
	go func() {
		defer close(done)
		var failure *fsx.Failure
		if count, failure = fsx.Run(ctx, cfg); !errors.Is(failure, context.Canceled) {
			t.Errorf("%v\nthe last operations:\n%s", failure, strings.Join(failure.Last, "\n"))
		}
	}()
	stop = func() int { cancel(); <-done; return count }
	t.Cleanup(func() { stop() })
	return stop
}

// TestTakeoverUnderLoad replaces the daemon while fsx runs, a process holds locks, and others wait
// for them on the same mount and on a second one.
func TestTakeoverUnderLoad(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	defer func(d time.Duration) { *harness.ChaosFlag = d }(*harness.ChaosFlag)
	// Extend the life of the mounts.
	*harness.ChaosFlag += time.Duration(*takeoverCount) * 3 * time.Second
	c := harness.Start(t, nil)
	b := harness.Mount(t, c, "b")
	t.Run("plain", func(t *testing.T) { takeOverUnderLoad(t, harness.Mount(t, c, "a"), b, fsx.All) })
	t.Run("passthrough", func(t *testing.T) {
		takeOverUnderLoad(t, harness.PassthroughMount(t, c, "p"), b, append(fsx.All, fsx.Rewrite))
	})
}

func takeOverUnderLoad(t *testing.T, a, b *cluster.Mount, ops []fsx.Op) {
	inA, inB := lockedFile(t, a, b, "locked-"+a.Name)
	holder, rival := newLocker(t, inA), newLocker(t, inB)
	holder.want("set exclusive 0 20", "ok")
	holder.want("flock exclusive", "ok")
	waiters := map[string]*locker{}
	for name, w := range map[string]struct{ path, order string }{
		"the local waiter":        {inA, "wait exclusive 0 10"},
		"the remote waiter":       {inB, "wait exclusive 10 10"},
		"the local flock waiter":  {inA, "flock-wait shared"},
		"the remote flock waiter": {inB, "flock-wait shared"},
		"the signaled waiter":     {inA, "wait exclusive 0 20"},
	} {
		waiters[name] = newLocker(t, w.path)
		defer waiters[name].end() // After the cleanup has killed the daemon, a close would block.
		waiters[name].order("%s", w.order)
		waiters[name].awaitBlocked()
	}

	stopFSX := startFSX(t, filepath.Join(a.Point, "fsx-"+a.Name), ops)
	var took []time.Duration
	for i := 0; i < *takeoverCount && !t.Failed(); i++ {
		start := time.Now()
		takeOver(t, a)
		took = append(took, time.Since(start))
		testkit.Eventually(t, "the new daemon serves fsx, and its metrics", func() bool {
			return t.Failed() || harness.Counters(t, a)["claudefs_fuse_requests_total"] >= 100
		})
		holder.want(fmt.Sprintf("write round%03d", i), "ok")
		rival.want("set shared 0 20", "EAGAIN")
		rival.want("flock shared", "EAGAIN")
		for name, w := range waiters {
			w.wantWaiting(name)
		}
	}
	slices.Sort(took)
	t.Logf("%d takeovers (median %v, longest %v) during %d operations of fsx",
		len(took), took[len(took)/2], took[len(took)-1], stopFSX())

	if got := waiters["the signaled waiter"].signalled(); got != "EINTR" {
		t.Errorf("a signal ends a wait with %s, want EINTR", got)
	}
	delete(waiters, "the signaled waiter")
	holder.end() // The last close releases both kinds of lock.
	for name, w := range waiters {
		if got := w.answer(); got != "ok" {
			t.Errorf("%s: %s, want the lock", name, got)
		}
	}
	waiters["the remote waiter"].want("read", fmt.Sprintf("round%03d", len(took)-1))
	wantQuietLog(t, a)
}

// openState is one of each kind of thing that a program can have open.
type openState struct {
	t                  *testing.T
	a, b               *cluster.Mount
	unlinked, appended *os.File
	dir                *os.File
	listed             []string
	mapped             []byte
	holder, waiter     *locker
}

const openStateNames = 300 // more than one READDIR returns

func newOpenState(t *testing.T, a, b *cluster.Mount) *openState {
	s := &openState{t: t, a: a, b: b}
	in := func(name string) string { return filepath.Join(a.Point, name) }
	must(t, os.Mkdir(in("dir"), 0o755))
	for i := range openStateNames {
		must(t, os.Symlink("x", in(fmt.Sprintf("dir/%0100d", i))))
	}
	s.dir = posixcheck.Open(t, in("dir"), os.O_RDONLY, 0)
	var err error
	s.listed, err = s.dir.Readdirnames(1)
	must(t, err)
	s.unlinked = posixcheck.Open(t, in("unlinked"), os.O_RDWR|os.O_CREATE, 0o644)
	s.appended = posixcheck.Open(t, in("appended"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	for _, f := range []*os.File{s.unlinked, s.appended} {
		_, err = f.WriteString("before")
		must(t, err)
	}
	must(t, os.Remove(in("unlinked")))
	s.mapped = store(t, in("mapped"), []byte("before......"))
	locked, _ := lockedFile(t, a, b, "locked")
	s.holder, s.waiter = newLocker(t, locked), newLocker(t, locked)
	s.holder.want("flock exclusive", "ok")
	s.waiter.order("flock-wait exclusive")
	s.waiter.awaitBlocked()
	return s
}

// check goes on using everything, and closes it.
func (s *openState) check() {
	t := s.t
	t.Helper()
	rest, err := s.dir.Readdirnames(-1)
	must(t, errors.Join(err, s.dir.Close()))
	names := slices.Concat(s.listed, rest)
	if slices.Sort(names); len(names) != openStateNames || len(slices.Compact(names)) != openStateNames {
		t.Errorf("the open directory lists %d names, want %d different ones", len(names), openStateNames)
	}
	for _, f := range []*os.File{s.unlinked, s.appended} {
		_, err = f.WriteString(" after")
		must(t, errors.Join(err, f.Sync()))
	}
	if got, err := io.ReadAll(io.NewSectionReader(s.unlinked, 0, 100)); err != nil || string(got) != "before after" {
		t.Errorf("the unlinked file has %q (%v)", got, err)
	}
	must(t, errors.Join(s.unlinked.Close(), s.appended.Close()))
	harness.WantContent(t, filepath.Join(s.b.Point, "appended"), []byte("before after"))

	copy(s.mapped[6:], " after")
	must(t, errors.Join(unix.Msync(s.mapped, unix.MS_SYNC), unix.Munmap(s.mapped)))
	awaitContent(t, filepath.Join(s.b.Point, "mapped"), []byte("before after"))

	rival := newLocker(t, filepath.Join(s.b.Point, "locked"))
	rival.want("flock shared", "EAGAIN")
	s.waiter.wantWaiting("the waiter")
	s.holder.want("flock none", "ok")
	if got := s.waiter.answer(); got != "ok" {
		t.Errorf("the waiter: %s, want the lock", got)
	}
	s.holder.end()
	s.waiter.end()
}

func TestTakeoverKeepsOpenFiles(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	takeOverOpenFiles(t, harness.Start(t, nil))
}

func takeOverOpenFiles(t *testing.T, c *cluster.Cluster) {
	whole := harness.Mount(t, c, "whole")
	must(t, os.Mkdir(filepath.Join(whole.Point, "sub"), 0o755))
	must(t, posixcheck.WriteFile(filepath.Join(whole.Point, "sub", "changed"), []byte("old")))
	a, b := harness.Mount(t, c, "a", "--path=/sub", "-o", "noatime"), harness.Mount(t, c, "b", "--path=/sub")
	must(t, os.Rename(filepath.Join(whole.Point, "sub"), filepath.Join(whole.Point, "moved")))
	s := newOpenState(t, a, b)
	changed := posixcheck.Open(t, filepath.Join(a.Point, "changed"), os.O_RDONLY, 0)
	pages, err := unix.Mmap(int(changed.Fd()), 0, 3, unix.PROT_READ, unix.MAP_SHARED)
	must(t, errors.Join(err, changed.Close()))
	if string(pages) != "old" {
		t.Fatalf("the mapping has %q", pages)
	}
	must(t, os.Mkdir(filepath.Join(b.Point, "listed"), 0o755))
	must(t, posixcheck.WriteFile(filepath.Join(b.Point, "listed", "closed"), []byte("old")))
	harness.WantContent(t, filepath.Join(a.Point, "listed", "closed"), []byte("old"))
	wantEntries := func(want int) {
		t.Helper()
		if got, err := os.ReadDir(filepath.Join(a.Point, "listed")); err != nil || len(got) != want {
			t.Errorf("the directory lists %v (%v), want %d entries", got, err, want)
		}
	}
	wantEntries(1)
	if _, err := os.Stat(filepath.Join(a.Point, "listed", "added")); !os.IsNotExist(err) {
		t.Fatalf("a missing file: %v", err)
	}

	takeOver(t, a)
	// The kernel must not use the pages, the listing or the negative entry of the old daemon.
	for _, name := range []string{"closed", "added"} {
		must(t, posixcheck.WriteFile(filepath.Join(b.Point, "listed", name), []byte("new")))
		harness.WantContent(t, filepath.Join(a.Point, "listed", name), []byte("new"))
	}
	wantEntries(2)
	s.check()
	// The old daemon's lease on the mapped file is gone, so its pages must be too.
	w := posixcheck.Open(t, filepath.Join(b.Point, "changed"), os.O_WRONLY, 0)
	_, err = w.WriteString("new")
	must(t, errors.Join(err, w.Close()))
	testkit.Eventually(t, "a mapping sees another mount's write", func() bool { return string(pages) == "new" })
	must(t, unix.Munmap(pages))

	// An unmount waits for the new daemon's final flush.
	must(t, posixcheck.WriteFile(filepath.Join(a.Point, "last"), []byte("words")))
	must(t, a.Unmount(t.Context()))
	harness.WantContent(t, filepath.Join(b.Point, "last"), []byte("words"))
	if log := cluster.Tail(a.LogPath(), 100); !strings.Contains(log, "took over the mount") {
		t.Errorf("the log does not mention the takeover:\n%s", log)
	}
	wantQuietLog(t, a)
}

func TestTakeoverKeepsPassthroughFiles(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	takeOverPassthroughFiles(t, harness.Start(t, nil))
}

func takeOverPassthroughFiles(t *testing.T, c *cluster.Cluster) {
	a, b := harness.PassthroughMount(t, c, "a"), harness.Mount(t, c, "b")
	in := func(m *cluster.Mount, name string) string { return filepath.Join(m.Point, name) }
	block := func(c byte) []byte { return bytes.Repeat([]byte{c}, 128<<10) }
	must(t, posixcheck.WriteFile(in(b, "cached"), block('c')))
	if _, stderr, err := harness.RunCFS(t, "cache", "warm", in(a, "cached")); err != nil {
		t.Fatal(err, stderr)
	}
	reader := posixcheck.Open(t, in(a, "cached"), os.O_RDONLY, 0)
	writer := posixcheck.Open(t, in(a, "cached"), os.O_RDWR, 0)
	shared, err := unix.Mmap(int(writer.Fd()), 0, 4096, unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, errors.Join(err, writer.Close()))
	shared[0] = '1'
	written := posixcheck.Open(t, in(a, "written"), os.O_RDWR|os.O_CREATE, 0o644)
	_, err = written.Write(slices.Concat(block('x'), block('y')))
	must(t, errors.Join(err, written.Sync()))
	_, err = written.WriteAt(block('z'), 128<<10)
	must(t, err)
	s := newOpenState(t, a, b)

	takeOver(t, a)
	// The new daemon knows which blocks the cluster has, so it does not overwrite this change.
	other := posixcheck.Open(t, in(b, "written"), os.O_WRONLY, 0)
	_, err = other.Write(block('b'))
	must(t, errors.Join(err, other.Close()))
	_, err = written.Write(block('w'))
	must(t, errors.Join(err, written.Close()))
	harness.WantContent(t, in(b, "written"), slices.Concat(block('b'), block('z'), block('w')))

	shared[1] = '2'
	want := append([]byte("12"), block('c')[2:]...)
	if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the reader gets %d bytes that start with %.4q (%v)", len(got), got, err)
	}
	harness.WantOnlyPassthrough(t, a)
	// The kernel fails an open with another backing file.
	harness.WantContent(t, in(a, "cached"), want)
	must(t, errors.Join(reader.Close(), unix.Munmap(shared)))
	awaitContent(t, in(b, "cached"), want)
	s.check()
	wantQuietLog(t, a, mappingWarning) // Both mounts have written to one file.
}

// TestFailedTakeovers checks that the old daemon goes on serving open files and locks.
func TestFailedTakeovers(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	a, b := harness.PassthroughMount(t, c, "a"), harness.Mount(t, c, "b", harness.PreferURing())
	s, pid := newOpenState(t, a, b), daemonPID(t, a.Point)
	wantRefusal := func(cmd *exec.Cmd, text string) {
		t.Helper()
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), text) {
			t.Errorf("%v: %v: %q, want an error with %q", cmd.Args, err, out, text)
		}
	}
	wantRefusal(takeoverCommand(t, a, "-o", "ro"), `option ro cannot change from "false" to "true"`)
	wantRefusal(takeoverCommand(t, a, "--path=/dir"), `--path cannot change from "/" to "/dir"`)
	wantRefusal(takeoverCommand(t, a, "--cluster-id=other"), "other")
	wantRefusal(takeoverCommand(t, a, "--transport=uring"), "cannot be combined with --transport uring")
	wantRefusal(exec.Command(harness.Binary(t), "mount", "--takeover", c.Dir()), "not a ClaudeFS mount point")
	stranger := takeoverCommand(t, a)
	stranger.Path, stranger.Dir = "/proc/self/fd/3", "/" // The binary's directory is root's alone.
	stranger.ExtraFiles = []*os.File{posixcheck.Open(t, harness.Binary(t), os.O_RDONLY, 0)}
	stranger.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	wantRefusal(stranger, "the mount belongs to user 0")
	if testkit.HasFUSEOverURing() {
		if _, err := awaitDaemon(t, b.Point); cfs.KindOf(err) != cfs.Unsupported {
			t.Errorf("the daemon of a mount over io_uring answers with %v", err)
		}
		wantRefusal(takeoverCommand(t, b), "mount again without --transport uring")
	}

	// This one fails with the state in its hands, as does each of the following.
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer busy.Close()
	wantRefusal(takeoverCommand(t, a, "--metrics", busy.Addr().String()), "in use")
	for _, cause := range []error{nil, errors.New("the state has an unknown version")} {
		d := dialDaemon(t, a.Point)
		state, err := d.Request()
		must(t, err)
		state.Close()
		d.Close(cause) // Without a cause, the daemon sees what it would after a crash.
	}
	// Neither process can open the cache directory now.
	label := filepath.Join(harness.CacheDir(c, "a"), "cluster")
	must(t, os.Rename(label, label+".moved"))
	wantRefusal(takeoverCommand(t, a), "not a ClaudeFS cache")

	s.check()
	must(t, os.Rename(label+".moved", label))
	log := cluster.Tail(a.LogPath(), 100)
	if n := strings.Count(log, "a takeover failed: resuming the mount"); n != 4 || daemonPID(t, a.Point) != pid {
		t.Errorf("the daemon has resumed %d times, want 4 in the same process:\n%s", n, log)
	}
	if harness.Counters(t, a)["claudefs_fuse_requests_total"] == 0 {
		t.Error("the resumed daemon counts no requests")
	}
	takeOver(t, a)
}

// hasGuard reports whether a guard process of the mount runs.
func hasGuard(t *testing.T, m *cluster.Mount) bool {
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	must(t, err)
	return slices.ContainsFunc(all, func(name string) bool {
		args, _ := os.ReadFile(name) // The process may have exited.
		return bytes.HasSuffix(args, []byte("cfs-guard\x00"+m.Point+"\x00"))
	})
}

// TestGuardOutlastsFailedTakeover checks the time in which the daemon waits for the cluster.
// Without a guard, the mount could hang if the daemon were killed then.
func TestGuardOutlastsFailedTakeover(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	m := harness.Mount(t, c, "a")
	d := dialDaemon(t, m.Point)
	if log := cluster.Tail(m.LogPath(), 100); strings.Contains(log, "cannot start the guard") {
		t.Skip(log)
	}
	state, err := d.Request()
	must(t, err)
	state.Close()
	stopWaiting := d.KeepWaiting()
	must(t, c.Pause(1))
	stopWaiting()
	d.Close(nil)
	testkit.Eventually(t, "the takeover fails", func() bool {
		return strings.Contains(cluster.Tail(m.LogPath(), 100), "a takeover failed")
	})
	if !hasGuard(t, m) {
		t.Error("the suspended mount has no guard")
	}
	must(t, c.Resume(1))
	must(t, posixcheck.WriteFile(filepath.Join(m.Point, "after"), []byte("resumed")))
}

// TestSuspendKeepsUnreportedError starts no process while the file is open, because a child would
// flush the inherited descriptor and so receive the error.
func TestSuspendKeepsUnreportedError(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Proxies = true })
	blockCommands := harness.RequestBlocker(c, func(r proxy.Request) bool { return r.Op == wire.OpCommand })
	m := harness.Mount(t, c, "a")
	path := filepath.Join(m.Point, "lost")
	f := posixcheck.Open(t, path, os.O_RDWR|os.O_CREATE, 0o644)
	_, err := f.Write([]byte{1})
	must(t, errors.Join(err, f.Sync()))
	blockCommands.Store(true)
	_, err = f.Write(posixcheck.Content(1, 200_000))
	must(t, err)
	testkit.Eventually(t, "the session ends", func() bool {
		var all wirepb.Answer
		query := wire.QueryToPB(&cfs.Query{Kind: cfs.QuerySessions})
		leader, err := c.Leader(t.Context())
		if err != nil || harness.Call(t, c, leader, wire.OpQuery, query, &all) != nil {
			return false
		}
		for _, s := range all.Sessions {
			if strings.Contains(string(s.Name), m.Point) {
				last := &wirepb.Heartbeat{Session: s.Id, Last: true}
				harness.Call(t, c, leader, wire.OpHeartbeat, last, new(wirepb.HeartbeatReply))
				return false
			}
		}
		return true
	})
	blockCommands.Store(false)

	d := dialDaemon(t, m.Point)
	state, err := d.Request()
	must(t, err)
	state.Close()
	d.Close(nil)
	if err := posixcheck.Open(t, path, os.O_RDONLY, 0).Sync(); !errors.Is(err, unix.EIO) {
		t.Errorf("the first fsync after a lost write returns %v, want EIO", err)
	}
}

// TestTakeoverUnderSystemd plays the service manager of a daemon.
func TestTakeoverUnderSystemd(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	m := harness.Mount(t, c, "a")
	socket := filepath.Join(filepath.Dir(c.Dir()), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	must(t, err)
	defer manager.Close()
	await := func(want string) {
		t.Helper()
		must(t, manager.SetReadDeadline(time.Now().Add(testkit.Timeout)))
		for buf := make([]byte, 100); ; {
			n, err := manager.Read(buf)
			if err != nil {
				t.Fatalf("waiting for %s: %v", want, err)
			}
			if string(buf[:n]) == want {
				return
			}
		}
	}
	daemonPID(t, m.Point)
	service := takeoverCommand(t, m, "--foreground")
	service.Env = append(service.Env, "NOTIFY_SOCKET="+socket, "WATCHDOG_USEC=4000000")
	service.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, service.Start())
	defer service.Process.Kill()
	await("READY=1")

	takeOver(t, m) // ExecReload, which gets no NOTIFY_SOCKET
	must(t, service.Wait())
	await(fmt.Sprintf("MAINPID=%d", daemonPID(t, m.Point)))
	// The old daemon has exited, so all messages after this marker are the new one's.
	_, err = manager.WriteTo([]byte("marker"), manager.LocalAddr())
	must(t, err)
	await("marker")
	await("WATCHDOG=1")
}
