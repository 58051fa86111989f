package admin

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Maintenance prepares planned work on servers.
type Maintenance struct{ c *Client }

// MaintenanceOf returns the Maintenance of the cluster that c is connected to.
func MaintenanceOf(c *Client) Maintenance { return Maintenance{c} }

// OKToStop fails with cfs.Invalid if stopping a server now would cost the quorum, make data
// unreadable or block writes. Other servers that are in maintenance count as stopped.
func (m Maintenance) OKToStop(ctx context.Context, id cfs.NodeID) (*NodeChange, error) {
	return executeOnNode(ctx, m.c, wire.VerbNodeOKToStop, &wirepb.Admin{Node: uint32(id)})
}

// Set moves the leadership off a server, and holds off the rebuild of its data for d.
// Zero ends the maintenance. Unless Force is set, it first makes the check of OKToStop.
func (m Maintenance) Set(ctx context.Context, id cfs.NodeID, d time.Duration, opt Options) (*NodeChange, error) {
	if d != 0 && d < time.Second {
		return nil, cfs.Errorf("", cfs.Usage, "invalid duration %v: want at least 1s, or 0 to end the maintenance", d)
	}
	return executeOnNode(ctx, m.c, wire.VerbNodeMaintenance, &wirepb.Admin{Node: uint32(id), TtlMs: uint64(d.Milliseconds()), Force: opt.Force})
}
