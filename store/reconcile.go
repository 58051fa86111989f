package store

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// DefaultReclaimInterval is the least time between two comparisons with the stripe table when Config does not say.
	DefaultReclaimInterval = time.Minute
	// A routine pass begins reclaimRest times the length of the last one after it, up to maxReclaimRest.
	reclaimRest    = 4
	maxReclaimRest = 7 * 24 * time.Hour
	// catchUpPatience is how long a node is waited for that has an older map than the namespace.
	catchUpPatience = 3 * time.Second
	// reconcileSpacing is the least time from the end of one pass to a next one that something asked for.
	reconcileSpacing = 10 * time.Second
	// nearlyFullSpacing is the time between passes while a device is nearly full.
	nearlyFullSpacing = time.Minute
	// reconcilePoll is how often it is looked whether a pass is due.
	reconcilePoll = time.Second
	// repairAgain is how often shards are tried again that could not be repaired.
	repairAgain = time.Minute
)

// errReclaimHeld is the cause of the error from a pass while the cluster holds reclaim.
var errReclaimHeld = errors.New("reclaim is on hold for the whole cluster")

// reconcileDevice makes a pass over a device whenever one is due, until ctx ends.
func (s *Store) reconcileDevice(ctx context.Context, d *device) {
	tick := time.NewTicker(reconcilePoll)
	defer tick.Stop()
	at, last, took := d.scans.get(), time.Now(), time.Duration(0)
	unfinished := at.Audited != nvme.Key{} || at.Deleted != nvme.Key{}
	asked, never := at.Missed > 0, true
	for {
		select {
		case <-tick.C:
		case <-d.reconcileNow:
			asked = true
		case <-ctx.Done():
			return
		}
		since := time.Since(last)
		pressing := unfinished || asked && (d.scans.get().Missed > 0 || since > reclaimRest*took)
		due := since > s.reclaimAfter(took) || pressing && (never || since > reconcileSpacing) ||
			since > nearlyFullSpacing && s.Full(d.id)
		if !due {
			continue
		}
		began := time.Now()
		err := s.reconcile(ctx, d, true)
		last, took, never, asked, unfinished = time.Now(), time.Since(began), false, false, s.logReclaimFailure(ctx, d, err)
	}
}

// logReclaimFailure reports whether a pass should be repeated soon.
func (s *Store) logReclaimFailure(ctx context.Context, d *device, err error) (retry bool) {
	switch {
	case err == nil, errors.Is(err, errReclaimHeld), errors.Is(err, errReclaimStopped): // Status reports both.
		return false
	case ctx.Err() == nil && err != errOvertaken:
		s.cfg.Logger.Warn("cannot compare shards with the stripe table: will retry", "device", d.id.String(), "err", err)
	}
	return true
}

// reclaimAfter returns the time to the next routine pass, given how long the last one took.
func (s *Store) reclaimAfter(took time.Duration) time.Duration {
	return max(s.cfg.ReclaimInterval, min(reclaimRest*took, maxReclaimRest))
}

// agreed returns the cluster's map, read linearizably.
func (s *Store) agreed(ctx context.Context) (*cfs.Map, error) {
	ans, err := s.query(ctx, &cfs.Query{Kind: cfs.QueryMap})
	if err != nil {
		return nil, err
	}
	if ans.Map == nil {
		return nil, cfs.Errorf("fetch the cluster map", cfs.BadRequest, "the response contains no map")
	}
	return ans.Map, nil
}

// reclaimMap returns the cluster's map, or an error if the map does not allow reclaim on d. A pass
// calls it between a query and the deletes that follow from it.
func (s *Store) reclaimMap(ctx context.Context, d *device) (*cfs.Map, error) {
	m, err := s.agreed(ctx)
	switch {
	case err != nil:
		return nil, err
	case m.Settings.ReclaimHeld:
		return nil, cfs.E("reclaim on device "+d.id.String(), cfs.Conflict, errReclaimHeld)
	case s.cfg.CheckRegistered != nil:
		return m, s.cfg.CheckRegistered(m, d.id)
	}
	return m, nil
}

// reaches waits a moment for this node's map to be of a version at least.
func (s *Store) reaches(ctx context.Context, version uint64) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpPatience)
	defer cancel()
	if until(ctx, func() bool { return s.cfg.Map().Version >= version }) != nil {
		return cfs.Errorf("catch up", cfs.Unavailable, "this node has cluster map version %d, the leader has %d", s.cfg.Map().Version, version)
	}
	return nil
}

// catchUp returns when this node's map is as new as the cluster's was when asked.
func (s *Store) catchUp(ctx context.Context) error {
	m, err := s.agreed(ctx)
	if err != nil {
		return err
	}
	return s.reaches(ctx, m.Version)
}

// reconcile deletes a device's live shards whose slot has moved elsewhere, and the shards of dead
// stripes if checkExplained allows it. It keeps shards of stripes that may still be committed. A
// pass that is not in the background starts at the first shard, and goes first.
func (s *Store) reconcile(ctx context.Context, d *device, background bool) error {
	if !background {
		d.requested.Add(1)
		defer d.requested.Add(-1)
	}
	select {
	case d.reconciling <- struct{}{}:
		defer func() { <-d.reconciling }()
	case <-ctx.Done():
		return contextError("reconcile", ctx)
	}
	p, err := s.beginPass(ctx, d, func() bool { return d.requested.Load() > 0 || d.scans.get().Missed > 0 || s.Full(d.id) })
	if err != nil {
		return err
	}
	defer p.end()
	p.background = background
	lagging := s.reaches(ctx, p.version) // dead shards are deleted even if this node's map lags
	if err = cmp.Or(p.run(ctx), lagging); err == nil {
		d.reconciledNS.Store(time.Now().UnixNano())
	}
	return err
}
