package client

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// SessionLive reports whether the cluster has confirmed the session within the last few seconds.
func (c *Client) SessionLive() bool { return c.leases.Now() < c.leases.State().ExclusiveUntil }

// InContactFor returns how long the client's read leases have been valid without a gap, or 0 if
// they have expired. The leader has not taken the client for silent during that time.
func (c *Client) InContactFor() time.Duration {
	state, now := c.leases.State(), c.leases.Now()
	if now >= state.ReadUntil {
		return 0
	}
	return time.Duration(now - state.ReadSince)
}

// OpsLimit returns the operations per second that the rate limits allow the client, or 0 for any.
func (c *Client) OpsLimit() uint64 { return c.sessions.Ops.Rate() }

// Backlog describes what a client still holds. The volumes are sorted, and are those that the
// inodes were last known to be in.
type Backlog struct {
	OpenInodes int
	// Dirty lists the volumes with uncommitted data, attributes or namespace operations.
	Dirty []cfs.VolumeID
	// Failed lists the volumes with a write-back error that no handle has reported.
	Failed []cfs.VolumeID
}

// Backlog sends no request, and also works after Suspend. The open files in buffered count as
// dirty, because the front end has data for them.
func (c *Client) Backlog(buffered []cfs.Ino) Backlog {
	b := Backlog{OpenInodes: c.openCount()}
	add := func(list *[]cfs.VolumeID, v cfs.VolumeID) {
		if i, found := slices.BinarySearch(*list, v); !found {
			*list = slices.Insert(*list, i, v)
		}
	}
	buffered = slices.Sorted(slices.Values(buffered))
	for _, n := range c.inodes.all() {
		_, dirty := slices.BinarySearch(buffered, n.ino)
		n.mu.Lock()
		volume, _ := n.volumeLocked(0)
		// A commit that only returns a lease does not count.
		dirty = dirty || n.dirty.HasData() || n.dirty.HasAttrs() || n.queued.ops > 0
		n.mu.Unlock()
		if dirty {
			add(&b.Dirty, volume)
		}
		if n.peekError() != nil {
			add(&b.Failed, volume)
		}
	}
	return b
}
