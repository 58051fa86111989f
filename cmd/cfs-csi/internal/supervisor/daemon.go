package supervisor

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
	"github.com/claudefs/claudefs/wire"
)

// exitGrace is how long a daemon may take to exit after its unmount. It then gets SIGTERM, because
// an unrelated container may have a copy of the mount.
const exitGrace = 3 * time.Second

// daemon is a process that has mounted, recovered or taken over a generation.
type daemon struct {
	terminate context.CancelFunc // sends SIGTERM
	exited    chan struct{}
	err       error // valid once exited is closed
	// lacksMetrics is set if another generation's daemon had the port.
	lacksMetrics bool
}

// startDaemon returns when the mount is served. The daemon gets SIGTERM when ctx ends. It replaces
// a running daemon only if takeOver is set.
func (t table) startDaemon(ctx context.Context, program string, number int, s settings, takeOver bool) (*daemon, error) {
	// Without the lock, two supervisors could both find the mount missing.
	unlock, err := t.Lock(number)
	if err != nil {
		return nil, err
	}
	defer unlock()
	point, d := t.Point(number), &daemon{exited: make(chan struct{})}
	args := []string{"mount", point, "--foreground", "--keep-mounted", "--ready-fd=3"}
	m, mounted, err := mountinfo.At(point)
	if err != nil {
		return nil, err
	}
	s.CacheDir = s.cacheDirOf(number)
	served := mounted && mountkeep.Served(m.Dev)
	if !mounted {
		if err := os.MkdirAll(point, 0); err != nil {
			return nil, err
		}
	} else if saved, err := mountkeep.ReadSettings(m.Dev); err == nil {
		s = s.withFixed(saved.Fixed)
	}
	switch {
	case served && !takeOver:
		return nil, errors.New("another pod has started a daemon")
	case served:
		args = append(args, "--takeover")
	case s.Metrics != "" && !isFree(s.Metrics):
		s.Metrics, d.lacksMetrics = "", true
	}
	return d, d.start(ctx, program, append(args, s.args()...))
}

func (d *daemon) start(ctx context.Context, program string, args []string) error {
	report, pipe, err := os.Pipe()
	if err != nil {
		return err
	}
	defer report.Close()
	ctx, d.terminate = context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = os.Stdout, os.Stderr, []*os.File{pipe}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	err = cmd.Start()
	pipe.Close()
	if err == nil {
		if line, _ := bufio.NewReader(report).ReadString('\n'); line != "ok\n" {
			err = cmp.Or(cmd.Wait(), errors.New("it exited before the mount was ready"))
		}
	}
	if err != nil {
		d.terminate()
		return err
	}
	go func() {
		defer close(d.exited)
		defer d.terminate()
		if err := cmd.Wait(); !errors.Is(err, context.Canceled) { // Otherwise it has obeyed SIGTERM.
			d.err = err
		}
	}()
	return nil
}

// isFree reports whether no process listens at an address. The daemon reports other errors.
func isFree(addr string) bool {
	listener, err := wire.Listen(addr)
	if err == nil {
		_ = listener.Close() // It has had no connection.
	}
	return !errors.Is(err, cfs.Busy)
}

// unmount unmounts a generation, and stops its daemon d unless that is nil. If the mount has no
// daemon, it is aborted, so that the calls that wait in it fail.
func unmount(m mountinfo.Mount, d *daemon) error {
	flags := unix.UMOUNT_NOFOLLOW
	if !mountkeep.Served(m.Dev) {
		flags |= unix.MNT_FORCE | unix.MNT_DETACH
		// The mount's guard exits with the directory.
		if err := os.RemoveAll(mountkeep.Dir(m.Dev)); err != nil {
			return err
		}
	}
	if err := unix.Unmount(m.Point, flags); err != nil {
		return os.NewSyscallError("umount "+m.Point, err)
	}
	if d != nil {
		select {
		case <-d.exited:
		case <-time.After(exitGrace):
			d.terminate()
		}
	}
	return nil
}
