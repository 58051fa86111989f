package mount

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// startJob starts a shell, and returns a function that reports whether a command succeeds in it.
func startJob(t *testing.T) (succeeds func(format string, args ...any) bool) {
	return startShell(t, nil).succeeds
}

func wantEIO(t *testing.T, what string, err error) {
	t.Helper()
	posixcheck.WantErrno(t, what, err, unix.EIO)
}

// wantEIOTwice checks that no call uses an error up.
func wantEIOTwice(t *testing.T, what string, call func() error) {
	t.Helper()
	wantEIO(t, what, call())
	wantEIO(t, what+", again", call())
}

func writeTo(t *testing.T, f *os.File, data []byte) {
	t.Helper()
	_, err := f.Write(data)
	must(t, err)
}

func TestRecoveredMountReportsLosses(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	other := harness.Mount(t, c, "other").Point
	t.Run("closed files", func(t *testing.T) { loseClosedFiles(t, c, other) })
	t.Run("open files", func(t *testing.T) { loseOpenFiles(t, c, other) })
	t.Run("passthrough", func(t *testing.T) { losePassthroughFiles(t, c) })
}

func loseClosedFiles(t *testing.T, c *cluster.Cluster, other string) {
	must(t, errors.Join(os.Mkdir(other+"/apart", 0o755), os.Chmod(other+"/apart", 0o777)))
	m, data := newRecoverable(t, c), posixcheck.Content(1, 1<<20)
	second, takeOver, third, fourth := m.prepare(), m.prepare("--takeover"), m.prepare(), m.prepare()
	monitor, job := startJob(t), startJob(t)
	at := func(name string) string { return m.point + "/d/" + name }
	must(t, os.Mkdir(at(""), 0o755))
	dir, files := m.open("d", os.O_RDONLY), map[string]*os.File{}
	for _, name := range []string{"new", "removed", "elsewhere", "log", "log2", "whole", "tmp", "config"} {
		files[name] = m.open("d/"+name, os.O_WRONLY|os.O_CREATE)
	}
	for _, name := range []string{"log", "log2", "whole", "tmp", "config"} {
		_, err := files[name].WriteString(name)
		must(t, errors.Join(err, files[name].Sync()))
	}
	must(t, errors.Join(files["tmp"].Close(), files["config"].Close()))

	// The paused server cannot store the data, so neither it nor the rename is ever sent for a commit.
	must(t, c.Pause(1))
	for _, name := range []string{"new", "removed", "elsewhere", "log", "log2"} {
		writeTo(t, files[name], data)
		must(t, files[name].Close())
	}
	must(t, os.Rename(at("tmp"), at("config")))
	_ = m.signal(unix.SIGKILL)
	must(t, c.Resume(1))
	second()

	harness.AwaitText(t, c, "events", m.point+`" lost work with its daemon (files and directories with unsynced changes: 8,`)
	// Without a session of its own, it would be a step of root's job.
	const asOther = "setsid -w setpriv --reuid 1002"
	if !job("cd %s/apart && "+asOther+" touch by-another-user", m.point) {
		t.Error("another user's new name must not fail")
	}
	if job("touch %s/apart/done", m.point) || job("rm %s", at("whole")) {
		t.Error("the writer's changes must fail, in any directory")
	}
	if monitor(asOther+" sync %s", at("log")) || !monitor(asOther+" sync %s %s", at("whole"), at("")) {
		t.Error("another job's fsync must fail for a lost file alone")
	}
	wantEIOTwice(t, "fsync of a file that was to be replaced", func() error { return harness.SyncPath(at("config")) })
	for _, next := range []func(){func() {}, takeOver, func() { _ = m.signal(unix.SIGKILL); third() }} {
		next()
		wantEIOTwice(t, "fsync of the directory", dir.Sync)
		wantEIOTwice(t, "fsync of a lost file", func() error { return harness.SyncPath(at("log2")) })
		must(t, files["whole"].Sync())
	}
	cleared, err := exec.Command(harness.Binary(t), "losses", "clear", m.point).CombinedOutput()
	if text := string(cleared); err != nil || !strings.Contains(text, "unreadable  "+at("new")) || strings.Contains(text, at("log")) {
		t.Errorf("clearing must name exactly the files that stay unreadable: %s%v", cleared, err)
	}
	must(t, errors.Join(os.Rename(at("log2"), at("log3")), os.Link(at("log"), at("log4")), harness.SyncPath(at("config"))))
	for _, next := range []func(){func() {}, func() { _ = m.signal(unix.SIGKILL); fourth() }} {
		next()
		_, err := os.ReadFile(at("new"))
		wantEIO(t, "read of an incomplete file", err)
		wantEIO(t, "its rename", os.Rename(at("new"), at("published")))
		wantEIO(t, "its link", os.Link(at("new"), at("published")))
		appending := m.open("d/new", os.O_WRONLY|os.O_APPEND)
		_, err = appending.WriteString("x")
		wantEIO(t, "an append to it", err)
		wantEIO(t, "its fsync", appending.Sync())
		harness.WantContent(t, at("log"), []byte("log"))
		must(t, errors.Join(appending.Close(), files["whole"].Sync(), dir.Sync()))
	}

	must(t, errors.Join(os.Remove(at("removed")), posixcheck.WriteFile(other+"/d/elsewhere", data)))
	harness.WantContent(t, at("elsewhere"), data)
	must(t, errors.Join(os.WriteFile(at("new"), data, 0), harness.SyncPath(at("new")), os.Rename(at("new"), at("published"))))
	harness.WantContent(t, other+"/d/published", data)
	if out, err := exec.Command(harness.Binary(t), "losses", m.point).CombinedOutput(); err != nil || strings.Contains(string(out), "/d/removed") {
		t.Errorf("the losses after the removal of a lost file: %s%v", out, err)
	}
}

// Only a handle that has lost writes fails.
func loseOpenFiles(t *testing.T, c *cluster.Cluster, other string) {
	m := newRecoverable(t, c)
	next := m.prepare()
	clean, dirty := m.open("clean", os.O_RDWR|os.O_CREATE), m.open("dirty", os.O_WRONLY|os.O_CREATE)
	writeTo(t, clean, []byte("before "))
	must(t, errors.Join(clean.Sync(), dirty.Sync()))
	writeTo(t, dirty, []byte("lost"))
	_ = m.signal(unix.SIGKILL)
	next()
	wantEIOTwice(t, "mkdir", func() error { return os.Mkdir(m.point+"/later", 0o755) })
	writeTo(t, clean, []byte("after"))
	must(t, clean.Close())
	harness.WantContent(t, other+"/clean", []byte("before after"))
	wantEIO(t, "close", dirty.Close())
}

func losePassthroughFiles(t *testing.T, c *cluster.Cluster) {
	m := newRecoverable(t, c, "--cache-dir", harness.CacheDir(c, "losses"), "--write-passthrough")
	next := m.prepare()
	unsynced, synced := m.open("unsynced", os.O_WRONLY|os.O_CREATE), m.open("synced", os.O_WRONLY|os.O_CREATE)
	writeTo(t, synced, []byte("kept"))
	must(t, synced.Sync())
	writeTo(t, synced, []byte("lost"))
	writeTo(t, unsynced, []byte("lost"))
	_ = m.signal(unix.SIGKILL)
	next()
	wantEIO(t, "close", synced.Close())
	wantEIO(t, "close", unsynced.Close())
	wantEIOTwice(t, "rename", func() error { return os.Rename(m.point+"/synced", m.point+"/published") })
	harness.ClearLosses(t, m.point)
	wantEIOTwice(t, "rename of an incomplete file", func() error { return os.Rename(m.point+"/unsynced", m.point+"/published") })
	must(t, os.Rename(m.point+"/synced", m.point+"/published"))
}

// lockKinds has a function for each kind of lock that sets or removes one without waiting.
var lockKinds = map[string]func(f *os.File, typ int16) error{
	"flock": func(f *os.File, typ int16) error {
		how := map[int16]int{unix.F_RDLCK: unix.LOCK_SH, unix.F_WRLCK: unix.LOCK_EX, unix.F_UNLCK: unix.LOCK_UN}[typ]
		return unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
	},
	"posix": func(f *os.File, typ int16) error { return harness.SetLock(f, unix.F_SETLK, typ) },
	"ofd":   func(f *os.File, typ int16) error { return harness.SetLock(f, unix.F_OFD_SETLK, typ) },
}

func TestRecoveryResumesLocks(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	other := harness.Mount(t, c, "other").Point
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		t.Run(unix.SignalName(signal), func(t *testing.T) { resumeLocks(t, c, other, signal) })
	}
	t.Run("waiter", func(t *testing.T) { resumeLockWait(t, c, other) })
	t.Run("taken", func(t *testing.T) { loseLocks(t, c, other) })
}

func resumeLocks(t *testing.T, c *cluster.Cluster, other string, signal unix.Signal) {
	m := newRecoverable(t, c, "--keep-mounted")
	successors, files := []func(){m.prepare(), m.prepare()}, map[string]*os.File{}
	for kind, lock := range lockKinds {
		for _, end := range []string{"unlock", "close", "dirty unlock", "dirty close", "before"} {
			f := m.open(fmt.Sprint(signal, kind, end), os.O_RDWR|os.O_CREATE)
			must(t, lock(f, unix.F_WRLCK))
			files[kind+end] = f
		}
		must(t, lock(files[kind+"before"], unix.F_UNLCK))
	}
	for _, next := range successors {
		for kind := range lockKinds { // A crash makes these handles fail, but they keep their locks.
			_, _ = io.WriteString(files[kind+"dirty unlock"], "x")
			_, _ = io.WriteString(files[kind+"dirty close"], "x")
		}
		_ = m.signal(signal)
		next()
	}
	harness.ClearLosses(t, m.point)
	for kind, lock := range lockKinds {
		writeTo(t, files[kind+"unlock"], []byte("under the lock"))
		for end, release := range map[string]func(*os.File) error{
			"unlock": func(f *os.File) error { return lock(f, unix.F_UNLCK) }, "close": (*os.File).Close,
		} {
			for _, end := range []string{end, "dirty " + end} {
				rival := posixcheck.Open(t, other+"/"+fmt.Sprint(signal, kind, end), os.O_RDWR, 0)
				posixcheck.WantErrno(t, kind+" before "+end, lock(rival, unix.F_RDLCK), unix.EAGAIN)
				if err := release(files[kind+end]); err != nil && (signal != unix.SIGKILL || end != "dirty close") {
					t.Errorf("%s, %s: %v", kind, end, err)
				}
				testkit.Eventually(t, kind+" after "+end, func() bool { return lock(rival, unix.F_WRLCK) == nil })
			}
		}
		must(t, lock(posixcheck.Open(t, other+"/"+fmt.Sprint(signal, kind, "before"), os.O_RDWR, 0), unix.F_WRLCK))
	}
}

func resumeLockWait(t *testing.T, c *cluster.Cluster, other string) {
	m := newRecoverable(t, c, "--keep-mounted")
	next, waiter, locked := m.prepare(), m.open("awaited", os.O_RDWR|os.O_CREATE), make(chan error)
	holder := posixcheck.Open(t, other+"/awaited", os.O_RDWR, 0)
	must(t, unix.Flock(int(holder.Fd()), unix.LOCK_EX))
	go func() { locked <- unix.Flock(int(waiter.Fd()), unix.LOCK_EX) }()
	awaitKernelStack(t, os.Getpid(), "fuse_setlk")
	must(t, m.signal(unix.SIGTERM))
	next()
	must(t, holder.Close())
	if err := <-locked; err != nil && !errors.Is(err, unix.ECONNABORTED) { // before Linux 6.9
		t.Errorf("the wait for a lock: %v", err)
	}
}

func loseLocks(t *testing.T, c *cluster.Cluster, other string) {
	m := newRecoverable(t, c)
	next, takeOver := m.prepare(), m.prepare("--takeover")
	var holders []*os.File
	for kind, lock := range lockKinds {
		f := m.open(kind, os.O_RDWR|os.O_CREATE)
		must(t, lock(f, unix.F_WRLCK))
		holders = append(holders, f)
	}
	data := m.open("data", os.O_RDWR|os.O_CREATE)
	writeTo(t, data, []byte("first"))
	must(t, data.Sync())
	rival, overwritten := startJob(t), m.open("overwritten", os.O_RDWR|os.O_CREATE)
	must(t, overwritten.Sync())
	session := regexp.MustCompile(`(?m)^\s*(\d+)\s.*` + m.point).FindStringSubmatch(harness.Admin(t, c, "sessions"))[1]
	// The test cannot fork while the mount has no daemon.
	expire := fmt.Sprintf("%s admin --tls=off --server %s session expire %s", harness.Binary(t), c.Addrs()[0], session)
	_ = m.signal(unix.SIGKILL)
	if !rival("%s && flock -n %[2]s/flock true && echo newer >%[2]s/overwritten", expire, other) {
		t.Error("another mount cannot take the lock")
	}
	next()
	wantEIO(t, "fsync of a handle that may have stale mapped pages", overwritten.Sync())
	for i, holder := range holders {
		_, err := data.WriteString("second")
		for what, err := range map[string]error{
			"write": err, "truncate": data.Truncate(0), "chmod": data.Chmod(0o600), "fallocate": unix.Fallocate(int(data.Fd()), 0, 0, 99),
			"setxattr": unix.Setxattr(data.Name(), "user.a", nil, 0), "create": os.WriteFile(m.point+"/new", nil, 0o644),
			"rename": os.Rename(data.Name(), m.point+"/new"), "unlink": unix.Unlink(data.Name()),
		} {
			wantEIO(t, fmt.Sprint(what, " with ", len(holders)-i, " holders"), err)
		}
		m.wantRead(data, []byte("first"))
		if i == 0 {
			takeOver()
		}
		wantEIO(t, "close of a holder", holder.Close())
	}
	writeTo(t, data, []byte(" third"))
	must(t, data.Close())
	harness.WantContent(t, other+"/data", []byte("first third"))
	harness.AwaitText(t, c, "events", "locked files: 3")
}
