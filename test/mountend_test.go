package test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// store makes a file through a mapping, which stays for the rest of the test.
func store(t *testing.T, path string, data []byte) []byte {
	t.Helper()
	f := open(t, path, os.O_RDWR|os.O_CREATE, 0o644)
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
	case <-time.After(patience / 2):
		t.Fatalf("the daemon does not end:\n%s", kernelStacks(daemon.Pid))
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
		eventually(t, "a child has set its signals", func() bool { return !has("SigIgn:\t%016x", 0) })
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		for _, sig := range signals {
			must(t, errors.Join(err, unix.Kill(pid, sig)))
		}
	}
}

// stoppedInRecall changes a file, and tries to stop another mount's daemon while it has the kernel write and drop the file's pages.
func stoppedInRecall(t *testing.T, daemon *os.Process, path string) bool {
	changed := make(chan error, 1)
	go func() { changed <- os.Chmod(path, 0o600) }()
	for len(changed) == 0 {
		must(t, daemon.Signal(unix.SIGSTOP))
		time.Sleep(10 * time.Millisecond)
		if strings.Contains(kernelStacks(daemon.Pid), "fuse_launder") {
			return true
		}
		must(t, daemon.Signal(unix.SIGCONT))
		time.Sleep(time.Millisecond)
	}
	must(t, <-changed)
	return false
}

// TestKilledInARecall: a daemon is killed while its thread waits in the kernel for the answers to WRITEs of pages that are being dropped.
// It ends all the same, and its mount says ENOTCONN.
func TestKilledInARecall(t *testing.T) {
	c := start(t, nil)
	other := mount(t, c, "other")
	for name, args := range transports {
		t.Run(name, func(t *testing.T) {
			point, daemon := mountDaemon(t, c.Addrs(), args...)
			defer unix.Unmount(point, unix.MNT_FORCE) // which ends a hang
			data := content(1, 2<<20)
			mem := store(t, point+"/"+name, data)
			signalChildren(t, daemon, unix.SIGHUP, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2) // as systemctl kill does
			for end := time.Now().Add(patience / 2); !stoppedInRecall(t, daemon, other.Point+"/"+name); copy(mem, data) {
				if time.Now().After(end) {
					t.Skip("the kernel's stacks show no thread that writes pages to drop them")
				}
			}
			endBy(t, daemon, unix.SIGKILL)
			eventually(t, "ENOTCONN", func() bool { return errors.Is(unix.Statfs(point, new(unix.Statfs_t)), unix.ENOTCONN) })
		})
	}
}

// TestTerminatedInUse: SIGTERM brings to the cluster what is written to files that are still open, and stored through mappings.
func TestTerminatedInUse(t *testing.T) {
	c := start(t, nil)
	other, data := mount(t, c, "other"), content(1, 200_000)
	for name, args := range map[string][]string{
		"default": nil, "dev": {overDev}, "passthrough": {"--write-passthrough", "--cache-dir", cacheDir(c, "here")},
	} {
		t.Run(name, func(t *testing.T) {
			point, daemon := mountDaemon(t, c.Addrs(), args...)
			written, mapped := "/written-"+name, "/mapped-"+name
			_, err := open(t, point+written, os.O_WRONLY|os.O_CREATE, 0o644).Write(data)
			must(t, err)
			store(t, point+mapped, data)

			if state := endBy(t, daemon, unix.SIGTERM); !state.Success() {
				t.Errorf("the daemon ends with %v", state)
			}
			sameBytes(t, "written", other.Point+written, data)
			sameBytes(t, "stored", other.Point+mapped, data)
		})
	}
}

// TestNoAtime: with the option a reading leaves the time of access, and without it does not.
func TestNoAtime(t *testing.T) {
	c := start(t, nil)
	for option, kept := range map[string]bool{"noatime": true, "relatime": false} {
		path := mount(t, c, option, "-o", option).Point + "/" + option
		must(t, writeFile(path, []byte("x")))
		before := stat(t, path).Atim
		sameBytes(t, option, path, []byte("x"))
		if after := stat(t, path).Atim; (after == before) != kept {
			t.Errorf("%s: from %v to %v", option, before, after)
		}
	}
}
