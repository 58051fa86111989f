package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// These handlers decode and authorize a request, and pass it to one of the leader's services.

// serveVolumes serves wire.OpVolumes.
func (n *Node) serveVolumes(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.Command
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	c, err := wire.CommandFromPB(&m)
	if err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, "volumes"); err != nil {
		return wire.Response{}, err
	}
	d := n.duties.Load()
	if d == nil {
		return wire.Response{}, n.notLeader("volumes")
	}
	reply, err := d.volumes.Serve(ctx, c)
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: wire.ReplyToPB(reply)}, nil
}
