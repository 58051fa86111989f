package client

import (
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// hearSlow answers OpSlow.
func (b *bed) hearSlow(at cfs.NodeID, r *wire.Request) (wire.Response, error) {
	var m wirepb.Slow
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if fn := b.told.Load(); fn != nil {
		(*fn)(at, &m)
	}
	return wire.Response{}, nil
}

// An fsync that waits for shards is told to the nodes that have got them, with the commit that asked them; what asked nobody
// is told to the leader.
func TestServersAreToldWhatWasSlow(t *testing.T) { inBubble(t, testServersAreToldWhatWasSlow) }

func testServersAreToldWhatWasSlow(t *testing.T) {
	b := newBed(t, 3)
	var mu sync.Mutex
	told := map[cfs.NodeID]map[string]*optrace.Trace{}
	hook(&b.told, func(at cfs.NodeID, m *wirepb.Slow) {
		ops, err := wire.SlowOfClient(m)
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
	})
	c := b.mount(t, func(cfg *Config) { cfg.Traces = optrace.New(0, 64) })
	trace := func(kind string, ino cfs.Ino, do func(op *optrace.Op)) {
		op, start := &optrace.Op{}, time.Now()
		op.Begin(c.Traces(), 0, start)
		op.Is(kind, uint64(ino))
		do(op)
		op.End(max(time.Since(start), optrace.SlowAfter), "ok")
	}
	f := create(t, c, "f")
	write(t, f, randomBytes(1, 1<<20), 0)
	b.nodes[1].delay.Store(int64(20 * time.Millisecond))
	trace("fsync", f.n.ino, func(op *optrace.Op) { must(t, f.Sync(optrace.With(t.Context(), op))) })
	trace("idle", 0, func(*optrace.Op) {})
	leader := b.metas[0].id.NodeID
	eventually(t, "all are told", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return told[1]["fsync"] != nil && told[2]["fsync"] != nil && told[3]["fsync"] != nil && told[leader]["idle"] != nil
	})
	mu.Lock()
	defer mu.Unlock()
	asked := map[uint16]bool{}
	for _, w := range told[2]["fsync"].With {
		for _, s := range w.Stages() {
			if w.Kind.String() == optrace.Commit && w.Ino == uint64(f.n.ino) && s.Name.String() == wire.OpPutShard.String() {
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
	b := newBed(t, 3)
	c := b.mount(t, func(cfg *Config) { cfg.Traces = optrace.New(0, 64) })
	f := create(t, c, "f")
	hook(&b.before, func(*cfs.Command) { time.Sleep(2 * optrace.SlowAfter) })
	_, err := c.carry(f.n, &work{sess: c.session.Load(), lazy: true, ops: []cfs.Op{{Kind: cfs.OpSetAttr, Ino: f.n.ino, Mask: cfs.SetMtimeNow}}})
	must(t, err)
	if commits := c.Traces().Slowest(optrace.Commit, time.Hour, 100); len(commits) != 1 || len(commits[0].Stages()) == 0 {
		t.Errorf("%+v", commits)
	}
	must(t, f.Close(t.Context()))
}
