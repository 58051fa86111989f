package stripeio

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// oldServerRetry is how long a server that has ignored a vector's ranges gets no further vector.
const oldServerRetry = time.Minute

// vector is one vectored get. It has its own buffer, so its parts can be abandoned at any time. It
// is the context of its call, to which it supplies a trace ID that all its parts share.
type vector struct {
	context.Context
	server *batchServer
	parts  []*batchPart
	bytes  int

	start    time.Time
	progress time.Time // when its socket was last readable
	due      time.Time // when Batch.expire looks at it next
	late     bool

	trace   optrace.Op
	traceID uint64
	call    wire.SerialCall
	req     wirepb.GetShard
	key     wirepb.ShardKey
	ranges  [wire.MaxVectorRanges - 1]wirepb.ShardRange
	reply   wirepb.GetShardReply
	buf     []byte
	n       int // the result of call
	err     error
}

// Value implements context.Context.
func (v *vector) Value(key any) any {
	if key == (optrace.Key{}) {
		return &v.trace
	}
	return v.Context.Value(key)
}

// fits reports whether the vector has room for p.
func (v *vector) fits(p *batchPart) bool {
	return len(v.parts) < wire.MaxVectorRanges && v.bytes+int(p.r.Len) <= wire.MaxVectorBytes
}

func (v *vector) add(p *batchPart) {
	id, ticket := p.extent.Stripe, wire.TicketToPB(p.extent.Ticket)
	if len(v.parts) == 0 {
		v.key.StripeSession, v.key.StripeCounter, v.key.Shard = uint64(id.Session), id.Counter, uint32(p.r.Shard)
		v.req.Device, v.req.Key, v.req.Off, v.req.Len, v.req.Ticket = uint32(p.device), &v.key, p.r.Off, p.r.Len, ticket
		v.req.More = v.req.More[:0]
	} else {
		r := &v.ranges[len(v.req.More)]
		r.StripeSession, r.StripeCounter, r.Shard = uint64(id.Session), id.Counter, uint32(p.r.Shard)
		r.Device, r.Off, r.Len, r.Ticket = uint32(p.device), p.r.Off, p.r.Len, ticket
		v.req.More = append(v.req.More, r)
	}
	v.parts, v.bytes = append(v.parts, p), v.bytes+int(p.r.Len)
}

// prepare sets up the call after the last add.
func (v *vector) prepare(ctx context.Context, pool *wire.Pool) {
	v.Context, v.start, v.late = ctx, time.Now(), false
	v.progress, v.traceID = v.start, v.parts[0].request.trace.Request()
	v.trace = optrace.Op{}
	v.trace.Begin(nil, v.traceID, v.start)
	v.buf = slices.Grow(v.buf[:0], v.bytes)[:v.bytes]
	v.call = wire.SerialCall{Pool: pool, Addr: v.server.addr, Op: wire.OpGetShard, Req: &v.req, Resp: &v.reply, Into: v.buf}
}

// reset drops the references of a vector that has ended.
func (v *vector) reset() {
	clear(v.parts)
	v.Context, v.server, v.parts, v.bytes, v.err = nil, nil, v.parts[:0], 0, nil
}

// served returns the set of parts in the reply, which is empty if the call has failed or the sizes
// do not match. old is set if the server does not know vectors.
func (v *vector) served() (set uint64, old bool) {
	if v.err != nil {
		return 0, false
	}
	if set = v.reply.Served; set == 0 && v.n > 0 {
		set, old = 1, true
	}
	bytes := 0
	for i, p := range v.parts {
		if set&(1<<i) != 0 {
			bytes += int(p.r.Len)
		}
	}
	if v.n != bytes || len(v.reply.Crcs) != crcBytesFor(bytes) {
		return 0, false
	}
	return set, old
}

// crcBytesFor returns the size of the checksums of n bytes.
func crcBytesFor(n int) int { return 4 * n / cfs.BlockSize }

// fill verifies the part's blocks, and stores the wanted bytes in its destination.
func (p *batchPart) fill(blocks, crcs []byte) bool {
	if ec.CheckBlockCRCs(crcs, p.extent.Stripe, uint8(p.r.Shard), p.r.Off/cfs.BlockSize, blocks) >= 0 {
		return false
	}
	p.key.apply(p.dst, p.r.Wanted(blocks), p.stripeOff())
	return true
}

// oldServers is the set of servers that do not know vectors. The zero value is empty.
type oldServers struct{ until sync.Map }

func (s *oldServers) add(n cfs.NodeID) { s.until.Store(n, time.Now().Add(oldServerRetry)) }

func (s *oldServers) has(n cfs.NodeID) bool {
	until, ok := s.until.Load(n)
	return ok && time.Now().Before(until.(time.Time))
}
