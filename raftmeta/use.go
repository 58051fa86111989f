package raftmeta

import (
	"context"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxNamedMounts bounds the clients that a reply names for one snapshot.
const maxNamedMounts = 8

// serveUse serves wire.OpUse.
func (n *Node) serveUse(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "use"
	var m wirepb.Use
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader(op)
	}
	// A new leader learns what the clients serve from their first heartbeats.
	if err := ls.leases.settle(ctx); err != nil {
		return wire.Response{}, err
	}
	switch m.Action {
	case wirepb.Use_MOUNTS:
		return wire.Response{Body: ls.listMounts()}, nil
	case wirepb.Use_PURGE, wirepb.Use_CHECK:
		return respond((&purge{n: n, ls: ls, req: &m}).run(ctx))
	case wirepb.Use_REPORT:
		return respond(&wirepb.UseReply{}, ls.purges.Record(ctx, m.Report))
	}
	return wire.Response{}, cfs.Errorf(op, cfs.Unsupported, "unknown action %d", m.Action)
}

// completeUseReport limits the report in a heartbeat, or adds one for an older client. It reports
// whether it has added one.
func completeUseReport(m *wirepb.Heartbeat) (added bool) {
	if added = m.Use == nil; added {
		m.Use = &wirepb.UseReport{Roots: []uint64{uint64(cfs.RootIno)}}
	}
	if m.Use.ReadOnly = nil; len(m.Use.Roots) > use.MaxRoots {
		m.Use.Roots = append(m.Use.Roots[:use.MaxRoots-1], uint64(cfs.RootIno))
	}
	return added
}

// commitUseGaps stores the pending gaps before a session ends, because no later heartbeat would
// show them to another leader. The session must end even if that fails, and the control loop then
// retries.
func (ls *leaderState) commitUseGaps(ctx context.Context) {
	if err := ls.use.Commit(ctx); err != nil {
		ls.cfg.Logger.Debug("cannot store a gap in the record of reads; will retry", "err", err)
	}
}

// snapshotMounts implements volumes.Config.Mounts.
func (ls *leaderState) snapshotMounts() volumes.Mounts {
	clients, unknown := ls.use.Mounts(func(id cfs.SessionID) []uint16 {
		ls.leases.mu.Lock()
		defer ls.leases.mu.Unlock()
		return ls.leases.t.LeasedSnapshots(id)
	})
	m := volumes.Mounts{Clients: clients}
	if len(unknown) == 0 {
		return m
	}
	// A session that was suspended under an earlier leader may stay silent for long. It holds up the
	// schedules only in a cluster where snapshots get mounted.
	gaps, err := control.Read(ls.host, fsm.UseGaps)
	m.Incomplete = err != nil || slices.ContainsFunc(gaps, func(g use.Gap) bool { return g.Reason == use.SnapshotMount }) ||
		slices.ContainsFunc(unknown, func(id cfs.SessionID) bool { return !ls.sessions.isSuspended(id) })
	return m
}

func (ls *leaderState) listMounts() *wirepb.UseReply {
	reply, mounts := &wirepb.UseReply{}, ls.snapshotMounts().Clients
	for _, slot := range slices.Sorted(maps.Keys(mounts)) {
		m := &wirepb.SnapshotMount{Slot: uint32(slot), Count: uint32(len(mounts[slot]))}
		for _, name := range mounts[slot][:min(m.Count, maxNamedMounts)] {
			m.Clients = append(m.Clients, []byte(name))
		}
		reply.Mounts = append(reply.Mounts, m)
	}
	return reply
}
