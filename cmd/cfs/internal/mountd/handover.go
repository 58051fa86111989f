package mountd

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/takeover"
)

// This file is the running daemon's side of a takeover. takeover.go is the new process's.

// reconnectPause is the time between attempts to resume the session after a failed takeover.
const reconnectPause = time.Second

// listenForTakeovers opens the mount's takeover socket. It returns nil if it cannot.
func (d *Daemon) listenForTakeovers() *takeover.Listener {
	offer := takeover.Offer{
		Flags: d.cfg.Inheritable.Flags, Options: d.cfg.Inheritable.Options,
		Fixed: d.cfg.fixedSettings(d.client), Root: d.cfg.Options.Root,
	}
	if err := d.server.CanSuspend(); err != nil {
		offer.Refusal = err.Error() + "; to allow takeovers, mount again without --transport uring"
	}
	if socket, watchdogUS := cli.Unit(); socket != "" {
		offer.Service = &takeover.Service{Cgroup: ownCgroup(), NotifySocket: socket, WatchdogUS: watchdogUS}
	}
	listener, err := takeover.Listen(socketPath(d.lock.path), offer)
	if err != nil {
		d.log.Warn("this mount cannot be taken over", "err", err)
	}
	return listener
}

// handOver hands the mount to another process. If that succeeds, d has no server, client or lock
// any more. Otherwise this process goes on serving the mount, or handOver returns why it cannot.
func (d *Daemon) handOver(ctx context.Context, next *takeover.Successor) error {
	log := d.log.With("mountpoint", d.point, "pid", next.PID())
	suspending, cancel := context.WithTimeout(ctx, takeover.SuspendTimeout)
	defer cancel()
	h, err := d.server.Suspend(suspending)
	if err != nil {
		log.Warn("refused a takeover", "err", err)
		next.Refuse(err)
		return nil
	}
	cache := d.files
	d.client = nil
	d.closeResources()
	state := &takeover.State{Mount: h.State, Client: h.Client, Files: append([]*os.File{d.lock.f}, h.Files...)}
	// The guard aborts the connection if this process exits. It stays until the new process is
	// ready, or until this one has resumed the mount with another guard.
	stopGuard := sync.OnceValue(d.server.Close) // After Suspend, Close cannot fail.
	d.server = nil
	if err = next.Send(state); err == nil {
		_ = stopGuard()
		err = next.Commit()
	}
	if err == nil {
		cli.NotifyMainPID(log, next.PID())
		state.Close()
		d.lock = nil
		log.Info("handed the mount over")
		return nil
	}
	next.Abort(err)
	log.Warn("a takeover failed: resuming the mount", "err", err)
	if err := d.takeBack(ctx, h, cache); err != nil {
		d.abandon()
		return cfs.E("resume "+d.point+" after a failed takeover", cfs.KindOf(err), err)
	}
	return stopGuard()
}

// takeBack resumes this process's own state. It waits for the cluster, as any request would.
// closed is the cache from before the takeover, or nil.
func (d *Daemon) takeBack(ctx context.Context, h *fuse.Handover, closed *filecache.Cache) error {
	if err := d.listenMetrics(); err != nil {
		d.log.Warn("cannot serve metrics any more", "err", err)
	}
	// Even a daemon that is told to stop resumes, to write back what programs have mapped.
	lasting := context.WithoutCancel(ctx)
	for {
		connecting, cancel := context.WithTimeout(lasting, d.cfg.Timeout)
		err := d.connect(connecting, h.Client)
		cancel()
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			return err
		}
		d.log.Warn("cannot resume the session yet", "err", err)
		time.Sleep(reconnectPause)
	}
	err := d.openCache()
	if err != nil { // A closed cache still serves the open files.
		d.log.Warn("cannot reopen the cache directory: no more files are cached", "err", err)
		d.files = closed
	}
	d.server, err = fuse.Resume(lasting, d.fuseConfig(), h, func() error { return nil })
	return err
}
