package store

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// Mend makes the shards of all devices what they should be, until ctx ends: it fills the slots that are to be
// filled, repairs what is damaged or missing, and deletes what is of no use any more.
func (s *Store) Mend(ctx context.Context) {
	if s.cfg.Ask == nil {
		return
	}
	s.each(ctx, func(ctx context.Context, d *device) {
		var group sync.WaitGroup
		for _, f := range []func(context.Context, *device){
			s.fillDevice, s.repairDevice, s.retryRepairs, s.reconcileDevice, s.evictDevice, s.walkDevice, s.checkCommits, s.saveUncommitted,
		} {
			group.Go(func() { f(ctx, d) })
		}
		group.Wait()
	})
}

// Reclaim deletes what is of no use on a device and returns when that is done: all shards that were there have
// been compared with the stripe table. NotFound for a device not served here. A pass that stops
// at too many unexplained shards raises the alarm and returns nil.
func (s *Store) Reclaim(ctx context.Context, id cfs.DeviceID) error {
	d := s.find(id)
	if d == nil {
		return s.noDevice("reconcile "+id.String(), id)
	}
	ctx, cancel := d.lifetime(ctx)
	defer cancel()
	if err := s.reconcile(ctx, d, false); !errors.Is(err, errReclaimStopped) {
		return err
	}
	return nil
}

// Settle makes a device, all devices for 0, what it should be and returns when that is done: everything has been
// compared with the stripe table, shards that are of no use are deleted, and it was tried to make those that are
// missing, or known to be damaged. Mend must be running. An error means that some of it was not done; a device that is
// served no more needs nothing.
func (s *Store) Settle(ctx context.Context, id cfs.DeviceID) error {
	if s.cfg.Ask == nil {
		return cfs.Errorf("reconcile", cfs.Unsupported, "no metadata service is configured")
	}
	devices := s.selected(id)
	if len(devices) == 0 {
		return s.noDevice("reconcile "+id.String(), id)
	}
	errs := make([]error, len(devices))
	var group sync.WaitGroup
	for i, d := range devices {
		group.Go(func() {
			ctx, cancel := d.lifetime(ctx)
			defer cancel()
			d.repairs.again()
			if err := cmp.Or(s.reconcile(ctx, d, false), s.walk(ctx, d, walkOptions{urgent: true}), until(ctx, d.repairs.idle)); !d.isGone() {
				errs[i] = err
			}
		})
	}
	group.Wait()
	return cmp.Or(errs...)
}

// retryRepairs queues the shards that could not be repaired again from time to time, until ctx ends.
func (s *Store) retryRepairs(ctx context.Context, d *device) {
	ctxtime.Every(ctx, repairAgain, func(time.Time) { d.repairs.again() })
}
