package stripeio

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

const (
	// MaxBatchedRead is the largest Request, in bytes.
	MaxBatchedRead = maxSmallRead
	// maxBatchedParts bounds the parts of a Request. Read joins more fragments into spans.
	maxBatchedParts = 16
)

// Request is a small read that a Batch can complete. The zero value is ready for Plan.
type Request struct {
	parts []batchPart
	first [1]batchPart // initial storage of parts
	trace *optrace.Op

	// The Batch owns these.
	tag     uint32
	missing int  // parts that have not been filled
	ended   bool // nothing writes to the buffer any more
}

// batchPart is a part that a Request needs from a server.
type batchPart struct {
	shardRead
	request *Request
	device  cfs.DeviceID
	addr    string
	key     *stripeCipher
}

// Filled reports whether the Request has all its bytes.
func (q *Request) Filled() bool { return q.missing == 0 }

// Abandon takes the Request back from its Batch. Only the Batch's goroutine may call it.
func (q *Request) Abandon() { q.ended = true }

// Plan is the part of Read that does not block: it fills p as far as memory allows, and adds the
// remaining parts to q. It returns false if the read needs more than fetches from healthy devices.
// All calls for one Request may cover up to MaxBatchedRead bytes.
func (c *Client) Plan(ctx context.Context, q *Request, extents []cfs.Extent, off uint64, p []byte) bool {
	if q.parts == nil {
		q.parts, q.trace = q.first[:0], optrace.From(ctx)
	}
	var few [2]shardRead
	reads := c.plan(few[:0], extents, off, p)
	if len(q.parts)+len(reads) > maxBatchedParts || !c.canBatch(reads) {
		return false
	}
	for n := 0; len(reads) > 0; reads = reads[n:] {
		n = sameExtent(reads)
		key, ok := c.knownCipher(reads[0].group, reads[0].extent.Stripe)
		if !ok {
			return false
		}
		if e, wanted := c.entryFor(reads[:n], len(p)); e != nil {
			if !c.copyIfLoaded(e, reads[:n], key, wanted.len()) {
				return false
			}
			continue
		}
		for _, rd := range reads[:n] {
			device := holder(rd.group.Slots[rd.r.Shard])
			addr, err := c.maps.Current().addr(device)
			if err != nil {
				return false
			}
			q.parts = append(q.parts, batchPart{rd, q, device, addr, key})
			q.missing++
		}
	}
	return true
}

// canBatch reports whether all shards are on healthy devices whose servers take vectored gets.
func (c *Client) canBatch(reads []shardRead) bool {
	for i := range reads {
		rd := &reads[i]
		if rd.group == nil {
			return false
		}
		if d := holder(rd.group.Slots[rd.r.Shard]); c.health(c.maps.Current(), d) != healthGood || c.oldServers.has(d.Node()) {
			return false
		}
	}
	return true
}

// copyIfLoaded fills the reads, which have n bytes, unless e is still loading or has failed. It
// releases e.
func (c *Client) copyIfLoaded(e *cacheEntry, reads []shardRead, key *stripeCipher, n int) bool {
	select {
	case <-e.ready:
		if e.err == nil {
			e.copyTo(reads, key)
			c.cache.release(e, n)
			return true
		}
	default:
	}
	c.cache.release(e, 0)
	return false
}
