package raftmeta

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// proposal is a command on its way, and its waiter.
type proposal struct {
	token    uint64
	cmd      *cfs.Command
	data     []byte
	arrived  time.Time
	proposed time.Time
	of       *optrace.Op  // nil for the leader's own
	change   *change      // nil if it recalls no lease
	done     chan outcome // room for one

	committed time.Time
	ticket    *admission.Ticket // nil if it bypasses the queue
	used      admission.Usage
}

type outcome struct {
	reply *cfs.Reply
	err   error
}

// answer tells the waiter what became of the command of the log entry at index.
func (p *proposal) answer(n *Node, r *cfs.Reply, index uint64) {
	result := "ok"
	if r.Kind != cfs.KindOK {
		result = "refused"
	}
	n.metrics.proposals.WithLabelValues(result).Inc()
	n.metrics.commitSeconds.Observe(time.Since(p.arrived).Seconds())
	p.finish(n, outcome{reply: r}, index)
}

func (p *proposal) fail(n *Node, err error) {
	n.metrics.proposals.WithLabelValues("failed").Inc()
	p.finish(n, outcome{err: err}, 0)
}

// finish ends the proposal's change, and then delivers its outcome. It does not wait for the lease
// table, because heartbeats and queries wait for the Raft loop. Changes still end in log order.
func (p *proposal) finish(n *Node, o outcome, index uint64) {
	p.ticket.Applied(p.used)
	switch ch := p.change; {
	case ch == nil:
	case ch.l.deferred.tryLock():
		ch.endLocked(o.reply, index)
		ch.l.mu.Unlock()
	default:
		ch.l.deferred.add(func() {
			ch.endLocked(o.reply, index)
			p.deliver(n, o)
		})
		return
	}
	p.deliver(n, o)
}

func (p *proposal) deliver(n *Node, o outcome) {
	n.waiting.Add(-1)
	p.done <- o
}

// checkCommand rejects a command from the wire that its sender may not propose. A session's command
// may have no operations: it then only raises the session's floor and low-water mark.
func checkCommand(c *cfs.Command, from *wire.Peer) error {
	if len(c.Ops) > fsm.MaxOps {
		return cfs.Errorf("command", cfs.BadRequest, "%d operations exceed the limit of %d", len(c.Ops), fsm.MaxOps)
	}
	if c.Session == 0 {
		if c.Deadline != (cfs.LeaderTime{}) {
			return cfs.Errorf("command", cfs.BadRequest, "a deadline needs a session")
		}
		if len(c.Ops) != 1 {
			return cfs.Errorf("command", cfs.BadRequest, "%d operations without a session", len(c.Ops))
		}
		if op := &c.Ops[0]; !mayProposeWithoutSession(op, from) {
			return cfs.Errorf("command", cfs.BadRequest, "operation %d needs a session", op.Kind)
		}
		return nil
	}
	for i := range c.Ops {
		switch op := &c.Ops[i]; {
		case op.Kind.OfLeader():
			return cfs.Errorf("command", cfs.BadRequest, "only the leader may propose operation %d", op.Kind)
		case ops.HasLeaderFields(op):
			return cfs.Errorf("command", cfs.BadRequest, "operation %d (%v) has a field that only the leader may set", i, op.Kind)
		case len(c.Ops) > 1 && ops.MustBeAlone(op):
			return cfs.Errorf("command", cfs.BadRequest, "operation %d (%v) must be the only one", i, op.Kind)
		}
	}
	return nil
}

// mayProposeWithoutSession reports whether a peer may send op outside a session. Package node has
// already checked the peer's node ID against its certificate.
func mayProposeWithoutSession(op *cfs.Op, from *wire.Peer) bool {
	switch op.Kind.Proposer() {
	case cfs.ByAnyPeer:
		return true
	case cfs.ByDeviceOwner:
		return from != nil && from.NodeID != 0 && from.NodeID == op.Device.ID.Node()
	case cfs.ByConsumer:
		return op.Index > 0 // Index 0 registers a consumer, which only an administrator may do.
	case cfs.ByFirstNode:
		return from != nil && from.NodeID == 1
	}
	return false
}

// peerCommand runs a command from the wire, if its session belongs to the peer.
func (n *Node) peerCommand(ctx context.Context, c *cfs.Command, p *wire.Peer, body []byte) (*cfs.Reply, error) {
	if c.Session == 0 && c.Ops[0].Kind == cfs.OpOpenSession {
		return n.openSession(ctx, &c.Ops[0], p)
	}
	if c.Session == 0 || auth.KeyOf(p) == "" {
		return n.command(ctx, c, body)
	}
	ls := n.leading.Load()
	if ls == nil {
		return nil, n.notLeader("command")
	}
	open, err := ls.keys.Check(c.Session, p)
	if !open {
		// Proposing the command is not safe: another key could open the session before it is applied.
		if err := ls.confirm(ctx, "command"); err != nil {
			return nil, err
		}
		if open, err = ls.keys.Check(c.Session, p); !open {
			return &cfs.Reply{Kind: cfs.NoSession}, nil
		}
	}
	if err == nil && len(c.Ops) > 0 && isServiceTake(c.Ops[0]) {
		err = n.auth.CheckService(p, c.Ops[0].Name)
	}
	if err != nil {
		return nil, err
	}
	return n.command(ctx, c, body)
}

// openSession opens a session for the key of the peer's connection.
func (n *Node) openSession(ctx context.Context, asked *cfs.Op, p *wire.Peer) (*cfs.Reply, error) {
	open := ops.OpenSession{Name: asked.Name, CanReplay: ops.AsOpenSession(asked).CanReplay && !isService(asked.Name)}
	if auth.KeyOf(p) == "" {
		return n.own(ctx, open.Op())
	}
	ls := n.leading.Load()
	if ls == nil { // A new leader may not have applied the current level yet.
		return nil, n.notLeader("command")
	}
	if n.Map().Level >= cfs.LevelLayouts {
		open.Key, open.Grant = p.Key, p.Grant
	}
	reply, err := n.own(ctx, open.Op())
	if err == nil && reply.Kind == cfs.KindOK {
		_, err = ls.keys.Check(reply.Results[0].Session, p) // Binds a session without a stored key.
	}
	return reply, err
}

// execute recalls the leases that c affects, proposes it, and waits for its reply. body is its
// encoding.
func (n *Node) execute(ctx context.Context, c *cfs.Command, body []byte) (*cfs.Reply, error) {
	arrived := time.Now()
	if len(body) > maxEntryBytes {
		return nil, cfs.Errorf("command", cfs.TooBig, "%d bytes exceed the limit of %d", len(body), maxEntryBytes)
	}
	if !n.lead.Load().mine {
		return nil, n.notLeader("command")
	}
	if err := n.checkRoom(c); err != nil {
		return nil, err
	}
	ls := n.leading.Load()
	m := n.Map()
	if err := control.CheckLevel(c, m.Level); err != nil {
		if ls == nil { // A new leader may not have applied the current level yet.
			return nil, n.notLeader("command")
		}
		if !fsm.Formed(m.Nodes) {
			return nil, control.StillForming("command")
		}
		return nil, err
	}
	if c.Session == 0 && !slices.ContainsFunc(c.Ops, recallsLeases) {
		return n.propose(ctx, &proposal{cmd: c, arrived: arrived}, body)
	}
	if ls == nil {
		return nil, n.notLeader("command")
	}
	if slices.ContainsFunc(c.Ops, requestsLock) {
		return ls.lockLeases.command(ctx, c, n.encodeAndPropose(ctx, ls, arrived))
	}
	if !updatesOnlyAtimes(c) {
		return n.recallAndPropose(ctx, ls, c, body, arrived)
	}
	return ls.updateAtimes(ctx, c, n.encodeAndPropose(ctx, ls, arrived))
}

// encodeAndPropose returns recallAndPropose for a command that the leader has changed.
func (n *Node) encodeAndPropose(ctx context.Context, ls *leaderState, arrived time.Time) func(*cfs.Command) (*cfs.Reply, error) {
	return func(c *cfs.Command) (*cfs.Reply, error) {
		body, err := proto.Marshal(wire.CommandToPB(c))
		if err != nil {
			return nil, cfs.E("command", cfs.BadRequest, err)
		}
		return n.recallAndPropose(ctx, ls, c, body, arrived)
	}
}

// recallAndPropose recalls the leases that c affects, and then proposes it.
func (n *Node) recallAndPropose(ctx context.Context, ls *leaderState, c *cfs.Command, body []byte, arrived time.Time) (*cfs.Reply, error) {
	ch, body, err := ls.leases.begin(ctx, c, body)
	if err != nil {
		return nil, err
	}
	return n.propose(ctx, &proposal{cmd: c, arrived: arrived, change: ch}, body)
}

func recallsLeases(op cfs.Op) bool { return !op.Kind.Recalls(cfs.RecallsNothing) }

// propose hands p, whose command's encoding is body, to the loop, which ends its change.
func (n *Node) propose(ctx context.Context, p *proposal, body []byte) (*cfs.Reply, error) {
	p.token, p.done, p.of = n.tokens.Add(1), make(chan outcome, 1), optrace.From(ctx)
	p.ticket = admission.FromContext(ctx)
	if err := p.ticket.Propose(ctx); err != nil {
		p.endChange()
		return nil, err
	}
	if n.waiting.Add(1) > int64(n.cfg.MaxProposals) {
		p.drop(n)
		n.metrics.proposals.WithLabelValues("overloaded").Inc()
		return nil, cfs.Errorf("command", cfs.Overloaded, "%d commands are already queued", n.cfg.MaxProposals)
	}
	p.data = encodeEntry(entry{node: n.cfg.NodeID, token: p.token, stampNS: n.clock.Now().UnixNano(), body: body})
	select {
	case n.loop.proposals <- p:
	case <-n.done:
		p.drop(n)
		return nil, n.unavailable("command")
	}
	select {
	case o := <-p.done:
		return o.reply, o.err
	case <-ctx.Done():
		return nil, cfs.E("command", cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-n.done:
		select { // it may have been answered before the end
		case o := <-p.done:
			return o.reply, o.err
		default:
			return nil, n.unavailable("command")
		}
	}
}

// drop takes back a proposal that the loop has not got.
func (p *proposal) drop(n *Node) {
	n.waiting.Add(-1)
	p.ticket.Applied(admission.Usage{})
	p.endChange()
}

func (p *proposal) endChange() {
	if p.change != nil {
		p.change.end(nil, 0)
	}
}

// own proposes operations of the leader itself. They have what an administrator has said in them: what the others could not
// decode would end them, so it is not proposed.
func (n *Node) own(ctx context.Context, ops ...cfs.Op) (*cfs.Reply, error) {
	return n.ownWith(ctx, nil, ops...)
}

// ownWith is own with a ticket. It replaces that of ctx, which may be a client's command's.
func (n *Node) ownWith(ctx context.Context, ticket *admission.Ticket, ops ...cfs.Op) (*cfs.Reply, error) {
	ctx = admission.NewContext(ctx, ticket)
	m := wire.CommandToPB(&cfs.Command{Ops: ops})
	c, err := wire.CommandFromPB(m)
	if err != nil {
		return nil, err
	}
	body, err := proto.Marshal(m)
	if err != nil {
		return nil, cfs.E("command", cfs.BadRequest, err)
	}
	return n.command(ctx, c, body)
}

// propose gives Raft what was gathered, as few messages of bounded size.
func (l *loop) propose() {
	l.gathered = slices.DeleteFunc(l.gathered, func(p *proposal) bool { return l.outdated(p) || l.expired(p) })
	for len(l.gathered) > 0 {
		batch, bytes := 0, 0
		for batch < len(l.gathered) && (batch == 0 || bytes+len(l.gathered[batch].data) <= maxMsgBytes) {
			bytes += len(l.gathered[batch].data)
			batch++
		}
		l.proposeBatch(l.gathered[:batch])
		l.gathered = l.gathered[batch:]
	}
	l.gathered = nil
}

// outdated refuses a command that got leave under a leadership that has passed: who has leases
// now was not asked.
func (l *loop) outdated(p *proposal) bool {
	if p.change == nil {
		return false
	}
	if ls := l.n.leading.Load(); ls != nil && ls.leases == p.change.l {
		return false
	}
	p.fail(l.n, l.n.notLeader("command"))
	return true
}

func (l *loop) proposeBatch(ps []*proposal) {
	now := time.Now()
	m := &pb.Message{Type: pb.MsgProp.Enum(), From: new(uint64(l.n.cfg.NodeID)), Entries: make([]*pb.Entry, len(ps))}
	for i, p := range ps {
		m.Entries[i] = &pb.Entry{Data: p.data}
		p.proposed = now
		l.n.metrics.stage(optrace.Queue, p, p.arrived, now)
	}
	err := raft.ErrProposalDropped
	if l.mine {
		err = l.raft.Step(m)
	}
	for _, p := range ps {
		switch {
		case err == nil:
			l.pending[p.token] = p
			l.unsynced = append(l.unsynced, p)
			p.data = nil
		case l.mine:
			p.fail(l.n, cfs.Errorf("command", cfs.Overloaded, "too many uncommitted entries: %w", err))
		default:
			p.fail(l.n, l.n.notLeader("command"))
		}
	}
}
