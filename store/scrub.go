package store

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// DefaultScrubPause is the time between the starts of two passes over a device when Config does not say.
	DefaultScrubPause = 24 * time.Hour
	// firstScrub is when the first pass begins at the latest: not with the start, when all is asked for.
	firstScrub = 10 * time.Minute
	// scrubRetry is how long a pass that failed is waited behind at least.
	scrubRetry = time.Minute
	// maxDamageLogged bounds the damaged shards that one pass over a device logs; the others are counted.
	maxDamageLogged = 100
)

// Scrub compares the shards of all devices with their checksums, and looks for those that are missing, again
// and again, until ctx ends; without a rate in Config it compares only when StartScrub asks for it. Damage is
// logged, counted, and left to Mend.
func (s *Store) Scrub(ctx context.Context) { s.each(ctx, s.scrubDevice) }

// scrubDevice scrubs a device until ctx ends or its log is closed.
func (s *Store) scrubDevice(ctx context.Context, d *device) {
	logger := s.cfg.Logger.With("device", d.id.String())
	next := time.Now().Add(min(s.cfg.ScrubPause, firstScrub))
	for {
		asked := false
		t := time.NewTimer(time.Until(next))
		select {
		case <-t.C:
		case <-d.scrubNow:
			asked = true
		case <-ctx.Done():
			t.Stop()
			return
		}
		t.Stop()
		next = time.Now().Add(s.cfg.ScrubPause)
		if err := s.scrubPass(ctx, d, logger, asked); err != nil {
			if ctx.Err() != nil || cfs.KindOf(err) == cfs.Closed {
				return
			}
			logger.Error("scrub failed", "err", err)
			if soonest := time.Now().Add(scrubRetry); next.Before(soonest) {
				next = soonest
			}
		}
	}
}

// scrubPass verifies the shards of a device, and looks for missing ones beside that. A routine pass
// leaves the latter to Mend, because it can take days in a large cluster.
func (s *Store) scrubPass(ctx context.Context, d *device, logger *slog.Logger, asked bool) (err error) {
	var walked error
	var group sync.WaitGroup
	if !asked {
		ask(d.walkSoon)
	} else if s.cfg.Ask != nil {
		group.Go(func() {
			d.repairs.again()
			walked = s.walk(ctx, d, walkOptions{urgent: true, pause: walkPause})
		})
	}
	if asked || s.cfg.ScrubBytesPerSecond > 0 {
		err = s.scrubOnce(ctx, d, logger, !asked)
	}
	group.Wait()
	return cmp.Or(err, walked)
}

// scrubRate returns the bytes per second for a pass over a device that stores the given bytes.
func (s *Store) scrubRate(storedBytes int64) int64 {
	rate := s.cfg.ScrubBytesPerSecond
	if !s.cfg.AdaptiveScrub || rate == 0 {
		return rate
	}
	// A quarter of the time is left for slow reads, and for data that is written during the pass.
	return max(rate, storedBytes/max(1, int64(s.cfg.ScrubPause/time.Second)*3/4))
}

// scrubOnce makes one pass over a device. With resume, it continues an unfinished pass instead.
func (s *Store) scrubOnce(ctx context.Context, d *device, logger *slog.Logger, resume bool) error {
	position := s.newScrubPosition(d, logger)
	if resume {
		position.load()
	}
	if position.next > 0 {
		logger.Info("resuming the scrub", "segment", position.next)
	}
	defer position.save()
	logged := 0
	began := time.Now()
	d.scrubFrom.Store(int64(d.log.Stats().ScrubbedBytes))
	defer d.scrubFrom.Store(-1)
	report := func(found nvme.Damage) {
		// Where there is no room, the next pass finds it again.
		_ = d.repairs.push(repair{key: found.Record.Key, pg: found.Record.PG})
		if logged++; logged <= maxDamageLogged {
			logger.Error("damaged shard", "key", found.Record.Key.String(), "group", uint32(found.Record.PG),
				"damage", string(found.What), "block", found.Block, "offset", found.Offset, "err", found.Err)
		}
	}
	totals, err := d.log.Scrub(ctx, nvme.ScrubOptions{
		BytesPerSecond: s.scrubRate(d.log.Stats().UsedBytes), Report: report, FirstSegment: position.next, Progress: position.advance,
	})
	if err != nil {
		return err
	}
	position.next = 0
	if totals.Damaged > maxDamageLogged {
		logger.Error("too many damaged shards to log them all", "damaged", totals.Damaged, "logged", maxDamageLogged)
	}
	logger.Info("scrubbed", "shards", totals.Records, "bytes", totals.Bytes, "damaged", totals.Damaged, "took", time.Since(began))
	return nil
}
