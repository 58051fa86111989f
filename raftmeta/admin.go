package raftmeta

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/mutes"
	"github.com/claudefs/claudefs/raftmeta/internal/timekeeper"
	"github.com/claudefs/claudefs/raftmeta/internal/topology"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// serveAdmin serves wire.OpAdmin.
func (n *Node) serveAdmin(ctx context.Context, r *wire.Request) (wire.Response, error) {
	m := &wirepb.Admin{}
	if err := r.Decode(m); err != nil {
		return wire.Response{}, err
	}
	logged := func(text string, err error) (wire.Response, error) {
		if err == nil {
			n.log.Info("admin command executed", "result", text)
		}
		return respond(&wirepb.AdminReply{Text: text}, err)
	}
	switch wire.Verb(m.Verb) {
	case wire.VerbSessionExpire:
		return logged(n.expireSession(ctx, cfs.SessionID(m.Session)))
	case wire.VerbConsumerAdd:
		return logged(n.journal.AddConsumer(ctx, m.Text))
	case wire.VerbConsumerRemove:
		return logged(n.journal.RemoveConsumer(ctx, m.Text))
	case wire.VerbHealthMute:
		return logged(mutes.Set(ctx, n.raftLog, n.clock.Now(), m))
	case wire.VerbHealthUnmute:
		return logged(mutes.Remove(ctx, n.raftLog, m))
	case wire.VerbClockReset:
		return logged(timekeeper.Reset(ctx, n.raftLog, n.clock))
	case wire.VerbSlotAssign:
		return logged(topology.AssignSlot(ctx, n.raftLog, m))
	case wire.VerbGrantCreate, wire.VerbGrantSet, wire.VerbGrantRemove, wire.VerbClientLimitSet:
		if ls := n.leading.Load(); ls != nil {
			return logged(ls.tenants.Execute(ctx, m))
		}
		return wire.Response{}, n.notLeader("admin")
	case wire.VerbTokenCreate:
		return respond(n.auth.CreateToken(ctx, r.Peer, m))
	case wire.VerbTokenRemove:
		return respond(n.auth.RemoveToken(ctx, m))
	}
	return respond(n.changeTopology(ctx, m))
}

// changeTopology executes a request in the control loop.
func (n *Node) changeTopology(ctx context.Context, m *wirepb.Admin) (*wirepb.AdminReply, error) {
	req, err := topology.ParseRequest(m)
	if err != nil {
		return nil, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return nil, n.notLeader("admin")
	}
	var text string
	err = ls.loop.Do(ctx, "admin", func(ctx context.Context) (err error) {
		if text, err = ls.topology.Execute(ctx, req); err == nil {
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
	if err == nil && req.NeedsSync() {
		err = ls.syncSessions(ctx)
	}
	if err != nil {
		return nil, err
	}
	return &wirepb.AdminReply{Device: m.Device, Text: text, Level: uint32(n.Map().Level)}, nil
}
