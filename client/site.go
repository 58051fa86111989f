package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// replicatedDelay bounds the time that a change waits for others to share its commit, at a site
// that replicates. The other site cannot see the change before that commit.
const replicatedDelay = 10 * time.Millisecond

// commitDelay returns how long a change may wait for its commit, given the usual time.
func (c *core) commitDelay(usual time.Duration) time.Duration {
	if c.maps.Current().Settings.Replicated {
		return min(usual, replicatedDelay)
	}
	return usual
}

// readOnly reports whether the site refuses changes. The leader enforces that for all but
// write-backs, so the client must not buffer any.
func (c *core) readOnly() bool { return c.maps.Current().Settings.ReadOnly }

// opensAsWriter reports whether the leader is told that an inode is open for writing. A read-only
// site would refuse that, also for a reader of a file whose writer was open before the demotion.
func (c *Client) opensAsWriter(i cfs.Ino) bool { return c.inodes.writes(i) && !c.readOnly() }

// isDeferred reports whether a call is made for data that the application has already written.
func isDeferred(ctx context.Context) bool {
	o, ok := ctx.Value(OriginKey{}).(*Origin)
	return ok && o.Deferred
}
