package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// kernelReadAheadKiB is the readahead of a mount whose daemon could not raise it.
	kernelReadAheadKiB = 128

	oldDaemon       = "the mount's daemon is too old to report it"
	oldDaemonAdvice = "mount again with this version of cfs"
)

// mount holds the facts about a mount.
type mount struct {
	point, source    string
	flags            uint32          // of mountctl.Info
	cache            *cachectl.Reply // nil if the daemon predates the request
	readAheadSetting string          // a path in /sys
	readAhead        string          // its content
}

// awaitMount runs probeMount until ctx ends. Any call on a mount can block while its servers are
// down.
func awaitMount(ctx context.Context, path string) (mount, error) {
	var m mount
	done := make(chan error, 1)
	go func() {
		var err error
		m, err = probeMount(path)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return mount{}, fmt.Errorf("%s: %w", path, explain(err))
		}
		return m, nil
	case <-ctx.Done():
		return mount{}, fmt.Errorf("%s: the mount has not responded; check its daemon and the servers", path)
	}
}

// explain removes the system call and the path from an error, and adds advice.
func explain(err error) error {
	var errno syscall.Errno
	switch {
	case !errors.As(err, &errno):
		return err
	case errno == syscall.ENOTCONN:
		return errors.New("the mount's daemon has exited; mount again")
	case errno == syscall.EACCES:
		return fmt.Errorf("%w; name a directory of the mount that you can read", errno)
	}
	return errno
}

// awaitsDaemon reports whether path is in a mount that waits for a new daemon, where every call
// would block. It follows no symbolic links, and only root can see the daemon's lock.
func awaitsDaemon(path string) bool {
	abs, err := filepath.Abs(path)
	if err != nil || os.Geteuid() != 0 {
		return false
	}
	entry, _, found, err := mountinfo.Containing(abs)
	if err != nil || !found || !entry.IsClaudeFS() {
		return false
	}
	_, err = os.Stat(mountkeep.Dir(entry.Dev))
	return err == nil && !mountkeep.Served(entry.Dev)
}

func probeMount(path string) (mount, error) {
	if awaitsDaemon(path) {
		return mount{}, syscall.ENOTCONN
	}
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return mount{}, err
	}
	defer dir.Close()
	resolved, err := os.Readlink(fmt.Sprint("/proc/self/fd/", dir.Fd()))
	if err != nil {
		return mount{}, errors.New("cannot resolve the path without /proc")
	}
	entry, _, found, err := mountinfo.Containing(resolved)
	if err != nil {
		return mount{}, err
	}
	if !found || !entry.IsClaudeFS() {
		return mount{}, errors.New(`not in a ClaudeFS mount; "findmnt -t fuse.cfs" lists them`)
	}
	info, err := mountctl.ReadInfo(dir)
	if err != nil && !isUnknownRequest(err) {
		return mount{}, err
	}
	m := mount{point: entry.Point, source: entry.Source, flags: info.Flags, readAheadSetting: filepath.Join("/sys/class/bdi", entry.Dev, "read_ahead_kb")}
	m.readAhead = readSetting(m.readAheadSetting)
	if reply, err := cachectl.Do(dir, cachectl.Status); err == nil {
		m.cache = &reply
	} else if !isUnknownRequest(err) {
		return mount{}, err
	}
	return m, nil
}

func isUnknownRequest(err error) bool {
	return errors.Is(err, syscall.ENOTTY) || errors.Is(err, syscall.ENOSYS)
}

func (m mount) checks(h host) []Check {
	return []Check{m.checkTransport(), m.checkPassthrough(h), m.checkWritePassthrough(h), m.checkReadAhead(), m.checkSync()}
}

func (m mount) checkTransport() Check {
	const name = "fuse-io-uring"
	switch {
	case m.flags&mountctl.UsesURing != 0:
		return Check{name, on, "requests arrive over io_uring, so a crash of the daemon ends the mount", ""}
	case m.flags&mountctl.ReportsFastPaths == 0:
		return Check{name, unknown, oldDaemon, oldDaemonAdvice}
	}
	return Check{name, off, "requests arrive over /dev/fuse, the default", ""}
}

func (m mount) checkPassthrough(h host) Check {
	const name = "passthrough"
	advice := "mount as root, without the option stream, and with --cache-dir on a local file system other than overlayfs or FUSE"
	if c := h.checkPassthrough(); c.State == off {
		advice = c.Advice
	}
	switch {
	case m.cache == nil:
		return Check{name, unknown, oldDaemon, oldDaemonAdvice}
	case m.cache.State == cachectl.NoCache:
		if h.checkPassthrough().State == off {
			return Check{name, off, "no cache directory is in use", "mount with --cache-dir DIR, which also works without passthrough"}
		}
		return Check{name, off, "no cache directory is in use",
			"mount as root with --cache-dir DIR, if open files need not see other mounts' writes"}
	case m.cache.State == cachectl.Disabled:
		return Check{name, off, "the cache directory is disabled; the mount's log has the reason",
			"mount again with this version, which needs no passthrough for it"}
	}
	usage := fmt.Sprintf("%s of %s used", units.Format(m.cache.UsedBytes), units.Format(m.cache.LimitBytes))
	if m.flags&mountctl.PinsFiles == 0 {
		return Check{name, off, "the daemon reads the cache directory: " + usage, advice}
	}
	return Check{name, on, "cache directory: " + usage, ""}
}

func (m mount) checkWritePassthrough(h host) Check {
	const name = "write-passthrough"
	switch {
	case m.checkPassthrough(h).State == off:
		return Check{name, off, "passthrough is off", "turn on passthrough, and add --write-passthrough"}
	case m.flags&mountctl.ReportsFastPaths == 0:
		return Check{name, unknown, oldDaemon, oldDaemonAdvice}
	case m.flags&mountctl.PassesWrites == 0:
		return Check{name, off, "writes go through the daemon", "mount again with --write-passthrough"}
	}
	return Check{name, on, "the kernel writes new files to the cache directory", ""}
}

func (m mount) checkReadAhead() Check {
	const name = "readahead"
	kib, err := strconv.ParseUint(m.readAhead, 10, 32)
	switch {
	case err != nil:
		return Check{name, unknown, "cannot read " + m.readAheadSetting, "mount /sys"}
	case kib == kernelReadAheadKiB:
		return Check{name, off, "only " + units.Format(kib<<10),
			fmt.Sprintf("unless --read-ahead has set that, run as root: echo %d > %s", fuse.DefaultReadAheadBytes>>10, m.readAheadSetting)}
	}
	return Check{name, on, units.Format(kib << 10), ""}
}

func (m mount) checkSync() Check {
	const name = "sync"
	if m.flags&mountctl.CommitsAtSync == 0 {
		return Check{name, off, "sync(2) does not commit this mount; fsync(2) does",
			"mount as root with this version, without --ignore-sync, where loop devices and ext4 are available; the mount's log names what is missing"}
	}
	return Check{name, on, "sync(2) commits this mount", ""}
}
