package mountd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// lockPoll is the interval at which an unmount polls the lock.
	lockPoll = 20 * time.Millisecond
	// maxMessageBytes bounds the error message in a lock file.
	maxMessageBytes = 4096
	// committedMarker is the content of the lock file from the time that the daemon has committed
	// all dirty data until it exits.
	committedMarker = "committed"
	// exitGrace is how long an unmount waits for a daemon that has only leases left to return.
	exitGrace = 5 * time.Second
)

// mountLock is a file on which a daemon holds flock(2) until it exits. An unmount waits for the
// lock. If the final flush failed, the file contains the error.
type mountLock struct {
	f    *os.File
	path string
}

// mountDev returns the device number of the mount at path, which is unique among current mounts.
// It sends no request to the daemon, which may be dead, slow or this process.
func mountDev(path string) (string, error) {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC|unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, 0, &st)
	if err != nil {
		return "", cfs.E("stat "+path, cfs.KindOf(err), err)
	}
	return fmt.Sprintf("%d-%d", st.Dev_major, st.Dev_minor), nil
}

// lockOwner returns the user whose directory holds the lock files. That is the effective user,
// unless this process is root only in a user namespace and cannot write to root's directory.
func lockOwner() int {
	if uid := os.Geteuid(); uid != 0 {
		return uid
	}
	dir := filepath.Dir(mountkeep.LockPath(""))
	err := unix.Access(dir, unix.W_OK)
	if err == unix.ENOENT {
		err = unix.Access(filepath.Dir(dir), unix.W_OK)
	}
	if err == nil {
		return 0
	}
	// The ID outside the namespace keeps the containers of different users apart in a shared /tmp.
	// A kernel without this file has no user namespaces.
	ranges, _ := os.ReadFile("/proc/self/uid_map")
	for line := range strings.Lines(string(ranges)) {
		var inside, outside int
		if _, err := fmt.Sscan(line, &inside, &outside); err == nil && inside == 0 {
			return outside
		}
	}
	return 0
}

// lockPath returns the path of the lock file for a device number.
func lockPath(dev string) string {
	uid := lockOwner()
	if uid == 0 {
		return mountkeep.LockPath(dev)
	}
	dir := filepath.Join(os.TempDir(), fmt.Sprintf("claudefs-%d", uid))
	if run := os.Getenv("XDG_RUNTIME_DIR"); run != "" {
		dir = filepath.Join(run, "claudefs")
	}
	return filepath.Join(dir, "mount-"+dev)
}

// makeLockDir creates the directory of the lock files, which also holds the lists of uncommitted
// changes. It rejects a user's directory that others control: anyone can create it first in /tmp.
func makeLockDir() error {
	dir := filepath.Dir(lockPath(""))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return cfs.E("runtime directory "+dir, cfs.KindOf(err), err)
	}
	if lockOwner() == 0 {
		return nil // Only root can create it.
	}
	return checkOwnDir(dir, os.Geteuid())
}

// checkOwnDir returns an error if a user other than uid can change dir.
func checkOwnDir(dir string, uid int) error {
	op := "runtime directory " + dir
	var st unix.Stat_t
	if err := unix.Lstat(dir, &st); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	// A symbolic link has mode 0777, so it fails too.
	if int(st.Uid) != uid || st.Mode&0o022 != 0 {
		return cfs.Errorf(op, cfs.Permission, "another user can change it: remove it, or set XDG_RUNTIME_DIR to a private directory")
	}
	return nil
}

// dev returns the device number of a lock's mount, as mountDev does.
func (l *mountLock) dev() string { return strings.TrimPrefix(filepath.Base(l.path), "mount-") }

// socketPath returns the path of the takeover socket that belongs to a lock file.
func socketPath(lock string) string { return lock + ".sock" }

// lockMount acquires the lock of the mount at point.
func lockMount(point string) (*mountLock, error) {
	dev, err := mountDev(point)
	if err != nil {
		return nil, err
	}
	return holdMountLock(dev)
}

// holdMountLock creates and locks the file for a device number. It replaces the file of an earlier
// mount, whose waiters already have it open.
func holdMountLock(dev string) (*mountLock, error) {
	path := lockPath(dev)
	op := "lock " + path
	if err := makeLockDir(); err != nil {
		return nil, err
	}
	defer lockParent(path)()
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil { // Others only probe it.
		_ = f.Close()
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	return &mountLock{f: f, path: path}, nil
}

// lockParent locks the directory of a lock file, so that no new mount replaces the file between
// release's check and its removals. It does without the lock if a stopped process holds it.
func lockParent(path string) (unlock func()) {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return func() {}
	}
	for start := time.Now(); time.Since(start) < exitTimeout; time.Sleep(lockPoll) {
		if syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != syscall.EWOULDBLOCK {
			break
		}
	}
	return func() { _ = dir.Close() }
}

// write replaces the file's content. If that fails, the waiting unmount gets a less precise result.
func (l *mountLock) write(text string) {
	_ = l.f.Truncate(0)
	_, _ = l.f.WriteAt([]byte(text), 0)
}

// read returns the file's content.
func (l *mountLock) read() (string, error) {
	text, err := io.ReadAll(io.NewSectionReader(l.f, 0, maxMessageBytes))
	return string(text), err
}

// release records flushErr, if it is not nil, and removes and unlocks the file.
func (l *mountLock) release(flushErr error) {
	if flushErr != nil {
		l.write(flushErr.Error())
	}
	defer lockParent(l.path)()
	own, err1 := l.f.Stat()
	now, err2 := os.Stat(l.path)
	if err1 == nil && err2 == nil && os.SameFile(own, now) {
		_ = os.Remove(socketPath(l.path))
		_ = os.RemoveAll(keepDir(l.path))
		_ = os.Remove(l.path)
	}
	_ = l.f.Close()
}

// openMountLock opens the lock file for a device number. It returns nil if no daemon holds it.
func openMountLock(dev string) *mountLock {
	f, err := os.Open(lockPath(dev))
	if err != nil {
		return nil
	}
	if syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil {
		_ = f.Close()
		return nil
	}
	return &mountLock{f: f}
}

// wait waits for the daemon to exit and returns the error of its final flush. If the daemon has
// committed everything but cannot reach the cluster to end its session, wait returns nil after
// exitGrace or when ctx ends.
func (l *mountLock) wait(ctx context.Context) error {
	defer l.f.Close()
	const op = "wait for the mount's daemon"
	var message string
	for dirtyAt := time.Now(); ; time.Sleep(lockPoll) {
		locked := syscall.Flock(int(l.f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
		if locked != nil && !errors.Is(locked, syscall.EWOULDBLOCK) && !errors.Is(locked, syscall.EINTR) {
			return cfs.E(op, cfs.KindOf(locked), locked)
		}
		var err error
		if message, err = l.read(); err != nil {
			return cfs.E(op, cfs.KindOf(err), err)
		}
		if message == committedMarker {
			if locked == nil || ctx.Err() != nil || time.Since(dirtyAt) > exitGrace {
				return nil
			}
			continue
		}
		if locked == nil {
			break
		}
		if dirtyAt = time.Now(); ctx.Err() != nil {
			return cfs.Errorf("unmounted, but dirty data is not committed yet", cfs.Timeout,
				"the daemon keeps retrying; the data is lost if the daemon is stopped before the cluster responds")
		}
	}
	if len(message) > 0 {
		return cfs.Errorf("mount daemon", cfs.IO, "%s", message)
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(l.f.Fd()), &st); err != nil || st.Nlink > 0 { // A clean exit unlinks it.
		return cfs.Errorf("mount daemon", cfs.IO, "exited before the final flush: unsynced data may be lost")
	}
	return nil
}
