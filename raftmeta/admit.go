package raftmeta

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// sessionEndRows is the estimated cost of ending a session.
const sessionEndRows = 1 << 10

// admitCommand waits until the leader takes a command from the wire, which has not been decoded.
// The caller must close the ticket.
func (n *Node) admitCommand(ctx context.Context, r *wire.Request) (*admission.Ticket, error) {
	req := admission.Describe(r.Body, auth.KeyOf(r.Peer))
	if req.Flow.Session == 0 { // It has one small operation, and no sender to charge.
		return nil, nil
	}
	if !n.Leads() {
		return nil, n.notLeader("command")
	}
	ticket, err := n.commands.Admit(ctx, req)
	if cfs.KindOf(err) == cfs.Overloaded {
		n.metrics.proposals.WithLabelValues("overloaded").Inc()
	}
	if err == nil && !n.Leads() { // A deposed leader must not spend seconds on decoding its queue.
		ticket.Close()
		return nil, n.notLeader("command")
	}
	return ticket, err
}

// expediteRecalled lets a session's commands overtake bulk work if it has to commit for one of the
// recalls that it is being sent. Those are sent again until they are answered.
func (n *Node) expediteRecalled(id cfs.SessionID, p *wire.Peer, recalls []*wirepb.Recall) {
	needsCommit := func(r *wirepb.Recall) bool {
		switch lease.Kind(r.Kind) {
		case lease.Sync: // A purge asks every session, and must not let them all overtake.
			return !r.Idle
		case lease.Report, lease.Exclusive, lease.Share, lease.Range, lease.Locks:
			return true
		}
		return r.Held
	}
	if slices.ContainsFunc(recalls, needsCommit) {
		n.commands.Expedite(admission.Flow{Session: id, Key: auth.KeyOf(p)}, 2*recallAgain)
	}
}

// commitAdmitted executes an operation of the leader when the queue admits it. Its other operations
// are small or rare, and bypass the queue.
func (n *Node) commitAdmitted(ctx context.Context, req admission.Request, op cfs.Op) error {
	ticket, err := n.commands.Admit(ctx, req)
	if err != nil {
		return err
	}
	defer ticket.Close()
	reply, err := n.ownWith(ctx, ticket, op)
	if err == nil && reply.Kind != cfs.KindOK {
		err = cfs.E(op.Kind.String(), reply.Kind, nil)
	}
	return err
}

// endSession ends a session at its client's request. All clients of a job may ask at once.
func (n *Node) endSession(ctx context.Context, id cfs.SessionID, p *wire.Peer) error {
	// The client waits only briefly, and its session must not linger if it has gone by its turn.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.cfg.SessionTimeout)
	defer cancel()
	req := admission.Request{Flow: admission.Flow{Session: id, Key: auth.KeyOf(p)}, Class: admission.Urgent, Rows: sessionEndRows}
	return n.commitAdmitted(ctx, req, cfs.Op{Kind: cfs.OpExpireSession, Sess: id})
}
