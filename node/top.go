package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// shardOps counts the store's successful requests since the node started.
type shardOps struct {
	put, get, remove, list, report shardCounter
}

// shardCounter holds the latencies and the payload bytes of one kind of request.
type shardCounter struct {
	top.Hist
	bytes atomic.Uint64
}

// record counts a request with a payload of the given size, and its response.
func (c *shardCounter) record(start time.Time, bytes int, resp wire.Response) {
	for _, part := range resp.Payload {
		bytes += len(part)
	}
	c.Observe(time.Since(start))
	c.bytes.Add(uint64(bytes))
}

// of returns the counter of an operation.
func (s *shardOps) of(op wire.Op) *shardCounter {
	switch op {
	case wire.OpPutShard:
		return &s.put
	case wire.OpGetShard:
		return &s.get
	case wire.OpDeleteShards:
		return &s.remove
	case wire.OpListShards:
		return &s.list
	}
	return &s.report
}

// serveStore passes a request to the store, and counts it if it succeeds.
func (d *dispatch) serveStore(ctx context.Context, r *wire.Request) (wire.Response, error) {
	op, start, bytes := r.Op, time.Now(), 0
	if r.Payload != nil {
		bytes = len(r.Payload.Bytes())
	}
	optrace.From(ctx).Is(op.String(), 0)
	resp, err := d.store.Serve(ctx, r)
	if err == nil {
		d.done.of(op).record(start, bytes, resp)
	}
	return resp, err
}

// addTo appends the store's counters to the replica's.
func (s *shardOps) addTo(r *wirepb.TopReply) *wirepb.TopReply {
	for _, op := range []wire.Op{wire.OpPutShard, wire.OpGetShard, wire.OpDeleteShards, wire.OpListShards, wire.OpReportShard} {
		if f := s.of(op).Read(); f.Count > 0 {
			r.Ops = append(r.Ops, &wirepb.OpStats{Name: op.String(), Count: f.Count, TotalNs: f.TotalNS, Buckets: f.Buckets, Fine: f.Fine, Bytes: s.of(op).bytes.Load()})
		}
	}
	return r
}

// BeginRead implements wire.DirectReader, with the checks and counts of Serve.
func (d *dispatch) BeginRead(ctx context.Context, r *wire.Request) *wire.DirectRead {
	if d.delay != nil || d.node.checkClientEncryption(r) != nil || d.node.tenants.throttles(r.Peer) != (throttles{}) {
		return nil
	}
	read := d.store.BeginRead(ctx, r)
	if read == nil {
		return nil
	}
	optrace.From(ctx).Is(r.Op.String(), 0)
	start, end, counter := time.Now(), read.End, d.done.of(r.Op)
	read.End = func(ok bool) wire.Response {
		resp := end(ok)
		if resp.Payload != nil {
			counter.record(start, 0, resp)
		}
		return resp
	}
	return read
}
