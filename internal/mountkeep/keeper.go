package mountkeep

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// keeperName has a process, its descriptor, and its start time, which exposes a reused process ID.
const keeperName = "keeper-%d-%d-%s"

// LockPath returns the file that root's daemon of a mount keeps locked.
func LockPath(dev string) string { return "/run/claudefs/mount-" + strings.Replace(dev, ":", "-", 1) }

// Dir returns the directory with what a successor needs. Only a recoverable mount has one.
func Dir(dev string) string { return LockPath(dev) + ".d" }

// Served reports whether a daemon of root serves a mount.
func Served(dev string) bool {
	f, err := os.Open(LockPath(dev))
	if err != nil {
		return false
	}
	defer f.Close()
	return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) == unix.EWOULDBLOCK
}

// Announce records that a process holds a mount's connection. It returns the file that says so.
func Announce(dev string, pid, fd int) (string, error) {
	path := filepath.Join(Dir(dev), fmt.Sprintf(keeperName, pid, fd, startTime(pid)))
	return path, os.WriteFile(path, nil, 0o600)
}

// startTime returns field 22 of /proc/PID/stat, or "" if there is no such process.
func startTime(pid int) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) > 19 {
		return string(fields[19])
	}
	return ""
}

// Keeper holds a connection for this process.
type Keeper struct {
	fd           int
	announcement string
}

// Hold copies the connection of a mount from one of its keepers, and makes this process another.
func Hold(dev string) (*Keeper, error) {
	entries, err := os.ReadDir(Dir(dev))
	for _, e := range entries {
		var pid, fd int
		var started string
		if _, err := fmt.Sscanf(e.Name(), keeperName, &pid, &fd, &started); err != nil {
			continue
		}
		k := &Keeper{}
		if k.fd, err = copyDescriptor(pid, fd, started); err != nil {
			continue
		}
		if err = unix.ENOTCONN; k.Connected() {
			k.announcement, err = Announce(dev, os.Getpid(), k.fd)
		}
		if err == nil {
			return k, nil
		}
		k.Close()
	}
	return nil, fmt.Errorf("no process holds the connection of mount %s: %w", dev, cmp.Or(err, os.ErrNotExist))
}

func copyDescriptor(pid, fd int, started string) (int, error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(process)
	if startTime(pid) != started {
		return -1, unix.ESRCH
	}
	fd, err = unix.PidfdGetfd(process, fd, 0)
	return fd, os.NewSyscallError("pidfd_getfd", err)
}

// FD returns the descriptor, which is valid until Close.
func (k *Keeper) FD() int { return k.fd }

// Connected reports whether the mount still exists, and has not been aborted.
func (k *Keeper) Connected() bool {
	fds := []unix.PollFd{{Fd: int32(k.fd), Events: unix.POLLOUT}}
	_, err := unix.Poll(fds, 0)
	return err != nil || fds[0].Revents&unix.POLLERR == 0
}

// Close releases the connection.
func (k *Keeper) Close() error {
	_ = os.Remove(k.announcement) // An unmount removes the directory.
	return unix.Close(k.fd)
}
