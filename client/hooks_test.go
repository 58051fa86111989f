package client_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// hook holds a function that a test may replace while requests are in flight.
type hook[F any] struct{ fn atomic.Pointer[F] }

func (h *hook[F]) set(fn F) { h.fn.Store(&fn) }

func (h *hook[F]) get() (fn F) {
	if p := h.fn.Load(); p != nil {
		fn = *p
	}
	return fn
}

// tally counts events by key.
type tally[K comparable] struct {
	mu sync.Mutex
	n  map[K]int
}

func (t *tally[K]) add(key K) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.n == nil {
		t.n = map[K]int{}
	}
	t.n[key]++
}

func (t *tally[K]) count(key K) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.n[key]
}

// nodeFaults are injected into the shard requests for one node.
type nodeFaults struct {
	full        atomic.Bool  // puts fail with cfs.NoSpace
	unavailable atomic.Bool  // puts fail as they do before the node knows the group
	delay       atomic.Int64 // of puts and gets, in ns
	lateReads   atomic.Int64 // of the responses to gets, even canceled ones, in ns
}

// shardFault changes or fails the response to a read of a shard from an offset.
type shardFault func(ctx context.Context, off int, data []byte) error

// hooks count, hold, drop, fail and alter the requests of clients. Every hook may block.
type hooks struct {
	beforeCall    hook[func(*testcluster.Call) error] // an error is the response
	beforeCommand hook[func(*cfs.Command)]            // only for commands with operations
	afterCommand  hook[func(*cfs.Command) (dropReply bool)]
	beforeQuery   hook[func(*cfs.Query) *cfs.Answer] // a result other than nil is the response
	afterQuery    hook[func(*cfs.Query)]
	editMap       hook[func(*cfs.Map)]
	editWatch     hook[func(*wirepb.WatchReply)]

	refuseStripes  atomic.Bool   // commits of stripes fail with cfs.NoSpace
	inlineFull     atomic.Bool   // commits of inline data fail, and heartbeats announce that
	noReservations atomic.Bool   // heartbeats grant no space, like those of an older leader
	faults         [4]nodeFaults // by node ID
	shardFaults    sync.Map      // from shardID to shardFault

	requests     atomic.Uint64
	lockWaits    atomic.Int32 // in flight
	lockWaiters  sync.Map     // the lock owners that have waited
	leaseHolders sync.Map     // from cfs.Ino to the cfs.SessionID of its last exclusive lease
	recalls      tally[wire.RecallKind]
	deviceReads  tally[cfs.DeviceID]
	nodeReads    tally[cfs.NodeID]
	reports      tally[shardID]
}

func (h *hooks) intercept(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	h.requests.Add(1)
	if fn := h.beforeCall.get(); fn != nil {
		if err := fn(call); err != nil {
			return wire.Response{}, err
		}
	}
	switch call.Op {
	case wire.OpCommand:
		return h.onCommand(ctx, call)
	case wire.OpQuery:
		return h.onQuery(ctx, call)
	case wire.OpHeartbeat:
		return h.onHeartbeat(ctx, call)
	case wire.OpWatch:
		return h.onWatch(ctx, call)
	case wire.OpPutShard:
		return h.onPut(ctx, call)
	case wire.OpGetShard:
		return h.onGet(ctx, call)
	case wire.OpReportShard:
		req := decode(call, &wirepb.ReportShard{})
		h.reports.add(shardOf(req.Device, req.Key))
	case wire.OpWaitLock:
		h.lockWaiters.Store(decode(call, &wirepb.WaitLock{}).Lock.Owner, true)
		h.lockWaits.Add(1)
		defer h.lockWaits.Add(-1)
	}
	return call.Forward(ctx, nil, nil)
}

func decode[M proto.Message](call *testcluster.Call, m M) M {
	if err := call.Decode(m); err != nil {
		panic(err)
	}
	return m
}

func (h *hooks) onCommand(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	req := decode(call, &wirepb.Command{})
	cmd, err := wire.CommandFromPB(req)
	if err != nil {
		return wire.Response{}, err
	}
	if fn := h.beforeCommand.get(); fn != nil && len(cmd.Ops) > 0 {
		fn(cmd)
		req = wire.CommandToPB(cmd)
	}
	for i := range cmd.Ops {
		switch op := &cmd.Ops[i]; {
		case h.refuseStripes.Load() && len(op.Epochs) > 0:
			return wire.Response{Body: wire.ReplyToPB(&cfs.Reply{Kind: cfs.NoSpace})}, nil
		case h.inlineFull.Load() && len(op.Extents) > 0 && op.Extents[0].Kind == cfs.ExtentInline:
			return wire.Response{Body: wire.ReplyToPB(&cfs.Reply{Kind: cfs.InlineFull})}, nil
		}
	}
	// A command that was held reaches the leader even if the client has canceled it.
	var reply wirepb.Reply
	resp, err := call.Forward(context.WithoutCancel(ctx), req, &reply)
	for _, r := range reply.Results {
		if owner := r.Attr.GetOwner(); owner != 0 {
			h.leaseHolders.Store(cfs.Ino(r.Attr.Ino), cfs.SessionID(owner))
		}
	}
	if fn := h.afterCommand.get(); fn != nil && err == nil && fn(cmd) {
		return call.Drop()
	}
	return resp, err
}

func (h *hooks) onQuery(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	req := decode(call, &wirepb.Query{})
	q, err := wire.QueryFromPB(req)
	if err != nil {
		return wire.Response{}, err
	}
	if edit := h.editMap.get(); edit != nil && q.Kind == cfs.QueryMap {
		return forwardMapQuery(ctx, call, edit)
	}
	if fn := h.beforeQuery.get(); fn != nil && q.Kind != cfs.QueryMap {
		if a := fn(q); a != nil {
			return wire.Response{Body: wire.AnswerToPB(a)}, nil
		}
		req = wire.QueryToPB(q)
	}
	resp, err := call.Forward(ctx, req, nil)
	if fn := h.afterQuery.get(); fn != nil && err == nil {
		fn(q)
	}
	return resp, err
}

func forwardMapQuery(ctx context.Context, call *testcluster.Call, edit func(*cfs.Map)) (wire.Response, error) {
	var answer wirepb.Answer
	resp, err := call.Forward(ctx, &wirepb.Query{Kind: uint32(cfs.QueryMap)}, &answer) // not a delta
	if err != nil {
		return resp, err
	}
	m, err := wire.MapFromPB(answer.Map)
	if err == nil {
		edit(m)
		answer.Map = wire.MapToPB(m)
	}
	return resp, err
}

func (h *hooks) onHeartbeat(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	var reply wirepb.HeartbeatReply
	resp, err := call.Forward(ctx, nil, &reply)
	reply.InlineFull = reply.InlineFull || h.inlineFull.Load()
	if h.noReservations.Load() {
		reply.Space = nil
	}
	return resp, err
}

func (h *hooks) onWatch(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	var reply wirepb.WatchReply
	resp, err := call.Forward(ctx, nil, &reply)
	if cfs.KindOf(err) == cfs.NoSession {
		ctxtime.Sleep(ctx, time.Second) // This lets a test choose which request finds the expiry.
	}
	if fn := h.editWatch.get(); fn != nil {
		fn(&reply)
	}
	for _, r := range reply.Recalls {
		h.recalls.add(wire.RecallKind(r.Kind))
	}
	return resp, err
}

func (h *hooks) onPut(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	f := &h.faults[call.Node]
	switch ctxtime.Sleep(ctx, time.Duration(f.delay.Load())); {
	case f.full.Load():
		return wire.Response{}, cfs.E("put", cfs.NoSpace, nil)
	case f.unavailable.Load():
		return wire.Response{}, cfs.E("put", cfs.Unavailable, nil)
	}
	return call.Forward(ctx, nil, nil)
}

func (h *hooks) onGet(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	f, req := &h.faults[call.Node], decode(call, &wirepb.GetShard{})
	id := shardOf(req.Device, req.Key)
	h.deviceReads.add(id.dev)
	h.nodeReads.add(call.Node)
	ctxtime.Sleep(ctx, time.Duration(f.delay.Load()))
	resp, err := call.Forward(ctx, req, nil)
	time.Sleep(time.Duration(f.lateReads.Load()))
	if fault, ok := h.shardFaults.Load(id); ok && err == nil {
		err = fault.(shardFault)(ctx, int(req.Off), resp.Payload[0])
	}
	return resp, err
}

// setFull makes the puts on all nodes fail with cfs.NoSpace, or succeed again.
func (h *hooks) setFull(full bool) {
	for i := range h.faults {
		h.faults[i].full.Store(full)
	}
}

func (h *hooks) setShardFault(id shardID, fault shardFault) { h.shardFaults.Store(id, fault) }

// corruptShard flips a bit in every read that covers the middle of a full-sized shard.
func (h *hooks) corruptShard(id shardID) {
	h.setShardFault(id, func(_ context.Context, off int, data []byte) error {
		if at := cfs.MaxShardSize/2 - off; at >= 0 && at < len(data) {
			data[at] ^= 0x40
		}
		return nil
	})
}

// loseShard hides a shard from clients. Its node would repair one that was really deleted.
func (h *hooks) loseShard(id shardID) {
	h.setShardFault(id, func(context.Context, int, []byte) error { return cfs.E("get", cfs.NotFound, nil) })
}

// stallShards makes reads of shards wait until they are released or canceled, and then fail.
func (h *hooks) stallShards(ids ...shardID) (release func()) {
	released := make(chan struct{})
	for _, id := range ids {
		h.setShardFault(id, func(ctx context.Context, _ int, _ []byte) error {
			select {
			case <-released:
			case <-ctx.Done():
			}
			return cfs.E("get", cfs.IO, nil)
		})
	}
	return func() { close(released) }
}

// countCommands starts to count operations by kind, and the commands that have any.
func (h *hooks) countCommands() (ops func(cfs.OpKind) int, commands func() int) {
	var kinds tally[cfs.OpKind]
	var n atomic.Int64
	h.beforeCommand.set(func(cmd *cfs.Command) {
		n.Add(1)
		for i := range cmd.Ops {
			kinds.add(cmd.Ops[i].Kind)
		}
	})
	return kinds.count, func() int { return int(n.Load()) }
}

// countQueries starts to count queries by kind.
func (h *hooks) countQueries() func(cfs.QueryKind) int {
	var kinds tally[cfs.QueryKind]
	h.afterQuery.set(func(q *cfs.Query) { kinds.add(q.Kind) })
	return kinds.count
}

// newGate returns a channel that is closed by release, or when the test ends.
func newGate(t testing.TB) (gate chan struct{}, release func()) {
	gate = make(chan struct{})
	release = sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release)
	return gate, release
}

// stall holds all commands with an operation of a kind. Of creates, it holds only queued ones.
func (cl *cluster) stall(t testing.TB, kind cfs.OpKind) (release func()) {
	gate, release := newGate(t)
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if slices.ContainsFunc(cmd.Ops, func(op cfs.Op) bool { return op.Kind == kind && (kind != cfs.OpCreate || op.Ino != 0) }) {
			<-gate
		}
	})
	return release
}

// holdCommand holds the commands whose first operation is of a kind, and signals the first.
func (cl *cluster) holdCommand(kind cfs.OpKind) (arrived chan struct{}, release func()) {
	arrived, signal := newGate(cl.t)
	gate, release := newGate(cl.t)
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == kind {
			signal()
			<-gate
		}
	})
	return arrived, release
}
