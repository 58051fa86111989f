package raftmeta

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/topology"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// serveAdmin serves wire.OpAdmin.
func (n *Node) serveAdmin(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.Admin
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if resp, ours, err := n.serveOwn(ctx, &m); ours || err != nil {
		return resp, err
	}
	if wire.Verb(m.Verb) == wire.VerbSlotAssign {
		text, err := topology.AssignSlot(ctx, n.raftLog, &m)
		if err == nil {
			n.log.Info("admin command executed", "result", text)
		}
		return wire.Response{Body: &wirepb.AdminReply{Text: text}}, err
	}
	if carry := n.identityVerb(wire.Verb(m.Verb)); carry != nil {
		reply, err := carry(ctx, &m)
		if err != nil {
			return wire.Response{}, err
		}
		return wire.Response{Body: reply}, nil
	}
	req, err := topology.ParseRequest(&m)
	if err != nil {
		return wire.Response{}, err
	}
	d := n.duties.Load()
	if d == nil {
		return wire.Response{}, n.notLeader("admin")
	}
	var text string
	err = d.loop.Do(ctx, "admin", func(ctx context.Context) (err error) {
		if text, err = d.topology.Execute(ctx, req); err == nil {
			n.log.Info("admin command executed", "result", text)
		} else if ctx.Err() != nil && !req.ChangesMembership() {
			// A membership change may still take effect, so it must not be repeated at the next leader.
			err = n.notLeader("admin")
		}
		return err
	})
	if errors.Is(err, control.ErrStopped) {
		err = n.notLeader("admin")
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: &wirepb.AdminReply{Device: m.Device, Text: text, Level: uint32(n.Map().Level)}}, nil
}
