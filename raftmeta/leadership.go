package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Leadership is one term of this node as the leader, for services that run in the leader's process.
// It is safe for concurrent use.
type Leadership struct {
	n     *Node
	state *leaderState
	term  uint64
}

// Leadership returns nil unless this node leads and has applied the entries of all earlier terms.
func (n *Node) Leadership() *Leadership {
	state := n.leading.Load()
	if state == nil {
		return nil
	}
	return &Leadership{n: n, state: state, term: n.lead.Load().term}
}

// Term returns the Raft term.
func (l *Leadership) Term() uint64 { return l.term }

// Done returns a channel that is closed when the leadership ends.
func (l *Leadership) Done() <-chan struct{} { return l.state.ended }

// View calls fn with a consistent view of the state. The view may be stale; see Confirm.
func (l *Leadership) View(fn func(fsm.Reader) error) error {
	return l.n.raftLog.View(fn)
}

// WriteSpace returns what a status reply says about the space for writers. space may be nil.
func (l *Leadership) WriteSpace() (space *wirepb.WriteSpace, metadataFull bool) {
	return l.state.ledger.writeSpace(time.Now()), l.n.metadataFull()
}

// Changed returns a channel that is closed when the next log entry has been applied.
func (l *Leadership) Changed() <-chan struct{} { return l.n.entriesApplied.Next() }

// Confirm returns nil if later views include every command that was committed before the call.
func (l *Leadership) Confirm(ctx context.Context) error {
	return l.state.confirm(ctx, "confirm the leadership")
}

// Propose executes an operation of the leader, and returns the state machine's verdict.
func (l *Leadership) Propose(ctx context.Context, op cfs.Op) (cfs.Kind, error) {
	if err := control.CheckLevel(&cfs.Command{Ops: []cfs.Op{op}}, l.n.Map().Level); err != nil {
		return 0, err
	}
	reply, err := l.n.own(ctx, op)
	if err != nil {
		return 0, err
	}
	return reply.Kind, nil
}

// FollowGrant replaces a grant with one that was merged with the other site's, and lets its clients
// commit before they lose access. old is nil to create the grant, and next is nil to remove it.
func (l *Leadership) FollowGrant(ctx context.Context, old, next *cfs.Grant) error {
	return l.state.tenants.Follow(ctx, old, next)
}

// SyncSessions returns when every client has committed what it had buffered, and has the current
// map.
func (l *Leadership) SyncSessions(ctx context.Context) error { return l.n.raftLog.SyncSessions(ctx) }
