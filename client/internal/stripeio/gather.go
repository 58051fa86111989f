package stripeio

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/bufpool"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/wire"
)

type partState uint8

const (
	partFetching partState = iota
	partLate               // still being fetched, for longer than usual
	partReady              // fetched or computed, and verified
	partFailed
)

// part is a block-aligned range of a shard. The goroutine that fetches or computes it owns buf
// until the part is ready; after that buf is read-only.
type part struct {
	ticket  cfs.Ticket
	shard   int
	off     uint32 // in the shard
	buf     []byte
	scratch bufpool.Buffer // the memory of buf, unless that is the read's destination
	extra   bool           // fetched only for a reconstruction
	state   partState
	err     error
}

// covers reports whether the part includes the blocks of r.
func (p *part) covers(r *ec.ShardRange) bool {
	return p.off <= r.Off && r.Off+r.Len <= p.off+uint32(len(p.buf))
}

// allocPart sets up the part of rd. A block-aligned read receives directly into its destination.
func (c *Client) allocPart(rd *shardRead) {
	if rd.group == nil {
		return
	}
	rd.part = part{ticket: rd.extent.Ticket, shard: rd.r.Shard, off: rd.r.Off, buf: rd.dst}
	if uint32(len(rd.dst)) != rd.r.Len {
		rd.part.useScratch(c.buffers.Get(int(rd.r.Len)))
	}
}

func (p *part) useScratch(b bufpool.Buffer) { p.scratch, p.buf = b, b.Bytes }

func (p *part) hasScratch() bool { return p.scratch.Bytes != nil }

func (p *part) free() {
	if p.hasScratch() {
		p.scratch.Free()
		p.buf = nil
	}
}

// stripeRead holds the parts of all reads of one stripe, so that a reconstruction does not fetch
// any of them again.
type stripeRead struct {
	c       *Client
	parent  context.Context // of the Read call
	fetches sync.WaitGroup

	mu      sync.Mutex
	changed sync.Cond // a part has changed state, or a hedge was canceled
	parts   []*part
	inline  [6]*part        // initial storage of parts
	ctx     context.Context // of the extra fetches; nil before the first
	cancel  context.CancelFunc
}

func newStripeRead(ctx context.Context, c *Client, reads []shardRead) *stripeRead {
	s := &stripeRead{c: c, parent: ctx}
	s.parts = s.inline[:0]
	s.changed.L = &s.mu
	for i := range reads {
		s.add(&reads[i])
	}
	return s
}

// add makes rd a member of s, which must not be in use by other goroutines yet.
func (s *stripeRead) add(rd *shardRead) {
	rd.stripe = s
	s.parts = append(s.parts, &rd.part)
}

// close cancels the remaining fetches and frees the parts.
func (s *stripeRead) close() {
	s.mu.Lock()
	if s.cancel != nil {
		s.cancel()
	}
	s.mu.Unlock()
	s.fetches.Wait()
	for _, p := range s.parts {
		p.free()
	}
}

// finish records the outcome of the read's part.
func (rd *shardRead) finish(state partState, err error) {
	if rd.stripe == nil {
		rd.part.state, rd.part.err = state, err
		return
	}
	rd.stripe.finish(&rd.part, state, err)
}

func (s *stripeRead) finish(p *part, state partState, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.state, p.err = state, err
	s.changed.Broadcast()
}

// markLate makes reconstructions fetch another shard instead of waiting for p.
func (s *stripeRead) markLate(p *part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.state == partFetching {
		p.state = partLate
		s.changed.Broadcast()
	}
}

// wake makes waiting calls of gather check for cancellation.
func (s *stripeRead) wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed.Broadcast()
}

// gatherOptions control the fetches of a reconstruction.
type gatherOptions struct {
	anyDevice bool         // also use devices that are down, and retry parts that failed
	confirmed bool         // the extent is current, so a missing shard is reported
	canceled  *atomic.Bool // set if the result is no longer needed; may be nil
}

var errHedgeCanceled = errors.New("hedge canceled")

// gather stores the blocks of rd from K other shards in shards. It uses parts that are ready or in
// flight, and starts one more fetch for each that is lacking, fails or is late.
func (s *stripeRead) gather(rd *shardRead, shards [][]byte, opts gatherOptions) error {
	k := int(rd.group.Geometry.K)
	rest := s.c.candidates(rd, opts.anyDevice)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer context.AfterFunc(s.parent, s.wake)()
	for {
		ready, inFlight, late := s.collectLocked(rd, shards)
		switch {
		case ready >= k:
			return nil
		case opts.canceled != nil && opts.canceled.Load():
			return errHedgeCanceled
		case s.parent.Err() != nil:
			return ctxsync.Error(s.parent, "read")
		}
		for ready+inFlight < k && len(rest) > 0 {
			shard := rest[0]
			rest = rest[1:]
			if p := s.bestPartLocked(shard, &rd.r); p == nil || p.state == partFailed && opts.anyDevice {
				s.startFetchLocked(rd, shard, opts)
				inFlight++
			}
		}
		if ready+inFlight+late < k {
			return cfs.E("reconstruct shard", cfs.Unavailable, s.failuresLocked(rd))
		}
		s.changed.Wait()
	}
}

// collectLocked stores up to K ready parts that can reconstruct rd in shards, and counts the usable
// parts by state.
func (s *stripeRead) collectLocked(rd *shardRead, shards [][]byte) (ready, inFlight, late int) {
	clear(shards)
	for i := range shards {
		p := s.bestPartLocked(i, &rd.r)
		if i == rd.r.Shard || p == nil {
			continue
		}
		switch p.state {
		case partReady:
			if ready < int(rd.group.Geometry.K) {
				skip := rd.r.Off - p.off
				shards[i] = p.buf[skip : skip+rd.r.Len]
			}
			ready++
		case partFetching:
			inFlight++
		case partLate:
			late++
		}
	}
	return ready, inFlight, late
}

// bestPartLocked returns the part of a shard that covers r and will be ready first, or nil.
func (s *stripeRead) bestPartLocked(shard int, r *ec.ShardRange) *part {
	order := [...]int{partReady: 0, partFetching: 1, partLate: 2, partFailed: 3}
	var best *part
	for _, p := range s.parts {
		if p.shard == shard && p.covers(r) && (best == nil || order[p.state] < order[best.state]) {
			best = p
		}
	}
	return best
}

// startFetchLocked starts fetching the blocks of rd from another shard.
func (s *stripeRead) startFetchLocked(rd *shardRead, shard int, opts gatherOptions) {
	if s.cancel == nil {
		s.ctx, s.cancel = context.WithCancel(s.parent)
	}
	ctx, g, id := s.ctx, rd.group, rd.extent.Stripe
	p := s.reusablePartLocked(shard, &rd.r)
	if p == nil {
		p = &part{ticket: rd.extent.Ticket, shard: shard, off: rd.r.Off, extra: true}
		p.useScratch(s.c.buffers.Get(int(rd.r.Len)))
		s.parts = append(s.parts, p)
	}
	p.state, p.err = partFetching, nil
	s.fetches.Go(func() {
		if err := s.c.fetch(ctx, g, id, p, opts); err != nil {
			s.finish(p, partFailed, err)
			return
		}
		s.finish(p, partReady, nil)
	})
}

// reusablePartLocked returns the part of an earlier failed fetch of the same range, or nil. Reusing
// it keeps retries from allocating.
func (s *stripeRead) reusablePartLocked(shard int, r *ec.ShardRange) *part {
	for _, p := range s.parts {
		if p.extra && p.state == partFailed && p.shard == shard && p.off == r.Off && uint32(len(p.buf)) == r.Len {
			return p
		}
	}
	return nil
}

// failuresLocked returns one error for each other shard that failed.
func (s *stripeRead) failuresLocked(rd *shardRead) error {
	errs := make([]error, rd.group.Geometry.Total())
	for _, p := range s.parts {
		if p.state == partFailed && p.shard != rd.r.Shard {
			errs[p.shard] = p.err
		}
	}
	return errors.Join(errs...)
}

// outlook says whether a read that has failed can still succeed.
type outlook uint8

const (
	recoverable outlook = iota // once the devices that are down or unreachable return
	damaged                    // only if working devices repair their shards
	lost                       // only if devices return that have failed or are out
)

// outlook judges rd by the map, and by the errors of its fetches. A device has failed if it is
// down, but its server responds with an error.
func (s *stripeRead) outlook(rd *shardRead) outlook {
	l := s.c.maps.Current()
	s.mu.Lock()
	defer s.mu.Unlock()
	var shards [lost + 1]int
	own := recoverable
	for i, slot := range rd.group.Slots {
		p, o := s.bestPartLocked(i, &rd.r), recoverable
		refused := p != nil && p.err != nil && !wire.Transient(p.err)
		switch {
		case p != nil && p.state == partReady:
		case l.isOut(holder(slot)) && (refused || l.isOut(slot.Device)):
			o = lost
		case refused && l.devices[holder(slot)].state == cfs.StateDown:
			o = lost
		case refused:
			o = damaged
		}
		if shards[o]++; i == rd.r.Shard {
			own = o
		}
	}
	switch parity := int(rd.group.Geometry.M); {
	case own == recoverable || shards[lost]+shards[damaged] <= parity:
		return recoverable
	case own == lost && shards[lost] > parity:
		return lost
	}
	return damaged
}

// candidates returns the shards from which rd may be reconstructed, best first: those on healthy
// devices, and among equals those on other nodes than rd's own shard.
func (c *Client) candidates(rd *shardRead, anyDevice bool) []int {
	l := c.maps.Current()
	slots := rd.group.Slots
	node := holder(slots[rd.r.Shard]).Node()
	shards := make([]int, 0, len(slots))
	ranks := make([]int, len(slots))
	for i, s := range slots {
		d := holder(s)
		h := c.health(l, d)
		if ranks[i] = 2 * int(h); d.Node() == node {
			ranks[i]++
		}
		if i != rd.r.Shard && (anyDevice || h <= healthSuspect) {
			shards = append(shards, i)
		}
	}
	slices.SortStableFunc(shards, func(a, b int) int { return ranks[a] - ranks[b] })
	return shards
}
