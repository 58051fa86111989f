package client

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

var errClosing = cfs.Errorf("write", cfs.IO, "the client is shutting down")

// write adds bytes at a spot. It returns once they are in memory and have space reserved.
func (n *inode) write(ctx context.Context, p []byte, at *spot) (int, error) {
	if at.atEnd && !at.ranged {
		at.tentative = !n.mayBuffer(ctx) // before the lock, because it may ask the leader
	}
	how := orderShared
	if at.atEnd {
		how = orderAlone
	}
	if err := n.order.take(ctx, how); err != nil {
		return 0, err
	}
	defer n.order.Release(how)
	n.loadAllocation(ctx, at.from)
	if at.atEnd {
		at.off = n.size()
	}
	if at.off > cfs.MaxFileSize || uint64(len(p)) > cfs.MaxFileSize-at.off {
		return 0, cfs.E("write", cfs.TooLarge, nil)
	}
	l := n.c.maps.Current()
	var spare supplies
	defer func() {
		n.c.memory.put(spare.slab)
		spare.space.Release()
	}()
	done := 0
	for done < len(p) {
		took, lacks, err := n.fill(p[done:], at, l, &spare)
		switch done += took; {
		case lacks.slab > 0:
			n.c.memory.put(spare.slab)
			spare.staged = staged{}
			spare.slab, err = n.c.memory.get(ctx, lacks.slab)
			if err == nil {
				spare.stageInSpare(p[done:min(done+lacks.fresh, len(p))])
			}
		case lacks.space > 0:
			spare.space.Release()
			spare.space, err = n.c.sessions.Reserve(ctx, lacks.space)
		}
		if err != nil {
			return done, err
		}
	}
	return done, nil
}

// supplies are what a write has obtained, with no lock held, for its next bytes.
type supplies struct {
	slab   *slab
	space  session.Reservation
	staged staged
}

// shortage is the size of the slab or of the reservation that a write must obtain first.
type shortage struct {
	slab  int
	fresh int // the write's bytes that would begin that slab
	space uint64
}

// spot is where the next bytes of a write go.
type spot struct {
	off   uint64
	atEnd bool // the handle has O_APPEND
	moves bool // other clients may append too, so only the commit determines the offset
	begun bool // some bytes have been copied
	// ranged is set while range leases cover the write. If it is cleared, the write needs a commit.
	ranged    bool
	tentative bool // see chunk.tentative
	awaited   bool // see chunk.awaited
	from      Origin
	expiry    expiryMode
	request   *writeRequest // nil unless the write can still expire
	borrowed  []cfs.Extent  // see chunk.borrowed
}

// aimLocked sets the offset of an append. It does so again if the lease has ended while the append
// waited for memory, because another client may have appended since.
func (n *inode) aimLocked(at *spot) {
	if !at.atEnd {
		return
	}
	r := n.rightsLocked()
	if owned := at.ranged || r.Has(coherence.OwnEnd); !at.begun || !at.moves && !owned {
		at.off, at.moves = n.sizeLocked(), !owned
		at.tentative = at.moves && (at.tentative || !r.Has(coherence.Unshared))
	}
}

// fill copies the start of p into a chunk and advances at. If spare is not enough for that, it
// copies nothing and returns what is lacking.
func (n *inode) fill(p []byte, at *spot, l *stripeio.Layout, spare *supplies) (took int, lacks shortage, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if gap := n.gapLocked(at); gap > 0 {
		padding := *at
		padding.off -= gap
		padding.borrowed, spare.staged = nil, staged{}
		_, lacks, err = n.fillLocked(zeroBlock[:gap], &padding, l, spare)
		return 0, lacks, err
	}
	if !at.atEnd && spare.staged.slab == nil && len(p) >= minStaged {
		n.stageLocked(p, at.off, l.StripeBytes(), spare)
	}
	return n.fillLocked(p, at, l, spare)
}

// minPadded is the size from which a chunk is continued across a gap.
const minPadded = 64 << 10

var zeroBlock [cfs.BlockSize]byte

// gapLocked returns the size of a hole of less than a block that a sequential writer leaves at the
// end of the file, as HDF5 does for its headers. Writing it as zeros keeps the stripe whole.
func (n *inode) gapLocked(at *spot) uint64 {
	chunks := n.dirty.chunks
	if at.atEnd || len(chunks) == 0 {
		return 0
	}
	k := chunks[len(chunks)-1]
	if gap := at.off - k.end(); gap > 0 && gap < cfs.BlockSize && k.state == chunkOpen && k.n >= minPadded && k.end() == n.sizeLocked() &&
		n.rightsLocked().Has(coherence.OwnContent) {
		return gap
	}
	return 0
}

func (n *inode) fillLocked(p []byte, at *spot, l *stripeio.Layout, spare *supplies) (took int, lacks shortage, err error) {
	d, sess, limit := &n.dirty, n.c.sessions.Current(), l.StripeBytes()
	if n.c.ending.Load() {
		return 0, lacks, errClosing
	}
	if err := n.fencedLocked(at.from, sess); err != nil {
		return 0, lacks, err
	}
	at.ranged = at.ranged && n.isLeasedLocked(at, len(p)) && d.endsRanged()
	n.aimLocked(at)
	at.awaited = at.awaited || at.tentative || n.c.replay.isNew(at.from) || !at.ranged && !at.from.Deferred && n.isSharedLocked()
	n.attachRequestLocked(at)
	off := at.off
	var k *chunk
	if at.moves {
		k = d.chunkAtEnd(off, len(p), limit)
	} else {
		k = d.chunkFor(off, off+uint64(len(p)), limit)
	}
	if k != nil && at.atEnd && !at.begun && len(p) <= limit && k.n+len(p) > limit {
		// An append stays in one chunk, or a recall could let another client's come between its parts.
		d.fullEnd, k = k.end(), nil
		n.writeBackLocked(anyChunk, false)
	}
	// Data of an earlier session is lost with it, so its chunks take no more.
	fresh := k == nil || k.sess != sess || k.ranged != at.ranged || k.tentative != at.tentative || k.awaited != at.awaited || k.request != at.request
	start, reserved := off, uint64(0)
	if !fresh {
		start, reserved = k.off, k.reserved
	}
	took = min(len(p), limit-int(off-start))
	size := int(off-start) + took
	grows := fresh || k.room(off) < took
	if lacks.slab = size; fresh && off == d.fullEnd && off > 0 {
		lacks.slab = limit // a sequential writer will fill the stripe
	}
	if fresh {
		lacks.fresh = took
	}
	if grows && (spare.slab == nil || spare.slab.size() < lacks.slab) {
		return 0, lacks, nil
	}
	more := max(l.RawBytes(size), reserved) - reserved // Inline data moves to stripes later.
	if !n.c.sessions.Cover(&spare.space, sess, more) {
		return 0, shortage{space: more}, nil
	}
	if fresh {
		k = &chunk{off: off, atEnd: at.moves, tentative: at.tentative, ranged: at.ranged, awaited: at.awaited, request: at.request, appended: true, sess: sess}
		n.appendChunkLocked(k)
	} else if grows {
		k.unstage()
		copy(spare.slab.b, k.data())
	}
	if grows {
		k.slab, spare.slab = spare.slab, k.slab
	}
	k.reserved, k.appended = k.reserved+more, k.appended && at.atEnd
	spare.staged.finish(k, p[:took], off, fresh)
	if fresh && !at.begun && took == len(p) && !at.atEnd {
		k.borrowed = at.borrowed
	}
	n.allocation.add(off, off+uint64(took))
	at.off, at.begun = off+uint64(took), true
	n.active = n.writers > 0
	d.wrote(k, cmp.Or(at.from.MtimeNS, d.writeTime(n.attr.CtimeNS)))
	if k.n >= limit {
		d.fullEnd = k.end()
		// Older ones too: commits go in order.
		n.writeBackLocked(func(o *chunk) bool { return o.seq <= k.seq }, false)
	}
	return took, shortage{}, nil
}

// appendChunkLocked makes k the newest chunk.
func (n *inode) appendChunkLocked(k *chunk) {
	d := &n.dirty
	if open, bytes := d.openChunks(); open >= maxOpenChunks || k.ranged && bytes >= rangedStripes*n.c.maps.Current().StripeBytes() {
		n.writeBackLocked(anyChunk, false)
	}
	if len(d.chunks) == 0 {
		n.resetAllocationLocked()
	}
	d.seq++
	k.born, k.seq = time.Now(), d.seq
	d.chunks = append(d.chunks, k)
	n.recordLocked(0)
}
