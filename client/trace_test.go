package client_test

import (
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// An fsync that waits for shards is told to the nodes that have got them, with the commit that asked them; what asked nobody
// is told to the leader.
func TestServersAreToldWhatWasSlow(t *testing.T) { inBubble(t, testServersAreToldWhatWasSlow) }

func testServersAreToldWhatWasSlow(t *testing.T) {
	cl := newCluster(t, threeNodes)
	var mu sync.Mutex
	told := map[cfs.NodeID]map[string]*optrace.Trace{}
	cl.beforeCall.set(func(call *testcluster.Call) error {
		if call.Op != wire.OpSlow {
			return nil
		}
		at := call.Node
		ops, err := wire.SlowOfClient(decode(call, &wirepb.Slow{}))
		if err != nil {
			t.Errorf("node %d is told: %v", at, err)
		}
		mu.Lock()
		defer mu.Unlock()
		if told[at] == nil {
			told[at] = map[string]*optrace.Trace{}
		}
		for i := range ops {
			told[at][ops[i].Kind.String()] = &ops[i]
		}
		return nil
	})
	c := cl.mount(t, func(cfg *client.Config) { cfg.Traces = optrace.New(0, 64) })
	trace := func(kind string, ino cfs.Ino, do func(op *optrace.Op)) {
		op, start := &optrace.Op{}, time.Now()
		op.Begin(c.Traces(), 0, start)
		op.Is(kind, uint64(ino))
		do(op)
		op.End(max(time.Since(start), optrace.SlowAfter), "ok")
	}
	f := create(t, c, "f")
	write(t, f, randomBytes(1, 1<<20), 0)
	cl.faults[2].delay.Store(int64(20 * time.Millisecond))
	trace("fsync", inoOf(f), func(op *optrace.Op) { must(t, f.Sync(optrace.With(t.Context(), op))) })
	trace("idle", 0, func(*optrace.Op) {})
	const leader = 1
	testkit.Eventually(t, "all are told", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return told[1]["fsync"] != nil && told[2]["fsync"] != nil && told[3]["fsync"] != nil && told[leader]["idle"] != nil
	})
	mu.Lock()
	defer mu.Unlock()
	asked := map[uint16]bool{}
	for _, w := range told[2]["fsync"].With {
		for _, s := range w.Stages() {
			if w.Kind.String() == optrace.Commit && w.Ino == uint64(inoOf(f)) && s.Name.String() == wire.OpPutShard.String() {
				asked[s.Node] = true
			}
		}
	}
	if len(asked) != 3 {
		t.Errorf("with the fsync: puts to nodes %v: %+v", asked, told[2]["fsync"].With)
	}
	must(t, f.Close(t.Context()))
}

// A commit that nobody waits for goes with others', and is recorded once.
func TestTraceOfACommitThatNobodyWaitsFor(t *testing.T) {
	inBubble(t, testTraceOfACommitThatNobodyWaitsFor)
}

func testTraceOfACommitThatNobodyWaitsFor(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, func(cfg *client.Config) { cfg.Traces = optrace.New(0, 64) })
	f := create(t, c, "f")
	cl.beforeCommand.set(func(*cfs.Command) { time.Sleep(2 * optrace.SlowAfter) })
	write(t, f, []byte("x"), 0)
	client.StartWriteBack(c, inoOf(f))
	testkit.Eventually(t, "the commit", func() bool { return !client.IsDirty(f) })
	if commits := c.Traces().Slowest(optrace.Commit, time.Hour, 100); len(commits) != 1 || len(commits[0].Stages()) == 0 {
		t.Errorf("%+v", commits)
	}
	must(t, f.Close(t.Context()))
}
