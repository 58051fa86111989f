package mountd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/mountkeep"
	"github.com/claudefs/claudefs/internal/takeover"
)

// exitTimeout is how long a daemon that has just been killed may still hold its lock.
const exitTimeout = 3 * time.Second

// keepDir is mountkeep.Dir for a lock file.
func keepDir(lock string) string { return lock + ".d" }

// recoverable reports whether the mount should survive a crash.
func (c *Config) recoverable() bool { return c.Transport != fuse.TransportURing && lockOwner() == 0 }

// saveSettings completes what a successor needs.
func (d *Daemon) saveSettings() {
	if !d.server.Recoverable() {
		_ = os.RemoveAll(keepDir(d.lock.path)) // An earlier mount may have had this device number.
		return
	}
	raw, err := json.Marshal(mountkeep.Settings{Fixed: d.cfg.fixedSettings(d.client), Root: uint64(d.cfg.Options.Root), KeepMounted: d.cfg.KeepMounted})
	if err = cmp.Or(err, durable.Replace(mountkeep.SettingsPath(d.lock.dev()), raw)); err != nil {
		d.log.Warn("the mount will not survive a crash of its daemon", "err", err)
	}
}

// IsMounted reports whether a mount of this user is at a path. Unlike stat(2), it does not wait for
// a mount that has no daemon.
func IsMounted(name string) bool {
	_, err := findMount(name)
	return err == nil
}

// orphan is a mount that waits for a new daemon.
type orphan struct {
	runningMount
	lock   *mountLock
	keeper *mountkeep.Keeper
}

// claimOrphan locks the recoverable mount at a path. It returns nil if there is none.
func claimOrphan(name string, log *slog.Logger) (*orphan, error) {
	m, err := findMount(name)
	if err != nil {
		return nil, nil
	}
	if _, err := os.Stat(keepDir(lockPath(m.dev))); err != nil {
		return nil, nil
	}
	o := &orphan{runningMount: m, lock: &mountLock{path: lockPath(m.dev)}}
	if o.lock.f, err = os.OpenFile(o.lock.path, os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	for start := time.Now(); unix.Flock(int(o.lock.f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil; time.Sleep(lockPoll) {
		if time.Since(start) > exitTimeout {
			return nil, errors.Join(cfs.Errorf("mount "+m.point, cfs.Busy, "ClaudeFS is already mounted there"), o.lock.f.Close())
		}
	}
	if o.keeper, err = mountkeep.Hold(m.dev); err != nil {
		return nil, o.discard(log, err)
	}
	return o, nil
}

// discard aborts the mount, and makes room for a new one.
func (o *orphan) discard(log *slog.Logger, cause error) error {
	log.Warn("removing a stale mount whose daemon has exited; changes that were not synced may be lost", "mountpoint", o.point, "why", cause)
	defer o.lock.release(nil)
	return os.NewSyscallError("unmount "+o.point, unix.Unmount(o.point, unix.MNT_FORCE|unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW))
}

// adopt serves an orphan with the daemon's client, or discards it if that is impossible.
func (d *Daemon) adopt(ctx context.Context, o *orphan) error {
	saved, err := mountkeep.ReadSettings(o.dev)
	if err == nil {
		err = compareSettings(saved.Fixed, d.cfg.fixedSettings(d.client))
	}
	if err != nil || !d.cfg.recoverable() {
		return o.discard(d.log, cmp.Or(err, errors.New("a recovery needs root, and cannot use --transport uring")))
	}
	d.point, d.cfg.Options.Root = o.point, cfs.Ino(saved.Root)
	ctx, cancel := context.WithTimeout(ctx, takeover.ResumeTimeout)
	defer cancel()
	switch d.server, err = fuse.Recover(ctx, d.fuseConfig(), strings.Replace(o.dev, "-", ":", 1), o.keeper.FD()); cfs.KindOf(err) {
	case cfs.KindOK:
		d.lock = o.lock
		d.log.Info("serving the mount of a daemon that has exited", "mountpoint", d.point)
	case cfs.Invalid, cfs.Unsupported:
		return o.discard(d.log, err)
	}
	return err
}

// leave stops serving the mount, and keeps it in place for a successor. The session ends
// too, unless the successor needs it for open files and their locks.
func (d *Daemon) leave() error {
	ctx, cancel := context.WithTimeout(context.Background(), takeover.SuspendTimeout)
	defer cancel()
	err := d.server.Leave(ctx)
	if err == nil && d.client.SessionLive() && d.client.Backlog(nil).OpenInodes == 0 {
		if err := d.endSession(d.client.Session()); err != nil {
			d.log.Warn("all data is committed, but the session is left to expire", "err", err)
		}
	}
	d.client, d.server, d.lock = nil, nil, nil
	if err != nil {
		return cfs.Errorf("final flush", cfs.KindOf(err), "data may be lost: %w", err)
	}
	return nil
}
