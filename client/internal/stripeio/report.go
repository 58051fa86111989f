package stripeio

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxQueuedReports bounds the unsent reports. A dropped report is repeated by the next read.
	maxQueuedReports = 256
	// maxRecentReports bounds the shards that are remembered as reported.
	maxRecentReports = 1024
	// reportInterval is the least time between two reports of a shard, which allows for its repair.
	reportInterval = 30 * time.Second
	reportTimeout  = 2 * time.Second
)

// badShard identifies a corrupt or missing shard.
type badShard struct {
	device cfs.DeviceID
	stripe cfs.StripeID
	shard  int
	ticket cfs.Ticket
}

// reports queues and deduplicates the reports of bad shards.
type reports struct {
	queue  chan badShard
	mu     sync.Mutex
	recent map[badShard]time.Time
}

func newReports() *reports {
	return &reports{queue: make(chan badShard, maxQueuedReports), recent: map[badShard]time.Time{}}
}

// add queues a report. It returns false if the report is a duplicate or there is no room.
func (r *reports) add(s badShard, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t, ok := r.recent[s]; ok && now.Sub(t) < reportInterval {
		return false
	}
	if len(r.recent) >= maxRecentReports {
		maps.DeleteFunc(r.recent, func(_ badShard, t time.Time) bool { return now.Sub(t) >= reportInterval })
	}
	if len(r.recent) >= maxRecentReports {
		return false
	}
	select {
	case r.queue <- s:
	default:
		return false
	}
	r.recent[s] = now
	return true
}

// forget allows a shard to be reported again.
func (r *reports) forget(s badShard) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.recent, s)
}

// report notifies a node of a bad shard, in the background.
func (c *Client) report(device cfs.DeviceID, id cfs.StripeID, p *part) {
	c.reports.add(badShard{device, id, p.shard, p.ticket}, time.Now())
}

func (c *Client) sendReports() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case s := <-c.reports.queue:
			if err := c.sendReport(s); err != nil {
				c.reports.forget(s)
				c.log.Debug("failed to report a bad shard", "device", s.device, "stripe", s.stripe, "shard", s.shard, "err", err)
				continue
			}
			c.stats.ShardsReported.Add(1)
		}
	}
}

func (c *Client) sendReport(s badShard) error {
	addr, err := c.maps.Current().addr(s.device)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, reportTimeout)
	defer cancel()
	req := &wirepb.ReportShard{Device: uint32(s.device), Key: shardKey(s.stripe, s.shard), Ticket: wire.TicketToPB(s.ticket)}
	_, err = c.cfg.Pool.Call(ctx, addr, wire.OpReportShard, req, nil, nil, nil)
	return err
}
