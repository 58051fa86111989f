package fuse

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/fusermount"
	"github.com/claudefs/claudefs/internal/mountinfo"
)

const (
	// busyTries and busyPause are how long an unmount waits for the last users to
	// go: a process that has just exited may still be closing its files.
	busyTries = 10
	busyPause = 20 * time.Millisecond
	// drainTimeout is how long requests that are being served may take before they are given up.
	drainTimeout = 10 * time.Second
	// flushTimeout is how long it may take to bring what was written past the client to it.
	flushTimeout = time.Minute
)

// Unmount takes the mount away. If it is in use it is detached: it can no longer
// be reached by its path, and files that are open work until the last is closed
// or the daemon exits. Requests that do not end within drainTimeout are given up.
// After the first call, and after umount(8), it does nothing.
func (s *Server) Unmount() error {
	select {
	case <-s.done:
		return nil
	default:
	}
	var err error
	detached, there := false, !s.gone()
	if there { // else it is another's place by now
		err = s.retry()
	}
	if errors.Is(err, syscall.EBUSY) {
		s.log.Warn("the mount is busy: detaching it", "mountpoint", s.point)
		detached = true
		err = unmount(s.point, true)
	}
	if err != nil && !s.gone() {
		return cfs.E("unmount "+s.point, cfs.KindOf(err), err)
	}
	if detached || s.livesElsewhere() {
		flushing, cancel := context.WithTimeout(context.Background(), flushTimeout)
		defer cancel()
		return s.Flush(flushing)
	}
	if !s.wait(drainTimeout) {
		s.log.Warn("aborting requests that did not finish", "mountpoint", s.point)
		s.Abort()
		last := drainTimeout
		if s.fs.pass != nil { // which compares what may have been written through mappings
			last = flushTimeout
		}
		if !s.wait(last) {
			return cfs.Errorf("unmount "+s.point, cfs.Timeout, "timed out waiting for requests to finish")
		}
	}
	return nil
}

// Flush brings to the client what programs have written past it: through mappings, and into files that the kernel writes by itself.
func (s *Server) Flush(ctx context.Context) error {
	err := s.fs.pass.PushAll(ctx) // first, because the kernel writes pages back one by one
	if err = errors.Join(err, s.fs.caches.writeBack(ctx)); err != nil {
		return cfs.E("write back "+s.point, cfs.KindOf(err), err)
	}
	return nil
}

// Abort gives up every request that still waits, with EINTR: for a daemon that
// must end though the cluster does not answer.
func (s *Server) Abort() { s.stop.Do(func() { close(s.fs.stop) }) }

// retry unmounts, waiting a little for the last users.
func (s *Server) retry() error {
	for try := 1; ; try++ {
		err := unmount(s.point, false)
		if try == busyTries || !errors.Is(err, syscall.EBUSY) {
			return err
		}
		time.Sleep(busyPause)
	}
}

// Mounted reports whether the file system with the device number dev (MAJOR:MINOR) is mounted
// anywhere in this process's mount namespace.
func Mounted(dev string) (bool, error) {
	all, err := mountinfo.Read()
	return slices.ContainsFunc(all, func(m mountinfo.Mount) bool { return m.Dev == dev }), err
}

// gone reports that nothing of ours is mounted there any more.
func (s *Server) gone() bool {
	all, err := mountinfo.Read()
	return err == nil && !slices.ContainsFunc(all, func(m mountinfo.Mount) bool {
		return m.Point == s.point && m.Type == fsType && (m.Dev == s.dev || s.dev == "")
	})
}

// wait waits for the last request, at most limit.
func (s *Server) wait(limit time.Duration) bool {
	select {
	case <-s.done:
		return true
	case <-time.After(limit):
		return false
	}
}

// Unmount takes a ClaudeFS mount away that another process serves; lazily, though
// it is in use or its daemon is dead. cfs.NotFound when there is none, and EBUSY, with
// who uses it, when it is in use.
func Unmount(mountpoint string, lazy bool) error {
	return atMount("unmount", mountpoint, func(point string) error {
		err := unmount(point, lazy)
		if !errors.Is(err, syscall.EBUSY) {
			return err
		}
		users := usersOf(point)
		if len(users) > maxUsersNamed {
			users = append(users[:maxUsersNamed], fmt.Sprintf("%d more", len(users)-maxUsersNamed))
		}
		if len(users) == 0 {
			return err
		}
		return fmt.Errorf("%w: in use by %s", err, strings.Join(users, ", "))
	})
}

// Remount applies the options of o that the kernel enforces by itself. The daemon is not notified,
// so NoAtime, Sync and DirSync stay as they were mounted, and adding Sync or DirSync is an error.
// Remount fails with cfs.Busy if it sets ReadOnly while files are open for writing. A read-only
// mount of a snapshot stays read-only, because the kernel may be opening its files by itself.
func Remount(mountpoint string, o *Options) error {
	return atMount("remount", mountpoint, func(point string) error {
		m, _, err := mountinfo.At(point)
		if err != nil {
			return err
		}
		has := func(name string) bool { return slices.Contains(strings.Split(m.SuperOptions, ","), name) }
		if !has("sync") && (o.Sync || o.DirSync && !has("dirsync")) {
			return cfs.Errorf("options sync and dirsync", cfs.Invalid, "cannot be added by a remount: unmount and mount again")
		}
		next := *o
		next.NoAtime, next.Sync = false, has("sync")
		next.ReadOnly = o.ReadOnly || has("ro") && servesSnapshot(point, m.Source)
		return unix.Mount("", point, "", unix.MS_REMOUNT|next.flags(), "")
	})
}

// servesSnapshot reports whether a mount's files are in a snapshot. It asks the daemon only if the
// source suggests so.
func servesSnapshot(point, source string) bool {
	if !strings.Contains(source, "/"+cfs.SnapshotsDirName+"/") {
		return false
	}
	dir, err := os.Open(point)
	if err != nil {
		return true
	}
	defer dir.Close()
	first, err := dir.Readdir(1)
	return err != nil && err != io.EOF || err == nil && cfs.Ino(first[0].Sys().(*syscall.Stat_t).Ino).IsSnapshot()
}

// atMount calls change with the place of a ClaudeFS mount, if there is one.
func atMount(what, mountpoint string, change func(point string) error) error {
	point, err := filepath.Abs(mountpoint)
	if err != nil {
		return cfs.E(what+" "+mountpoint, cfs.IO, err)
	}
	if parent, err := filepath.EvalSymlinks(filepath.Dir(point)); err == nil {
		point = filepath.Join(parent, filepath.Base(point))
	}
	op := what + " " + point
	m, ok, err := mountinfo.At(point)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	if !ok || m.Type != fsType {
		return cfs.Errorf(op, cfs.NotFound, "not a ClaudeFS mount point")
	}
	if err := change(point); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	return nil
}

// unmount is umount2(2), by fusermount3 where that is not allowed.
func unmount(point string, lazy bool) error {
	flags := unix.UMOUNT_NOFOLLOW
	if lazy {
		flags |= unix.MNT_DETACH
	}
	return fusermount.Unmount(point, flags)
}

// departurePoll is how often it is looked whether the mount has left its place.
const departurePoll = 500 * time.Millisecond

// livesElsewhere reports, and logs, that the mount is gone from its place and goes on: as a copy in another mount
// namespace (a container, ip netns exec), as a bind mount, or by files that are open. The kernel ends the connection with
// the last of them.
func (s *Server) livesElsewhere() bool {
	select {
	case <-s.done:
		return false
	default:
	}
	if !s.fs.kernel.Mounted() {
		return false
	}
	s.log.Warn("unmounted, but still in use by another mount namespace (such as a container), a bind mount or open files", "mountpoint", s.point)
	return true
}

// Departed is closed when somebody has unmounted while a copy of the mount lives elsewhere, or files are open: what is
// there is served on, until Done.
func (s *Server) Departed() <-chan struct{} { return s.departed }

// watchDeparture looks for that, and for what is mounted on our directories. The kernel tells a daemon of the end of the last copy alone, but poll(2) tells of
// every change of the table of mounts.
func (s *Server) watchDeparture() {
	table, err := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		s.log.Warn("cannot watch the mount table", "err", err)
		return
	}
	defer unix.Close(table)
	tick := time.NewTicker(departurePoll)
	defer tick.Stop()
	for first := true; ; first = false { // The table may have changed before it was opened.
		select {
		case <-s.done:
			return
		case <-tick.C:
		}
		changed, err := unix.Poll([]unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}}, 0)
		if !first && (err != nil || changed == 0) || !s.gone() {
			continue
		}
		if s.livesElsewhere() {
			close(s.departed)
		}
		return
	}
}
