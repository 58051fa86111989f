package mountd

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// endSessionTimeout bounds endSession, after which the session is left to expire.
const endSessionTimeout = 5 * time.Second

// serveStatus answers the CSI driver's queries with the current client, until stop is called.
func (d *Daemon) serveStatus() (stop func()) {
	if !d.cfg.KeepMounted || !d.server.Recoverable() {
		return func() {}
	}
	cl, server := d.client, d.server
	stop, err := mountkeep.ServeStatus(d.lock.dev(), func(q mountkeep.Query) mountkeep.Status {
		s := mountkeep.Status{Live: cl.SessionLive()}
		if q == mountkeep.QueryBacklog {
			b := server.Backlog()
			s.Dirty, s.Failed = volumeNumbers(b.Dirty), volumeNumbers(b.Failed)
		}
		return s
	})
	if err != nil {
		d.log.Warn("cannot report the mount's status", "err", err)
		return func() {}
	}
	return stop
}

func volumeNumbers(ids []cfs.VolumeID) (numbers []uint64) {
	for _, id := range ids {
		numbers = append(numbers, uint64(id))
	}
	return numbers
}

// endSession ends the session of a suspended client. Otherwise a machine that has shut down would
// look as if it had crashed.
func (d *Daemon) endSession(id cfs.SessionID) error {
	cachesExpire := time.Now().Add(client.MaxObserverTTL) // The leases cover the kernel's caches.
	ctx, cancel := context.WithTimeout(context.Background(), endSessionTimeout)
	defer cancel()
	cl, err := d.connectBriefly(ctx, "shutdown")
	if err != nil {
		return err
	}
	time.Sleep(time.Until(cachesExpire))
	return errors.Join(cl.EndSession(ctx, id), cl.Close(ctx))
}
