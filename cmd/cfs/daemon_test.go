package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// mountCommand returns "cfs mount" for a server whose socket is in dir.
func mountCommand(t *testing.T, dir, options string) *exec.Cmd {
	return exec.Command(testkit.Build(t, "cfs"), "mount", dir, "--tls=off", "--server=unix:"+filepath.Join(dir, "s"),
		"--log-file="+os.DevNull, "-o", options)
}

// autofs blocks a daemon that leaves its caller's process group before it has mounted.
func TestDaemonStartsInCallersGroup(t *testing.T) {
	dir := t.TempDir()
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "s")})
	posixcheck.Must(t, err)
	defer ln.Close()
	cmd := mountCommand(t, dir, "timeout=1m")
	posixcheck.Must(t, cmd.Start())
	defer func() {
		_ = cmd.Process.Signal(unix.SIGTERM)
		_ = cmd.Wait() // It was interrupted.
	}()
	posixcheck.Must(t, ln.SetDeadline(time.Now().Add(testkit.Timeout)))
	conn, err := ln.AcceptUnix()
	posixcheck.Must(t, err)
	defer conn.Close()
	f, err := conn.File()
	posixcheck.Must(t, err)
	defer f.Close()
	daemon, err := unix.GetsockoptUcred(int(f.Fd()), unix.SOL_SOCKET, unix.SO_PEERCRED)
	posixcheck.Must(t, err)
	if group, err := unix.Getpgid(int(daemon.Pid)); group != unix.Getpgrp() || int(daemon.Pid) == cmd.Process.Pid {
		t.Errorf("process %d is in group %d (%v), want a daemon in %d", daemon.Pid, group, err, unix.Getpgrp())
	}
}

func TestBackgroundMountDetachesOnce(t *testing.T) {
	dir := t.TempDir()
	out, err := mountCommand(t, dir, "bg,timeout=50ms").CombinedOutput()
	var pid int
	if _, scanErr := fmt.Sscanf(string(out), "warning: not mounted yet; process %d", &pid); err != nil || scanErr != nil {
		t.Fatalf("%v: %s", err, out)
	}
	defer func() { posixcheck.Must(t, unix.Kill(pid, unix.SIGTERM)) }()
	if session, err := unix.Getsid(pid); session != pid {
		t.Errorf("daemon %d is in session %d (%v)", pid, session, err)
	}
	// The daemon may lower its score only if this process's other children may.
	script := `grep -e - /proc/self/oom_score_adj || { echo -999 >/proc/$$/oom_score_adj; cat /proc/$$/oom_score_adj; }`
	want, _ := exec.Command("sh", "-c", script).Output()
	if got, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid)); err != nil || string(got) != string(want) {
		t.Errorf("the OOM score is %q (%v), want %q", got, err, want)
	}
	for options, want := range map[string]string{
		"bg": fmt.Sprintf("process %d is already waiting", pid), "bg,fg,timeout=50ms": "cfs mount: ",
	} {
		if out, err := mountCommand(t, dir, options).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %v and %s, want a failure with %q", options, err, out, want)
		}
	}
}
