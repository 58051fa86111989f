package supervisor

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// The pause between two starts doubles within these bounds while the starts fail.
const (
	minPause = 250 * time.Millisecond
	maxPause = 5 * time.Second
)

// Config describes a mount.
type Config struct {
	Program string   // the path of cfs
	Point   string   // absolute, without symbolic links
	Args    []string // flags of "cfs mount"
	// ReadyFile is created when a daemon of this supervisor serves the mount, and removed if that
	// daemon fails.
	ReadyFile string
	Logger    *slog.Logger
}

// Run supervises the mount until ctx ends. It then waits for the daemon to commit and exit, and
// leaves the mount in place for a successor.
func Run(ctx context.Context, cfg Config) error {
	for pause := minPause; ctx.Err() == nil; pause = min(2*pause, maxPause) {
		if err := os.Remove(cfg.ReadyFile); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		daemon, err := cfg.start(ctx)
		if err == nil {
			if err := os.WriteFile(cfg.ReadyFile, nil, 0o600); err != nil {
				cfg.Logger.Error("cannot report readiness", "err", err)
			}
			pause, err = minPause, daemon.Wait()
		}
		switch {
		case errors.Is(err, context.Canceled): // The daemon has obeyed SIGTERM.
			return nil
		case ctx.Err() != nil:
			return err
		case err != nil:
			cfg.Logger.Error("the mount's daemon failed", "err", err, "restart_in", pause)
			_ = ctxtime.Sleep(ctx, pause) // The loop checks ctx.
		default:
			cfg.standBy(ctx)
		}
	}
	return nil
}

// standBy waits until the mount has no daemon, or ctx ends.
func (cfg Config) standBy(ctx context.Context) {
	cfg.Logger.Info("the daemon has exited; standing by")
	for ctxtime.Sleep(ctx, time.Second) == nil {
		if m, mounted, err := mountinfo.At(cfg.Point); err == nil && (!mounted || !mountkeep.Served(m.Dev)) {
			return
		}
	}
}

// start returns a daemon that has mounted, recovered or taken over the mount.
func (cfg Config) start(ctx context.Context) (*exec.Cmd, error) {
	// Without the lock, two supervisors could both find the mount missing.
	lock, err := os.Create(cfg.Point + ".lock")
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, fmt.Errorf("another pod is starting a daemon: %w", err)
	}
	args := []string{"mount", cfg.Point, "--foreground", "--transport=dev", "--keep-mounted", "--ready-fd=3"}
	switch m, mounted, err := mountinfo.At(cfg.Point); {
	case err != nil:
		return nil, err
	case !mounted:
		if err := cmp.Or(os.MkdirAll(cfg.Point, 0), cfg.enrol(ctx)); err != nil {
			return nil, err
		}
	case mountkeep.Served(m.Dev):
		args = append(args, "--takeover")
	}
	report, pipe, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer report.Close()
	daemon := exec.CommandContext(ctx, cfg.Program, append(args, cfg.Args...)...)
	daemon.Stdout, daemon.Stderr, daemon.ExtraFiles = os.Stdout, os.Stderr, []*os.File{pipe}
	daemon.Cancel = func() error { return daemon.Process.Signal(syscall.SIGTERM) }
	err = daemon.Start()
	pipe.Close()
	if err != nil {
		return nil, err
	}
	if line, _ := bufio.NewReader(report).ReadString('\n'); line != "ok\n" {
		return nil, cmp.Or(daemon.Wait(), errors.New("it exited before the mount was ready"))
	}
	return daemon, nil
}
