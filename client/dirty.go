package client

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
)

// maxOpenChunks bounds the chunks of an inode that take writes; one more seals all.
const maxOpenChunks = 64

// dirtyData is the uncommitted data and attribute changes of a file. inode.mu guards it.
type dirtyData struct {
	chunks    []*chunk // oldest first: a later one covers an earlier
	seq       uint64   // of the newest chunk
	wroteNS   int64    // the time of the last write
	mtimeNS   int64    // the same, unless the mtime was set since
	fullEnd   uint64   // of the last full chunk, where a sequential writer continues
	stagings  uint64   // the last chunk.stagedID
	truncated bool     // since the last close
	// emptied is set from a deferred truncation to size 0 until its commit. The committed content is
	// void meanwhile, and the next commit starts by removing it.
	emptied bool

	// Deferred attribute changes, and those in a commit.
	pending, sent attrDelta
	pendingSince  time.Time // time of the oldest deferred change
	pendingSeq    uint64    // the last chunk that precedes them
	pendingDue    bool
	// The number of attribute changes so far, as of sent, and that are committed or have failed.
	changes, changesSent, changesDone uint64
}

// dirtyMark is a position in the history of a file's dirty data.
type dirtyMark struct{ seq, changes uint64 }

func (d *dirtyData) mark() dirtyMark { return dirtyMark{d.seq, d.changes} }

// isDone reports whether everything up to m is committed or has failed.
func (d *dirtyData) isDone(m dirtyMark) bool {
	return d.startsAfter(0, m.seq) && d.changesDone >= m.changes
}

// startsAfter reports whether no chunk up to seq is left without the first skip chunks.
func (d *dirtyData) startsAfter(skip int, seq uint64) bool {
	return len(d.chunks) == skip || d.chunks[skip].seq > seq
}

// bytesBetween returns the size of the chunks after from, up to to.
func (d *dirtyData) bytesBetween(from, to uint64) (bytes int64) {
	for _, k := range d.chunks {
		if from < k.seq && k.seq <= to {
			bytes += int64(k.n)
		}
	}
	return bytes
}

func (d *dirtyData) hasAttrs() bool { return d.pending.mask|d.sent.mask != 0 }

func (d *dirtyData) isEmpty() bool { return len(d.chunks) == 0 && !d.hasAttrs() }

// size returns the size of a file with the given committed size.
func (d *dirtyData) size(committed uint64, withTentative bool) uint64 {
	if d.emptied {
		committed = 0
	}
	size := max(committed, d.sent.size(), d.pending.size())
	for _, k := range d.chunks {
		if withTentative || !k.tentative {
			size = max(size, k.end())
		}
	}
	return size
}

// apply makes the changes to a, except for its block count.
func (d *dirtyData) apply(a *cfs.Attr) {
	if d.emptied {
		a.Size, a.Blocks = 0, 0
	}
	d.sent.apply(a)
	d.pending.apply(a)
	if a.Size = d.size(a.Size, false); len(d.chunks) > 0 {
		a.MtimeNS, a.CtimeNS = d.mtimeNS, max(a.CtimeNS, d.wroteNS)
	}
}

// writeTime returns the timestamp for a write. It advances the ctime even if this clock is
// behind, because NFSv3 clients validate their cached data by the ctime alone.
func (d *dirtyData) writeTime(ctimeNS int64) int64 {
	return changeTime(ctimeNS, d.sent.attr.CtimeNS, d.pending.attr.CtimeNS, d.wroteNS)
}

// wrote records a write to k, which supersedes a deferred mtime and may fill a deferred allocation.
func (d *dirtyData) wrote(k *chunk, atNS int64) {
	d.wroteNS, d.mtimeNS = atNS, atNS
	d.pending.mask &^= cfs.SetMtime
	if k.off == 0 && k.end() >= d.pending.allocated {
		d.pending.allocated = 0
	}
}

// chunkFor returns the open chunk that can take a write of [off, end), or nil. No newer chunk may
// overlap the range.
func (d *dirtyData) chunkFor(off, end uint64, limit int) *chunk {
	for i := len(d.chunks) - 1; i >= 0; i-- {
		k := d.chunks[i]
		if k.takes(off, limit) {
			return k
		}
		if k.overlaps(off, end) {
			return nil
		}
	}
	return nil
}

// chunkAtEnd returns the open chunk of appends that can take all of another one, or nil.
func (d *dirtyData) chunkAtEnd(off uint64, size, limit int) *chunk {
	if len(d.chunks) == 0 {
		return nil
	}
	k := d.chunks[len(d.chunks)-1]
	if k.state != chunkOpen || !k.atEnd || k.end() != off || k.n+size > limit {
		return nil
	}
	return k
}

func (d *dirtyData) openChunks() (open, bytes int) {
	for _, k := range d.chunks {
		if k.state == chunkOpen {
			open, bytes = open+1, bytes+k.n
		}
	}
	return open, bytes
}

// endsRanged reports whether a ranged chunk may be added.
func (d *dirtyData) endsRanged() bool { return len(d.chunks) == 0 || d.chunks[len(d.chunks)-1].ranged }

// takeChunks returns the chunks of the next commit: the oldest ones that have been put in one
// session, so that writes become visible in order.
func (d *dirtyData) takeChunks(stripeBytes int) (batch []*chunk) {
	if len(d.chunks) > 0 && d.chunks[0].atEnd && d.chunks[0].seq > d.pendingSeq && d.pending.mask&cfs.SetSize != 0 {
		d.pendingDue = true // The append depends on the pending size.
		return nil
	}
	if awaitsRangedPuts(d.chunks, stripeBytes) {
		return nil
	}
	extents, inline := 0, 0
	for _, k := range d.chunks {
		if k.state != chunkPut || len(batch) > 0 && (k.sess != batch[0].sess || k.ranged != batch[0].ranged || k.atEnd || batch[0].atEnd) {
			break
		}
		extents += len(k.extents)
		if k.extents[0].Kind == cfs.ExtentInline {
			inline += k.n
		}
		if len(batch) > 0 && (extents > commitqueue.MaxExtents || inline > commitqueue.MaxInline) {
			break
		}
		k.state = chunkCommitting
		batch = append(batch, k)
	}
	return batch
}

// requeueAttrs defers the changes of a failed commit again. A later write keeps its mtime.
func (d *dirtyData) requeueAttrs() {
	if d.sent.mask&cfs.SetMtime != 0 && d.mtimeNS != d.sent.attr.MtimeNS {
		d.sent.mask &^= cfs.SetMtime
	}
	d.pending, d.sent, d.pendingDue = d.sent.followedBy(d.pending), attrDelta{}, true
}

// finishAttrs records that the changes in sent are committed or have failed.
func (d *dirtyData) finishAttrs() {
	d.sent, d.changesDone = attrDelta{}, max(d.changesDone, d.changesSent)
	if d.pending.mask == 0 { // Later changes may have been discarded.
		d.changesDone = d.changes
	}
}

// dropPending discards the attribute changes that have not been sent.
func (d *dirtyData) dropPending() {
	if d.pending, d.emptied = (attrDelta{}), false; d.sent.mask == 0 {
		d.changesDone = d.changes
	}
}
