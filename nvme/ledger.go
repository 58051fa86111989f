package nvme

import "github.com/claudefs/claudefs/cfs"

// maxWastedTail is the longest unused end of a full segment, in blocks, that does not count as
// reclaimable: cleaning would only leave a similar one in another segment.
const maxWastedTail = 2 * cfs.MaxShardSize / cfs.BlockSize

// ledger keeps running totals over all segments, and the cleaner's candidates, so that no request
// has to visit every segment. Code that changes a segment's state, tail, records, writers or
// unreaped flag calls update before it releases Log.mu.
type ledger struct {
	segBlocks, firstData uint32

	shares []share // by segment
	totals
	victims     victimQueue // by deadBlocks
	idleVictims victimQueue // by idleGain
}

// totals is the sum of all shares.
type totals struct {
	states                   [segStates]int
	emptied, bitmaps         int
	used, occupied, idleGain int64
}

// share is a segment's contribution to the totals.
type share struct {
	used     uint32 // blocks of live records and their headers
	occupied uint32 // blocks that are not available to puts
	idleGain uint32 // 0 unless the segment can be cleaned now
	state    segState
	emptied  bool // it will be freed when its last reader or writer ends
	bitmap   bool // it has one in memory
}

func newLedger(segments int, segBlocks, firstData uint32) ledger {
	g := ledger{
		segBlocks: segBlocks, firstData: firstData, shares: make([]share, segments),
		victims:     newVictimQueue(segments, segBlocks-firstData),
		idleVictims: newVictimQueue(segments, segBlocks-firstData),
	}
	g.states[segFree] = segments
	return g
}

// add adds a share n times.
func (t *totals) add(s share, n int) {
	t.states[s.state] += n
	t.used += int64(n) * int64(s.used)
	t.occupied += int64(n) * int64(s.occupied)
	t.idleGain += int64(n) * int64(s.idleGain)
	if s.emptied {
		t.emptied += n
	}
	if s.bitmap {
		t.bitmaps += n
	}
}

// update accounts for the changes to a segment.
func (g *ledger) update(seg int, s *segment) {
	now := g.shareOf(s)
	g.add(g.shares[seg], -1)
	g.add(now, 1)
	g.shares[seg] = now

	dead := candidate{seg: int32(seg), sealedSeq: s.sealedSeq}
	idle := dead
	if s.state == segFull && s.cleanable() {
		dead.gain, idle.gain = g.deadBlocks(s), now.idleGain
	}
	g.victims.update(dead)
	g.idleVictims.update(idle)
}

func (g *ledger) shareOf(s *segment) share {
	sh := share{
		state: s.state, used: s.liveCost(g.firstData),
		emptied: s.state == segFull && s.live == 0, bitmap: s.bits != nil,
	}
	switch {
	case s.state == segOpen:
		sh.occupied = s.tail
	case s.state == segFull && s.live > 0, s.state == segKept:
		sh.occupied = g.segBlocks
	}
	if s.cleanable() {
		sh.idleGain = g.idleGainOf(s)
	}
	return sh
}

// cleanable reports whether the cleaner could start on the segment now. It must seal an open one.
func (s *segment) cleanable() bool {
	return (s.state == segFull && s.live > 0 || s.state == segOpen) && s.writers == 0 && !s.unreaped
}

// deadBlocks returns the blocks that cleaning a segment would reclaim: those of dead records, and
// the unused end if the segment was sealed early.
func (g *ledger) deadBlocks(s *segment) uint32 {
	dead := s.tail - g.firstData - s.liveCost(g.firstData)
	if rest := g.segBlocks - s.tail; rest > maxWastedTail {
		dead += rest
	}
	return dead
}

// idleGainOf is like deadBlocks, but also counts the headers of records that were put one by one,
// which share a header once they are moved. Those can be as large as the records.
func (g *ledger) idleGainOf(s *segment) uint32 {
	filled := s.tail - g.firstData
	if rest := g.segBlocks - s.tail; s.state == segFull && rest > maxWastedTail {
		filled += rest
	}
	// A batch of moved records ends after copyHeaders source batches, or when a payload would be too
	// far from its header.
	headers := min(s.live, max(s.live/copyHeaders, s.liveBlocks/(maxHeaderDistance+1))+1)
	return filled - min(filled, s.liveBlocks+headers)
}

// accountLocked updates the ledger and the published usage after a change to a segment.
func (l *Log) accountLocked(seg int) {
	l.ledger.update(seg, &l.space.segs[seg])
	l.gauges.usedBytes.Store(l.ledger.used * cfs.BlockSize)
	l.gauges.liveBytes.Store(l.stats.LiveBytes)
}
