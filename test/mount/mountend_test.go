package mount

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// store makes a file through a mapping, which stays for the rest of the test.
func store(t *testing.T, path string, data []byte) []byte {
	t.Helper()
	f := posixcheck.Open(t, path, os.O_RDWR|os.O_CREATE, 0o644)
	must(t, f.Truncate(int64(len(data))))
	mem, err := unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, errors.Join(err, f.Close()))
	t.Cleanup(func() { unix.Munmap(mem) })
	copy(mem, data)
	return mem
}

// endBy sends a daemon a signal, and waits for its end.
func endBy(t *testing.T, daemon *os.Process, sig unix.Signal) *os.ProcessState {
	t.Helper()
	must(t, daemon.Signal(sig))
	ended := make(chan *os.ProcessState, 1)
	go func() { state, _ := daemon.Wait(); ended <- state }()
	select {
	case state := <-ended:
		return state
	case <-time.After(testkit.Timeout / 2):
		t.Fatalf("the process does not end:\n%s", harness.KernelStacks(daemon.Pid))
		return nil
	}
}

// signalChildren sends signals to the children of a process, once they ignore any.
func signalChildren(t *testing.T, of *os.Process, signals ...unix.Signal) {
	all, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, path := range all {
		has := func(format string, args ...any) bool {
			status, _ := os.ReadFile(path)
			return strings.Contains(string(status), fmt.Sprintf(format, args...))
		}
		if !has("\nPPid:\t%d\n", of.Pid) {
			continue
		}
		testkit.Eventually(t, "a child has set its signals", func() bool { return !has("SigIgn:\t%016x", 0) })
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		for _, sig := range signals {
			must(t, errors.Join(err, unix.Kill(pid, sig)))
		}
	}
}

// stopThreads sends SIGSTOP to each thread of a process. A signal to the process could go to a
// thread in an uninterruptible wait, which would stop none of them.
func stopThreads(t *testing.T, p *os.Process) {
	t.Helper()
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Pid))
	must(t, err)
	for _, thread := range threads {
		tid, err := strconv.Atoi(thread.Name())
		must(t, err)
		if err := unix.Tgkill(p.Pid, tid, unix.SIGSTOP); !errors.Is(err, unix.ESRCH) {
			must(t, err)
		}
	}
}

// awaitKernelStack waits until a thread of the process is in the named kernel function.
func awaitKernelStack(t *testing.T, pid int, function string) {
	t.Helper()
	stacks := func() string { return harness.KernelStacks(pid) }
	testkit.Eventually(t, "a thread waits in "+function, func() bool { return strings.Contains(stacks(), function) }, stacks)
}

// isRecoverable reports whether a mount outlasts a crash of its daemon.
func isRecoverable(t *testing.T, point string) bool {
	t.Helper()
	m, _, err := mountinfo.At(point)
	must(t, err)
	_, err = os.Stat(mountkeep.Dir(m.Dev))
	return err == nil
}

// TestKilledInARecall kills a daemon while one of its threads is invalidating a dirty page and
// waits in the kernel for the page's WRITE. The daemon must exit, and its mount must return
// ENOTCONN. If the kernel lets the signal end that wait, a recoverable mount stays for a new daemon.
func TestKilledInARecall(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Proxies = true })
	blockData := harness.RequestBlocker(c, func(r proxy.Request) bool { return r.Bytes >= harness.PageBytes })
	other := harness.Mount(t, c, "other")
	for name, args := range harness.Transports {
		t.Run(name, func(t *testing.T) {
			must(t, posixcheck.WriteFile(other.Point+"/"+name, posixcheck.Content(1, 2<<20)))
			// With strict coherence, a WRITE to another client's file waits for the cluster.
			point, daemon := harness.MountDaemon(t, c.Addrs(), append(args, "--coherence=strict")...)
			defer unix.Unmount(point, unix.MNT_FORCE)                                        // which ends a hang
			signalChildren(t, daemon, unix.SIGHUP, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2) // as systemctl kill does
			f := posixcheck.Open(t, point+"/"+name, os.O_RDWR, 0)
			page, err := unix.Mmap(int(f.Fd()), 0, harness.PageBytes, unix.PROT_WRITE, unix.MAP_SHARED)
			must(t, errors.Join(err, f.Close()))
			t.Cleanup(func() { unix.Munmap(page) })
			writer := posixcheck.Open(t, other.Point+"/"+name, os.O_WRONLY, 0)

			blockData.Store(true)
			defer blockData.Store(false)
			// Dirty the page in a system call. A page fault in Go code blocks garbage collection,
			// and with it the proxies in this process that the fault waits for.
			must(t, unix.Madvise(page, unix.MADV_POPULATE_WRITE))
			written := make(chan error, 1)
			go func() { // recalls the daemon's lease
				_, err := writer.WriteAt([]byte{1}, 1<<20)
				written <- errors.Join(err, writer.Sync())
			}()
			awaitKernelStack(t, daemon.Pid, "fuse_launder")

			// Also leave a request queued for a thread that dies before it can take it.
			stopThreads(t, daemon)
			queued := make(chan error, 1)
			go func() { queued <- unix.Statfs(point, new(unix.Statfs_t)) }()
			awaitKernelStack(t, os.Getpid(), "fuse_statfs")

			killable := strings.Contains(harness.KernelStacks(daemon.Pid), "fuse_launder_folio_killable")
			staysMounted := killable && isRecoverable(t, point)
			endBy(t, daemon, unix.SIGKILL)
			if staysMounted {
				if len(queued) > 0 {
					t.Errorf("the queued request did not wait for a new daemon: %v", <-queued)
				}
				// This aborts the connection. The mapping keeps the mount in place.
				if err := unix.Unmount(point, unix.MNT_FORCE); !errors.Is(err, unix.EBUSY) {
					t.Fatalf("a forced unmount returned %v, want EBUSY", err)
				}
			}
			testkit.Eventually(t, "the queued request ends", func() bool { return len(queued) > 0 })
			testkit.Eventually(t, "ENOTCONN", func() bool { return errors.Is(unix.Statfs(point, new(unix.Statfs_t)), unix.ENOTCONN) })
			must(t, <-written)
		})
	}
}

// TestTerminatedInUse: SIGTERM brings to the cluster what is written to files that are still open, and stored through mappings.
func TestTerminatedInUse(t *testing.T) {
	c := harness.Start(t, nil)
	other, data := harness.Mount(t, c, "other"), posixcheck.Content(1, 200_000)
	for name, args := range map[string][]string{
		"default": nil, "uring": {harness.OverURing}, "passthrough": {"--write-passthrough", "--cache-dir", harness.CacheDir(c, "here")},
	} {
		t.Run(name, func(t *testing.T) {
			point, daemon := harness.MountDaemon(t, c.Addrs(), args...)
			written, mapped := "/written-"+name, "/mapped-"+name
			_, err := posixcheck.Open(t, point+written, os.O_WRONLY|os.O_CREATE, 0o644).Write(data)
			must(t, err)
			store(t, point+mapped, data)

			if state := endBy(t, daemon, unix.SIGTERM); !state.Success() {
				t.Errorf("the daemon ends with %v", state)
			}
			posixcheck.SameBytes(t, "written", other.Point+written, data)
			posixcheck.SameBytes(t, "stored", other.Point+mapped, data)
		})
	}
}

// writeUntilError writes numbered files below a directory's descriptor, and counts those that it
// has closed. Unlike a path, the descriptor still works when the mount has been detached.
func writeUntilError(dir int, data []byte, closed *atomic.Int32) {
	for os.WriteFile(fmt.Sprintf("/proc/self/fd/%d/%d", dir, closed.Load()), data, 0o644) == nil {
		closed.Add(1)
		time.Sleep(time.Millisecond)
	}
}

func TestTerminatedWhileFilesAreClosed(t *testing.T) {
	c := harness.Start(t, nil)
	other, data := harness.Mount(t, c, "other"), posixcheck.Content(1, 30_000)
	for name, args := range map[string][]string{
		"default": nil, "uring": {harness.OverURing}, "passthrough": {"--write-passthrough", "--cache-dir", harness.CacheDir(c, "here")},
	} {
		t.Run(name, func(t *testing.T) {
			point, daemon := harness.MountDaemon(t, c.Addrs(), args...)
			must(t, os.Mkdir(point+"/"+name, 0o755))
			dir, failed := posixcheck.DirFD(t, point+"/"+name), make(chan struct{})
			var closed atomic.Int32
			go func() {
				defer close(failed)
				writeUntilError(dir, data, &closed)
			}()
			testkit.Eventually(t, "the job writes", func() bool { return closed.Load() > 10 })
			if state := endBy(t, daemon, unix.SIGTERM); !state.Success() {
				t.Errorf("the daemon ends with %v", state)
			}
			<-failed
			for i := range closed.Load() {
				posixcheck.SameBytes(t, "a closed file", fmt.Sprint(other.Point, "/", name, "/", i), data)
			}
		})
	}
}

// TestNoAtime: with the option a reading leaves the time of access, and without it does not.
func TestNoAtime(t *testing.T) {
	c := harness.Start(t, nil)
	for option, kept := range map[string]bool{"noatime": true, "relatime": false} {
		path := harness.Mount(t, c, option, "-o", option).Point + "/" + option
		must(t, posixcheck.WriteFile(path, []byte("x")))
		before := posixcheck.Stat(t, path).Atim
		posixcheck.SameBytes(t, option, path, []byte("x"))
		if after := posixcheck.Stat(t, path).Atim; (after == before) != kept {
			t.Errorf("%s: from %v to %v", option, before, after)
		}
	}
	path := harness.Mount(t, c, "ro", "-o", "ro").Point + "/noatime"
	before := posixcheck.Stat(t, path).Atim
	posixcheck.SameBytes(t, "ro", path, []byte("x"))
	testkit.Eventually(t, "a read-only mount records its read", func() bool { return posixcheck.Stat(t, path).Atim != before })
}
