package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// readyFD is where a daemon finds the pipe to the process that started it.
	readyFD = 3
	// maxReport bounds what a daemon says about its start, in bytes.
	maxReport = 4096
	// daemonGrace is how much longer than its own limits a daemon may take to start.
	daemonGrace = 10 * time.Second
)

// A daemon reports its start in one line: "ok", "waiting" and why, or an exit status and why.
const (
	reportOK      = "ok"
	reportWaiting = "waiting "
)

// closeInheritedOnExec keeps the descriptors that this process inherited, other than the standard
// three, from its children. A daemon would otherwise hold its caller's pipes, locks and mounts open.
func closeInheritedOnExec() error {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return cfs.E("list open descriptors", cfs.KindOf(err), err)
	}
	for _, e := range entries {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd > syscall.Stderr {
			syscall.CloseOnExec(fd)
		}
	}
	return nil
}

// daemonSpec describes the daemon of a mount.
type daemonSpec struct {
	args     []string // of "cfs mount"
	token    string   // passed through a pipe, because other users can read arguments
	takeover bool
	limit    time.Duration // of its start
	log      *os.File      // receives its standard output and standard error
	warnings io.Writer
}

// start runs the daemon, and returns when it has reported its start.
func (d daemonSpec) start(ctx context.Context) error {
	const op = "start the daemon"
	self, err := os.Executable()
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	if err := closeInheritedOnExec(); err != nil {
		return err
	}
	report, child, err := os.Pipe()
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	defer report.Close()
	cmd := exec.Command(self, "mount", "--detach", fmt.Sprintf("--ready-fd=%d", readyFD))
	if d.token != "" {
		cmd.Args, cmd.Stdin = append(cmd.Args, "--token=@/dev/stdin"), strings.NewReader(d.token)
	}
	cmd.Args = append(cmd.Args, d.args...)
	cmd.Args[0] = programName // this program may have been started as mount(8)'s helper
	cmd.Dir = "/"             // keeps no other mount busy
	// args already has the settings, and a systemd socket belongs to the caller's unit.
	cmd.Env = append(os.Environ(), cli.NoConfigEnv+"=1", "NOTIFY_SOCKET=")
	cmd.Stdout, cmd.Stderr = d.log, d.log
	cmd.ExtraFiles = []*os.File{child}
	// Until this process exits, autofs blocks every process outside its group that touches the mount
	// point. So the daemon detaches itself once it has mounted. A takeover mounts nothing, and must not
	// get the terminal's SIGINT.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: d.takeover}
	err = cmd.Start()
	_ = child.Close()
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	_ = report.SetReadDeadline(time.Now().Add(d.limit + daemonGrace))
	stop := context.AfterFunc(ctx, func() { _ = report.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	line, err := io.ReadAll(io.LimitReader(report, maxReport))
	if err != nil {
		stopDaemon(cmd)
		if ctx.Err() != nil {
			return cfs.Errorf(op, cfs.Canceled, "interrupted")
		}
		return cfs.Errorf(op, cfs.Timeout, "no response within %s", units.FormatDuration(d.limit+daemonGrace))
	}
	text := strings.TrimSpace(string(line))
	if text == reportOK {
		return cmd.Process.Release()
	}
	if why, ok := strings.CutPrefix(text, reportWaiting); ok {
		fmt.Fprintf(d.warnings, "warning: not mounted yet; process %d keeps trying: %s\n", cmd.Process.Pid, why)
		return cmd.Process.Release()
	}
	exit := cmd.Wait()
	return parseReport(op, text, exit)
}

// stopDaemon asks a daemon to exit, and waits for at most daemonGrace. It does not kill the daemon,
// which may have mounted just now and have data to commit.
func stopDaemon(cmd *exec.Cmd) {
	_ = cmd.Process.Signal(syscall.SIGTERM) // It may have exited.
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case <-exited:
	case <-time.After(daemonGrace):
	}
}

// parseReport turns a daemon's failure into the error that it had.
func parseReport(op, text string, exit error) error {
	status, why, ok := strings.Cut(text, " ")
	code, err := strconv.Atoi(status)
	if !ok || err != nil {
		return cfs.Errorf(op, cfs.IO, "it exited unexpectedly (%w): see its log", errors.Join(exit))
	}
	return &daemonError{code: code, text: why}
}

// daemonError is a daemon's failure, in its own words.
type daemonError struct {
	code int
	text string
}

// Error is the daemon's text.
func (e *daemonError) Error() string { return e.text }

// Unwrap is the kind that gives the daemon's exit status again.
func (e *daemonError) Unwrap() error {
	if e.code == cli.ExitUsage {
		return cfs.Usage
	}
	return cfs.IO
}

// reporter tells the process that started a daemon how that went.
type reporter struct {
	pipe   *os.File // nil in the foreground
	detach bool     // start a new session before reporting
}

// newReporter takes the pipe over; fd 0 is none.
func newReporter(fd int) *reporter {
	if fd == 0 {
		return &reporter{}
	}
	syscall.CloseOnExec(fd)
	return &reporter{pipe: os.NewFile(uintptr(fd), "ready")}
}

// tell reports success, or err, and ends the pipe; only the first one counts.
func (r *reporter) tell(err error) {
	text := reportOK
	if err != nil {
		code := cli.ExitFailed
		if cfs.KindOf(err) == cfs.Usage {
			code = cli.ExitUsage
		}
		text = fmt.Sprintf("%d %s", code, cli.OneLine(err))
	}
	r.send(text)
}

// tellWaiting lets "cfs mount" return before the mount exists. A supervisor keeps waiting.
func (r *reporter) tellWaiting(cause error) {
	if r.detach {
		r.send(reportWaiting + cli.OneLine(cause))
	}
}

func (r *reporter) send(text string) {
	if r.pipe == nil {
		return
	}
	if r.detach {
		_, _ = syscall.Setsid() // It fails only after a takeover, which began in a new session.
	}
	// Nobody may be listening any more: then nobody needs to know.
	_, _ = io.WriteString(r.pipe, text+"\n")
	_ = r.pipe.Close()
	r.pipe = nil
}
