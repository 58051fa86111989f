package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/tenants"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var (
	_ wire.Handler  = (*Node)(nil)
	_ wire.Receiver = (*Node)(nil)
)

// Serve answers the metadata requests of the wire: OpCommand, OpQuery, OpHeartbeat, OpWatch, OpWaitLock,
// OpStatus, OpTop, OpCheckState, OpSnapshot, OpEnrol, and of OpAdmin the leader's verbs; OpRaft comes one-way, to Receive.
// What only the leader can answer is cfs.NotLeader elsewhere, with the leader's address in it.
func (n *Node) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	resp, err := n.route(ctx, r)
	if k := cfs.KindOf(err); (k == cfs.Corrupt || k == cfs.IO) && n.Damage() != nil && !n.alone() {
		err = cfs.Errorf(r.Op.String(), cfs.Unavailable, "%v", err) // The next leader has a good copy.
	}
	return resp, err
}

func (n *Node) route(ctx context.Context, r *wire.Request) (wire.Response, error) {
	select {
	case <-n.done:
		return wire.Response{}, n.unavailable(r.Op.String())
	default:
	}
	if err := control.CheckPeerLevel(r, n.Map()); err != nil {
		return wire.Response{}, err
	}
	switch r.Op {
	case wire.OpCommand:
		return n.serveCommand(ctx, r)
	case wire.OpQuery:
		return n.serveQuery(ctx, r)
	case wire.OpHeartbeat:
		return n.serveHeartbeat(ctx, r)
	case wire.OpGateways:
		return n.serveGateways(r)
	case wire.OpAccessKeys:
		return n.auth.ServeAccessKeys(ctx, r)
	case wire.OpBackup:
		return n.serveBackup(ctx, r)
	case wire.OpSpace:
		return n.serveSpace(ctx, r)
	case wire.OpUse:
		return n.serveUse(ctx, r)
	case wire.OpKeys:
		return n.serveKeys(ctx, r)
	case wire.OpVolumes:
		return n.serveVolumes(ctx, r)
	case wire.OpTop:
		return wire.Response{Body: n.Top()}, nil
	case wire.OpWaitLock:
		return n.serveWaitLock(ctx, r)
	case wire.OpWatch:
		return n.serveWatch(ctx, r)
	case wire.OpStatus:
		return n.serveStatus(r)
	case wire.OpSnapshot:
		return respond(&wirepb.SnapshotReply{Window: maxPiecesInFlight}, n.serveSnapshot(ctx, r))
	case wire.OpFetchState:
		return n.serveFetchState(ctx, r)
	case wire.OpAdmin:
		return n.serveAdmin(ctx, r)
	case wire.OpEnrol:
		return n.auth.ServeEnrol(ctx, r)
	case wire.OpCheckState:
		var req wirepb.Check
		if err := r.Decode(&req); err != nil {
			return wire.Response{}, err
		}
		return respond(n.checks.Check(ctx, &req))
	}
	return wire.Response{}, cfs.Errorf(r.Op.String(), cfs.Unsupported, "not a metadata operation")
}

func (n *Node) serveCommand(ctx context.Context, r *wire.Request) (wire.Response, error) {
	came := time.Now()
	ticket, err := n.admitCommand(ctx, r)
	if err != nil {
		return wire.Response{}, err
	}
	defer ticket.Close()
	ctx = admission.NewContext(ctx, ticket)
	var m wirepb.Command
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	c, err := wire.CommandFromPB(&m)
	if err != nil {
		return wire.Response{}, err
	}
	if err := auth.CheckOps(n.Map(), r.Peer, c); err != nil {
		return wire.Response{}, err
	}
	if err := checkCommand(c, r.Peer); err != nil {
		return wire.Response{}, err
	}
	if len(c.Ops) > 0 {
		optrace.From(ctx).Is(c.Ops[0].Kind.String(), uint64(c.Ops[0].Ino))
	}
	var reply *cfs.Reply
	if r.Peer != nil && r.Peer.Grant != 0 {
		reply, err = n.confinedCommand(ctx, c, r.Peer, r.Body)
	} else if ignoresQuotas(n.Map(), c, r.Peer) {
		reply, err = n.legacyCommand(ctx, c, r.Peer)
	} else {
		reply, err = n.peerCommand(ctx, c, r.Peer, r.Body)
	}
	if err != nil {
		return wire.Response{}, err
	}
	if ls := n.leading.Load(); ls != nil && len(c.Ops) > 0 && c.Ops[0].Kind == cfs.OpSwap {
		ls.ledger.expect(time.Now())
	}
	n.activity.command(c, came)
	return wire.Response{Body: wire.ReplyToPB(reply)}, nil
}

func (n *Node) serveQuery(ctx context.Context, r *wire.Request) (wire.Response, error) {
	came := time.Now()
	var m wirepb.Query
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	q, err := wire.QueryFromPB(&m)
	if err != nil {
		return wire.Response{}, err
	}
	if err := n.authorizeQuery(q, r.Peer); err != nil {
		return wire.Response{}, err
	}
	if q.WaitMS == 0 { // else it takes as long as nothing happens
		optrace.From(ctx).Is(q.Kind.String(), uint64(q.Ino))
	}
	if fetch := isMapFetch(&m, r.Peer); fetch || isBackground(q) {
		var reply *wirepb.Answer
		if fetch {
			reply, err = n.fetchMap(ctx, r.Peer, &m)
		} else {
			reply, err = n.backgroundQuery(ctx, q, r.Peer, came)
		}
		if err != nil {
			return wire.Response{}, err
		}
		n.activity.query(q, came)
		return wire.Response{Body: reply}, nil
	}
	a, err := n.confinedQuery(ctx, q, r.Peer)
	if err == nil {
		err = protectScratch(q, a, r.Peer)
	}
	if err != nil {
		return wire.Response{}, err
	}
	exposeSnapshots(q, a, r.Peer)
	n.activity.query(q, came)
	return wire.Response{Body: wire.AnswerToPB(a)}, nil
}

// serveHeartbeat keeps a session or a node alive. It is final to say that a session is
// unknown, and leases go on by what is said here, so a leader makes sure first that it still
// leads: another may have opened the session meanwhile, or change what is leased.
func (n *Node) serveHeartbeat(ctx context.Context, r *wire.Request) (wire.Response, error) {
	arrived, applied := time.Now(), n.indexes.applied.Load()
	var m wirepb.Heartbeat
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if m.Replica != nil || m.Node != nil {
		if err := auth.CheckRole(n.Map(), r.Peer, "server heartbeat", func(r cfs.Role) bool { return r == cfs.RoleStorage }); err != nil {
			return wire.Response{}, err
		}
		if err := n.checkPeerKey(r.Peer); err != nil {
			return wire.Response{}, err
		}
	}
	if m.Replica != nil {
		if r.Peer == nil {
			return wire.Response{}, cfs.Errorf("heartbeat", cfs.BadRequest, "replica record without a node ID")
		}
		return wire.Response{Body: &wirepb.HeartbeatReply{}}, n.recordReplica(ctx, r.Peer.NodeID, m.Replica)
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader("heartbeat")
	}
	reply := &wirepb.HeartbeatReply{}
	if id := cfs.SessionID(m.Session); id != 0 {
		if err := ls.renewSession(ctx, id, r.Peer); err != nil {
			return wire.Response{}, err
		}
		if m.Last {
			return wire.Response{Body: reply}, n.lastBeat(ctx, ls, &m, r.Peer)
		}
		var err error
		if reply, err = n.sessionBeat(ctx, ls, &m, r.Peer, arrived); err != nil {
			return wire.Response{}, err
		}
		reply.Index = applied
	}
	if m.Node != nil {
		if err := ls.topology.Heartbeat(&m, r.Peer); err != nil {
			return wire.Response{}, err
		}
	}
	reply.MapVersion, reply.InlineFull = n.Map().Version, ls.inlineFull.Load()
	reply.Syncing, reply.MetadataFull = ls.syncs.Load() > 0, n.metadataFull()
	return wire.Response{Body: reply}, nil
}

// lastBeat handles the heartbeat with which a client ends its session.
func (n *Node) lastBeat(ctx context.Context, ls *leaderState, m *wirepb.Heartbeat, p *wire.Peer) error {
	id := cfs.SessionID(m.Session)
	m.Gateway = nil // It has not been authorized.
	n.cfg.observeHeartbeat(m, p)
	// A client that has lost its grant must still be able to end its session.
	if completeUseReport(m) || confine(n, p, (*tenants.Gate).Heartbeat, m) != nil {
		m.Use = nil
	}
	ls.use.Ending(id, m.Use)
	ls.commitUseGaps(ctx)
	return n.endSession(ctx, id, p)
}

// sessionBeat handles the heartbeat of a session that has been renewed, and goes on.
func (n *Node) sessionBeat(ctx context.Context, ls *leaderState, m *wirepb.Heartbeat, p *wire.Peer, arrived time.Time) (*wirepb.HeartbeatReply, error) {
	id := cfs.SessionID(m.Session)
	m.MappedFiles = m.MappedFiles[:min(len(m.MappedFiles), loss.MaxMappedFiles)]
	old := completeUseReport(m)
	if err := confine(n, p, (*tenants.Gate).Heartbeat, m); err != nil {
		return nil, err
	}
	ls.use.Beat(id, m.Use, old)
	absence, breaks, err := ls.replays.beat(ctx, m)
	if err != nil {
		return nil, err
	}
	epoch, known := ls.leases.beat(m, arrived)
	if !known {
		return nil, cfs.Errorf("heartbeat", cfs.NoSession, "session %d is unknown or expired", id)
	}
	if m.Gateway != nil {
		if err := ls.recordGateway(id, m.Gateway, p); err != nil {
			return nil, err
		}
	}
	if m.Loss != nil && (p == nil || !ls.losses.add(id, p.Name, m.Loss, arrived)) {
		m.Loss = nil // It needs no event.
	}
	if len(m.MappedFiles) > 0 && p != nil {
		ls.mapped.add(id, p.Name, m.MappedFiles, arrived)
	}
	n.cfg.observeHeartbeat(m, p)
	ls.sessions.noteUnreachable(id, m.Unreachable, m.FailedPaths, n.Map())
	ls.sessions.noteStoppedJobs(id, m.StoppedJobs)
	grant, err := ls.reserve(ctx, id, m.Space)
	if err != nil {
		return nil, err
	}
	share, err := ls.tenants.Share(p, id, wire.RateLimitFromPB(m.Demand))
	if err != nil {
		return nil, err
	}
	return &wirepb.HeartbeatReply{
		Space: grant, Share: wire.RateLimitToPB(share), Epoch: epoch, LeaseMs: uint32(n.cfg.LeaseTime.Milliseconds()), Absence: absence,
		Breaks: breaks, Now: wire.LeaderTimeToPB(n.leaderTime()), TimeNs: n.trustedTimeNS(),
	}, nil
}

// authorizeQuery checks the peer's role, and that the session in the query is the peer's.
func (n *Node) authorizeQuery(q *cfs.Query, p *wire.Peer) error {
	if err := auth.CheckQuery(n.Map(), p, q.Kind); err != nil {
		return err
	}
	if q.Kind == cfs.QueryService {
		if n.leading.Load() == nil {
			return n.notLeader("query")
		}
		return n.auth.CheckService(p, q.Name)
	}
	// In QuerySessions the field is a cursor. Servers forward the queries of their unix sockets.
	if q.Session == 0 || q.Kind == cfs.QuerySessions || auth.KeyOf(p) == "" || p.Role == cfs.RoleStorage {
		return nil
	}
	ls := n.leading.Load()
	if ls == nil {
		return n.notLeader("query")
	}
	_, err := ls.keys.Check(q.Session, p)
	return err
}
