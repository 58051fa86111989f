package node

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A node keeps what a client tells of with what it did for it itself.
func TestTraces(t *testing.T) { inBubble(t, testTraces) }

func testTraces(t *testing.T) {
	n := start(t, aloneConfig(t, t.TempDir()))
	waitStatus(t, n.Addr(), devicesUp(2))
	pool := wire.NewPool(wire.DialConfig{Network: testNetwork, Hello: wire.Identity{Name: "here\x00\x1b[2J"}}, 1)
	defer pool.Close()
	client, op := optrace.New(0, 8), &optrace.Op{}
	op.Begin(client, 0, time.Now())
	op.Is("read", 5)
	ctx := optrace.With(t.Context(), op)
	if _, err := pool.Call(ctx, n.Addr(), wire.OpListShards, &wirepb.ListShards{Device: uint32(cfs.MakeDeviceID(1, 0)), Limit: 1}, nil, &wirepb.ListShardsReply{}, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := pool.Call(ctx, n.Addr(), wire.OpQuery, wire.QueryToPB(&cfs.Query{Kind: cfs.QueryStatfs}), nil, &wirepb.Answer{}, nil); err != nil {
		t.Fatal(err)
	}
	op.End(time.Minute, "ok")
	told := client.Take()
	testkit.Eventually(t, "the requests, which end after their answers", func() bool { return len(optrace.Join(n.traces.Find(told[0].ID))) == 2 })
	if _, err := pool.Call(t.Context(), n.Addr(), wire.OpSlow, wire.SlowToPB(told), nil, &wirepb.Empty{}, nil); err != nil {
		t.Fatal(err)
	}
	reply := &wirepb.Slow{}
	if err := call(t, n.Addr(), wire.OpTrace, &wirepb.Trace{Kind: "read", WithinMs: 1e6, Limit: 1}, reply); err != nil {
		t.Fatal(err)
	}
	ops, err := wire.SlowFromPB(reply)
	if err != nil || len(ops) != 1 || len(ops[0].With) != 2 || ops[0].Client != "here??[2J" {
		t.Fatalf("%v %+v", err, ops)
	}
	for _, kind := range []string{"list_shards", "statfs"} {
		if !slices.ContainsFunc(ops[0].With, func(r optrace.Record) bool { return r.Kind.String() == kind && r.Node == 1 }) {
			t.Errorf("no %s: %+v", kind, ops[0].With)
		}
	}
	if err := call(t, n.Addr(), wire.OpTrace, &wirepb.Trace{Limit: wire.MaxSlowest + 1}, reply); cfs.KindOf(err) != cfs.BadRequest {
		t.Errorf("too many: %v", err)
	}
}
