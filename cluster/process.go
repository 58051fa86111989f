package cluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// pollInterval is how often a condition that nobody announces is looked at.
	pollInterval = 20 * time.Millisecond
	// tailBytes of a log go into an error that a process caused.
	tailBytes = 4 << 10
)

// process is one of the cluster's processes: a child of this one, or one that
// the state file told of (then reaped is nil).
type process struct {
	PID        int    `json:"pid"`
	StartTicks uint64 `json:"start_ticks"` // field 22 of proc_pid_stat(5): tells a reused pid
	Log        string `json:"log"`

	reaped chan struct{} // closed when the child has been waited for
}

// spawner starts children from one thread. PR_SET_PDEATHSIG fires when the
// thread that forked ends, not the process (prctl(2)), and the runtime ends threads.
type spawner struct {
	work chan func()
	once sync.Once
}

func newSpawner() *spawner {
	s := &spawner{work: make(chan func())}
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread() // a goroutine that ends while locked ends its thread
		for f := range s.work {
			f()
		}
	}()
	return s
}

// close ends the spawner's thread; it may be called again.
func (s *spawner) close() { s.once.Do(func() { close(s.work) }) }

// childEnv returns the environment of a cfs process, with extra added. The process must not take
// flags from the machine's configuration, or report to the caller's systemd unit.
func childEnv(extra ...string) []string {
	return append(append(os.Environ(), "CFS_NO_CONFIG=1", "NOTIFY_SOCKET="), extra...)
}

// start runs argv with its output appended to logPath. Unless detach is set, the child gets SIGKILL
// when this process exits. After SIGTERM, a mount would wait for servers that are gone. The child
// inherits files as descriptors 3 and up.
func (s *spawner) start(argv, env []string, logPath string, detach bool, files ...*os.File) (*process, error) {
	// A group of its own keeps a terminal's Ctrl-C from reaching it: the owner decides the order of death.
	attr := &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if detach {
		attr = &syscall.SysProcAttr{Setsid: true}
	}
	return s.startWith(argv, env, logPath, attr, files...)
}

// startWith is like start, but the caller chooses the attributes of the process.
func (s *spawner) startWith(argv, env []string, logPath string, attr *syscall.SysProcAttr, files ...*os.File) (*process, error) {
	op := "start " + strings.Join(argv, " ")
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	defer log.Close()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = childEnv(env...)
	cmd.SysProcAttr = attr
	cmd.ExtraFiles = files
	done := make(chan error)
	s.work <- func() { done <- cmd.Start() }
	if err := <-done; err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	p := &process{PID: cmd.Process.Pid, Log: logPath, reaped: make(chan struct{})}
	p.StartTicks, _, err = procStat(p.PID) // a child that has not been waited for keeps its pid
	go func() {
		cmd.Wait()
		close(p.reaped)
	}()
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	return p, nil
}

// procStat returns the start time of a process in clock ticks since boot, and whether it has
// exited. A zombie counts only when its other threads are gone, because they keep its sockets open.
func procStat(pid int) (startTicks uint64, ended bool, err error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0, false, err
	}
	s, err := proc.Stat()
	return s.Starttime, s.State == "X" || s.State == "Z" && s.NumThreads <= 1, err
}

// alive reports that the process runs. It is safe on nil.
func (p *process) alive() bool {
	if p == nil {
		return false
	}
	if p.reaped != nil {
		select {
		case <-p.reaped:
			return false
		default:
		}
	}
	ticks, ended, err := procStat(p.PID)
	return err == nil && ticks == p.StartTicks && !ended
}

// signal sends sig if the process is still the one that was started.
func (p *process) signal(sig syscall.Signal) {
	if p == nil {
		return
	}
	// FindProcess holds a pidfd: what is checked after it is what is signalled.
	h, err := os.FindProcess(p.PID)
	if err != nil {
		return
	}
	defer h.Release()
	if p.alive() {
		h.Signal(sig)
	}
}

// wait returns when the process has ended.
func (p *process) wait(ctx context.Context) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for p.alive() {
		select {
		case <-ctx.Done():
			return cfs.E(fmt.Sprintf("wait for process %d to exit", p.PID), cfs.Timeout, ctx.Err())
		case <-p.reaped: // nil, so never, for another's child
		case <-tick.C:
		}
	}
	return nil
}

// kill ends the process at once and waits until it is gone.
func (p *process) kill() {
	if p == nil {
		return
	}
	p.signal(syscall.SIGKILL)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	p.wait(ctx) // a killed process ends; one stuck in the kernel is beyond help
}

// terminate asks the process to end and kills it when it has not after grace.
func (p *process) terminate(grace time.Duration) {
	if p == nil {
		return
	}
	p.signal(syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	if p.wait(ctx) != nil {
		p.kill()
	}
}

// died is the error of a process that ended unasked, with the end of its log.
func (p *process) died(op string) error {
	return cfs.Errorf(op, cfs.Unavailable, "the process exited; last lines of %s:\n%s", filepath.Base(p.Log), Tail(p.Log, 8))
}

// Tail is the last n lines of a file, indented; what cannot be read is empty.
func Tail(path string, n int) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	if st, err := f.Stat(); err == nil && st.Size() > tailBytes {
		f.Seek(-tailBytes, io.SeekEnd)
	}
	raw, _ := io.ReadAll(io.LimitReader(f, tailBytes))
	lines := strings.Split(strings.TrimRight(string(raw), "\n"), "\n")
	lines = lines[max(0, len(lines)-n):]
	return "  " + strings.Join(lines, "\n  ")
}
