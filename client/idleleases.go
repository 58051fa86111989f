package client

import "time"

// leaseIdleTime is how long a cached attribute or name must be unused, at least, before its lease
// is returned. Each lease takes memory on the leader.
const leaseIdleTime = 10 * time.Minute

// returnIdleLeases runs until the client ends. It tells the leader only how many leases are still
// in use, and the leader recalls the oldest of the others. That includes those that the cache has
// evicted long ago, and a return cannot cross a new grant.
func (c *Client) returnIdleLeases() {
	tick := time.NewTicker(leaseIdleTime)
	defer tick.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-tick.C:
			c.leases.ReportInUse(c.cache.DropIdle() + len(c.inodes.all()))
		}
	}
}
