package fuse

import (
	"errors"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// connections is where fusectl is mounted, if it is (Documentation/filesystems/fuse/fuse.rst of the kernel).
	connections = "/sys/fs/fuse/connections"
	// guardScript writes to descriptor 3 at SIGVTALRM, which nobody sends to a service, or at the end of its input. It outlives the signals
	// that are meant for the daemon.
	guardScript = `trap '' HUP INT QUIT TERM USR1 USR2; trap : VTALRM; read _; echo >&3`
	// keeperScript is the guard of a recoverable mount, whose connection is descriptor 4. It aborts at a line of input, or if
	// the daemon still has a live thread 5 s after its death, which may be the main one. Otherwise it
	// holds the connection for a minute.
	keeperScript = `trap '' HUP INT QUIT TERM USR1 USR2; trap : VTALRM
if read _ || [ ! -d "$DIR" ]; then echo >&3; exit; fi
waited=0 stuck=0
while [ -d "$DIR" ] && [ $((waited += 1)) -le 60 ]; do
	sleep 1
	set -- /proc/$PPID/task/*
	main=') Z '; read -r main </proc/$PPID/stat
	case $main in *') Z '*) shift; esac
	if [ $# -gt 0 ] && [ $((stuck += 1)) -eq 5 ] && [ $waited -eq 5 ]; then echo >&3; exit; fi
done`
)

// guard starts a process that aborts the connection when this one dies, unless the mount is recoverable.
//
// The kernel does that by itself when the daemon's last thread has ended. But a thread that has it drop pages waits for their WRITE and
// READ requests where no signal reaches it, and with the other threads killed nobody answers those: the daemon would never end, nor
// would any program that touches the mount. The guard is told by the end of the thread that has started it, since descriptors stay
// open as long as any thread does. It is a shell, so that what kills this program by its name or its memory does not meet it.
func (s *Server) guard() error {
	abort, err := openAbort(s.dev)
	if err != nil {
		return err
	}
	defer abort.Close()
	cmd := exec.Command("/bin/sh", "-c", guardScript, "cfs-guard", s.point)
	cmd.Dir, cmd.ExtraFiles = "/", []*os.File{abort}
	cmd.Env = []string{} // bash would end its read after TMOUT
	if s.kept != nil {
		cmd.Args[2], cmd.ExtraFiles, cmd.Env = keeperScript, append(cmd.ExtraFiles, s.kept), []string{"DIR=" + mountkeep.Dir(s.dev)}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGVTALRM}
	input, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	started, ended := make(chan error), make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		if started <- err; err == nil {
			ended <- cmd.Wait()
		}
	}()
	if err := <-started; err != nil {
		return err
	}
	var announcement string
	if s.kept != nil {
		announcement, err = mountkeep.Announce(s.dev, cmd.Process.Pid, 4)
	}
	s.unguard = func(abort bool) {
		_ = os.Remove(announcement) // There may be none.
		if abort {
			_, _ = input.Write([]byte("\n")) // The guard may have exited already.
		} else {
			_ = cmd.Process.Kill()
		}
		if err := <-ended; err != nil && abort {
			s.log.Warn("the mount's guard process failed", "err", err)
		}
	}
	return err
}

// openAbort opens the file of fusectl that aborts the connection of a mount with that major:minor. Root needs no fusectl to be mounted.
func openAbort(dev string) (*os.File, error) {
	name := strings.TrimPrefix(dev, "0:") + "/abort"
	f, err := os.OpenFile(connections+"/"+name, os.O_WRONLY, 0)
	if !errors.Is(err, os.ErrNotExist) || os.Geteuid() != 0 {
		return f, err
	}
	ctl, err := unix.Fsopen("fusectl", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("fsopen fusectl", err)
	}
	defer unix.Close(ctl)
	if err := unix.FsconfigCreate(ctl); err != nil {
		return nil, os.NewSyscallError("fsconfig fusectl", err)
	}
	root, err := unix.Fsmount(ctl, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("fsmount fusectl", err)
	}
	defer unix.Close(root)
	fd, err := unix.Openat(root, name, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("open "+name+" of fusectl", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

// Close is the last that a daemon does, after it has closed the client: who still uses the mount gets ENOTCONN from now on, or from
// the daemon's end where there is no guard, and no thread is left that waits in the kernel for an answer.
//
// After Suspend, Close only stops the guard, and leaves the mount working.
func (s *Server) Close() error {
	s.Abort()
	s.fs.syncs.close()
	s.fs.caches.flusher.Close()
	if s.unguard != nil {
		s.unguard(!s.suspended)
	}
	if s.kept != nil {
		_ = s.kept.Close() // Nothing was written through it.
	}
	if !s.suspended {
		s.fs.handleLog.MarkCommitted() // Whatever is not committed still has its record.
	}
	if err := errors.Join(s.trail.End(s.suspended), s.fs.handleLog.Close()); err != nil {
		s.log.Warn("cannot close the mount's recovery log", "err", err)
	}
	if s.suspended {
		// A notification may wait for a request that only the next server will read.
		go s.closeKernel()
		return nil
	}
	return s.fs.kernel.Close()
}
