package admin

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// OKToStop fails with cfs.Invalid if stopping a server now would cost the quorum, make data
// unreadable or block writes. Other servers that are in maintenance count as stopped.
func (c *Client) OKToStop(ctx context.Context, id cfs.NodeID) (*NodeChange, error) {
	return c.executeOnNode(ctx, wire.VerbNodeOKToStop, &wirepb.Admin{Node: uint32(id)})
}

// SetMaintenance moves the leadership off a server, and holds off the rebuild of its data for d.
// Zero ends the maintenance. Unless Force is set, it first makes the check of OKToStop.
func (c *Client) SetMaintenance(ctx context.Context, id cfs.NodeID, d time.Duration, opt Options) (*NodeChange, error) {
	if d != 0 && d < time.Second {
		return nil, cfs.Errorf("", cfs.Usage, "invalid duration %v: want at least 1s, or 0 to end the maintenance", units.FormatDuration(d))
	}
	return c.executeOnNode(ctx, wire.VerbNodeMaintenance, &wirepb.Admin{Node: uint32(id), TtlMs: uint64(d.Milliseconds()), Force: opt.Force})
}
