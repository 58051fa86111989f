package perf

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// BenchRaft is the part of BenchMeta that is Raft's: commands that change nothing, straight to
// the leader, beside one log on the same disk. Shapes is not used.
func BenchRaft(ctx context.Context, cfg MetaConfig) (*Report, error) {
	cfg.Shapes = []string{ShapeCommit}
	rep, err := BenchMeta(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rep.Bench = "raft"
	return rep, nil
}

// committer is a session that has commands of its own committed, over a connection of its own.
type committer struct {
	conn    *wire.Conn
	command cfs.Command
}

// newCommitter opens a session at the leader.
func newCommitter(ctx context.Context, leader string) (*committer, error) {
	conn, err := wire.Dial(ctx, leader, wire.DialConfig{Hello: wire.Identity{Name: "cfs-perf"}})
	if err != nil {
		return nil, err
	}
	c := &committer{conn: conn, command: cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpOpenSession, Name: "cfs-perf"}}}}
	reply, err := c.do(ctx)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.command.Session = reply.Results[0].Session
	// It gives up a lease that it has not got.
	c.command.Ops = []cfs.Op{{Kind: cfs.OpSurrender, Ino: cfs.RootIno}}
	return c, nil
}

// do has the command committed.
func (c *committer) do(ctx context.Context) (*cfs.Reply, error) {
	var pb wirepb.Reply
	if _, err := c.conn.Call(ctx, wire.OpCommand, wire.CommandToPB(&c.command), nil, &pb, nil); err != nil {
		return nil, err
	}
	reply, err := wire.ReplyFromPB(&pb)
	if err == nil && (reply.Kind != cfs.KindOK || len(reply.Results) != 1) {
		err = cfs.Errorf("commit", reply.Kind, "unexpected reply: want success with one result")
	}
	return reply, err
}

// next commits the next command of the session.
func (c *committer) next(ctx context.Context) (int, error) {
	c.command.Seq++
	c.command.LowWater = c.command.Seq
	_, err := c.do(ctx)
	return 1, err
}

func (b *metaBench) commitTurns(ctx context.Context) ([]turn, error) {
	raw, turns, err := b.rawTurns(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range createClients() {
		row := b.rep.row(Labels{"op": ShapeCommit, "depth": strconv.Itoa(n)}, raw)
		row.compare, row.layers = []Metric{IOPS}, b.layers
		turns = append(turns, turn{row, func(ctx context.Context) (Values, error) { return b.commitRound(ctx, n) }})
	}
	return turns, nil
}

// commitRound has so many sessions commit, one command after the other.
func (b *metaBench) commitRound(ctx context.Context, n int) (_ Values, err error) {
	leader, err := b.cluster.leader(ctx)
	if err != nil {
		return nil, err
	}
	var steps []step
	for range n {
		c, err := newCommitter(ctx, b.cluster.addrs[leader])
		if err != nil {
			return nil, err
		}
		defer c.conn.Close()
		steps = append(steps, func() (int, error) {
			begun := time.Now()
			defer func() { b.waited.Add(int64(time.Since(begun))) }()
			return c.next(ctx)
		})
	}
	return b.counted(ctx, leader, steps)
}
