package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mapdelta"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// attemptTimeout limits one attempt to reach one voter.
const attemptTimeout = time.Second

// leader sends this node's requests to the Raft leader, which may be the node itself. A call tries
// each voter about once, because its callers have their own retry loops.
type leader struct {
	*wire.Leader
	pool *wire.Pool
	// check, if set, must accept a connection before a request is sent on it.
	check  func(*wire.Conn) error
	voters atomic.Pointer[[]string] // never empty
}

func newLeader(pool *wire.Pool, seeds []string, self string) *leader {
	l := &leader{pool: pool}
	l.setServers(seeds)
	l.Leader = wire.NewLeader(wire.LeaderConfig{
		Pool: pool, Servers: l.servers, Connect: l.connect, AttemptTimeout: attemptTimeout, Retry: l.retry, Self: self,
	})
	return l
}

// setServers replaces the addresses to try.
func (l *leader) setServers(addrs []string) {
	addrs = slices.Clone(addrs)
	l.voters.Store(&addrs)
}

// servers returns the addresses to try.
func (l *leader) servers() []string { return slices.Clone(*l.voters.Load()) }

// believed returns the address of the presumed leader.
func (l *leader) believed() string { return l.Addr() }

// connect returns a checked connection to addr.
func (l *leader) connect(ctx context.Context, addr string) (*wire.Conn, error) {
	conn, err := l.pool.Conn(ctx, addr)
	if err == nil && l.check != nil {
		err = l.check(conn)
	}
	return conn, hideRevoked(err)
}

// retry ends a call after one attempt for each voter and one for a redirect.
func (l *leader) retry(a wire.Attempt) error {
	switch {
	case a.N <= len(*l.voters.Load()):
		return nil
	case a.Denied != nil: // Only some voters deny this node, but that is the most useful cause.
		return cfs.E("", cfs.Unavailable, a.Denied)
	}
	return noLeaderError{hideRevoked(a.Err)}
}

// noLeaderError wraps the last error of a call that has tried every voter.
type noLeaderError struct{ error }

// Unwrap returns the last error.
func (e noLeaderError) Unwrap() error { return e.error }

// hideRevoked turns this node's rejection of a former voter's revoked key into cfs.Unavailable.
// Callers take cfs.Denied to mean that the cluster rejects this node.
func hideRevoked(err error) error {
	if errors.Is(err, errRevoked) {
		return cfs.Errorf("", cfs.Unavailable, "%v", err)
	}
	return err
}

// call sends an idempotent request. The error is of kind cfs.Denied only if every other voter
// denies this node.
func (l *leader) call(ctx context.Context, op wire.Op, req, resp proto.Message) error {
	_, err := l.Call(ctx, op, req, resp)
	if last, ok := err.(noLeaderError); ok {
		return last.error
	}
	return err
}

// callOnce sends a request that must not be executed twice. If no voter accepted it, the error is
// of kind cfs.NotLeader, which lets the client whose request is forwarded send it again.
func (l *leader) callOnce(ctx context.Context, op wire.Op, req, resp proto.Message) error {
	err := l.CallOnce(ctx, op, req, resp)
	if last, ok := err.(noLeaderError); ok {
		return cfs.E("", cfs.NotLeader, last.error)
	}
	return err
}

// ask asks the namespace, linearizably.
func (n *Node) ask(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if q.Kind == cfs.QueryMap {
		m, err := n.leaderMap(ctx)
		return &cfs.Answer{Map: m}, err
	}
	var pb wirepb.Answer
	if err := n.leader.call(ctx, wire.OpQuery, wire.QueryToPB(q), &pb); err != nil {
		return nil, err
	}
	return wire.AnswerFromPB(&pb)
}

// leaderMap returns the cluster's map, read linearizably. The leader sends only how that differs
// from the node's own.
func (n *Node) leaderMap(ctx context.Context) (*cfs.Map, error) {
	return mapdelta.Fetch(n.raft.Map(), func(q *wirepb.Query) (*wirepb.Map, error) {
		var a wirepb.Answer
		err := n.leader.call(ctx, wire.OpQuery, q, &a)
		return a.Map, err
	})
}

// propose has an operation of this node's own carried out; a refusal is an error of its kind.
func (n *Node) propose(ctx context.Context, what string, op cfs.Op) error {
	var pb wirepb.Reply
	if err := n.leader.call(ctx, wire.OpCommand, wire.CommandToPB(&cfs.Command{Ops: []cfs.Op{op}}), &pb); err != nil {
		return err
	}
	if kind := cfs.Kind(pb.Kind); kind != cfs.KindOK {
		return cfs.E(what, kind, nil)
	}
	return nil
}

// fillDone tells the cluster that a slot has every shard, as of an epoch of its group.
func (n *Node) fillDone(ctx context.Context, pg cfs.PGID, device cfs.DeviceID, epoch cfs.Epoch) error {
	what := "complete the backfill of " + device.String()
	groups := n.raft.Map().Groups
	at := slices.IndexFunc(groups, func(g cfs.PG) bool { return g.ID == pg })
	if at < 0 {
		return cfs.Errorf(what, cfs.Conflict, "group %d no longer exists", pg)
	}
	group := groups[at] // whole, as groups are on the wire
	group.Epoch = epoch
	return n.propose(ctx, what, cfs.Op{Kind: cfs.OpFillDone, Device: cfs.Device{ID: device}, Groups: []cfs.PG{group}})
}
