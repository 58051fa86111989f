package client

import (
	"context"
	"math"
	"slices"
	"sort"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/dirty"
)

// maxAllocatedRanges bounds the ranges of an allocation, at 16 bytes each.
const maxAllocatedRanges = 1024

// allocation is the set of bytes that a file's extents will cover once its dirty data is committed.
// It lets stat report the same st_blocks before and after the commit.
type allocation struct {
	known  bool
	ranges []byteRange // sorted and disjoint
	bytes  uint64
}

type byteRange struct{ off, end uint64 }

// add marks [off, end) as allocated. The allocation becomes unknown if it has too many ranges.
func (a *allocation) add(off, end uint64) {
	if !a.known {
		return
	}
	first := sort.Search(len(a.ranges), func(i int) bool { return a.ranges[i].end >= off })
	last := first
	for ; last < len(a.ranges) && a.ranges[last].off <= end; last++ {
		r := a.ranges[last]
		off, end = min(off, r.off), max(end, r.end)
		a.bytes -= r.end - r.off
	}
	a.bytes += end - off
	a.ranges = slices.Replace(a.ranges, first, last, byteRange{off, end})
	if len(a.ranges) > maxAllocatedRanges {
		*a = allocation{}
	}
}

// dirtyBlocksLocked returns st_blocks of a file with dirty data. a has the committed block count
// and the current size. If the allocation is unknown, it assumes that nothing is overwritten.
func (n *inode) dirtyBlocksLocked(a *cfs.Attr) uint64 {
	if n.allocation.known {
		return dirty.Blocks(n.allocation.bytes)
	}
	written := uint64(n.dirty.BytesBetween(dirty.Mark{}, n.dirty.Mark()))
	return max(a.Blocks, min(a.Blocks+dirty.Blocks(written), dirty.Blocks(a.Size)))
}

// resetAllocationLocked derives the allocation from the committed state. The inode must have no
// dirty data.
func (n *inode) resetAllocationLocked() {
	switch x := &n.extents; {
	case n.attr.Blocks == 0 || n.dirty.IsEmptied():
		n.allocation = allocation{known: true}
	case x.covers(0) && x.hi == math.MaxUint64:
		n.allocation = allocation{known: true}
		for i := range x.rows {
			n.allocation.add(x.rows[i].Off, x.rows[i].End())
		}
	case dirty.Blocks(n.allocation.bytes) != n.attr.Blocks: // a commit failed, or another client wrote
		n.allocation = allocation{}
	}
	if deferred := n.dirty.Allocated(); deferred > 0 {
		n.allocation.add(0, deferred)
	}
}

// deferAllocation preallocates a new file in memory, as rclone does before each copy. It returns
// false if the leader has to check the space.
func (f *File) deferAllocation(ctx context.Context, keepSize bool, size uint64) bool {
	if size >= minRoomAsked || f.n.refusesChanges(ctx) || f.c.HasQuota(ctx, f.n.ino) {
		return false
	}
	mask := cfs.SetSize
	if keepSize {
		mask = cfs.SetMtimeNow
	}
	_, ok := f.n.deferAttrs(f.use.Writer, mask, &cfs.Attr{Size: size}, size)
	return ok
}

// loadAllocation fetches the extents before a write if a truncation, fallocate or copy may have
// changed them. If that fails, st_blocks is an estimate until the commit.
func (n *inode) loadAllocation(ctx context.Context, from Origin) {
	if !n.reallocated.Swap(false) {
		return
	}
	n.mu.Lock()
	if !n.dirty.HasData() {
		n.allocation = allocation{}
	}
	empty := n.attr.Blocks == 0 || n.dirty.IsEmptied()
	n.mu.Unlock()
	if empty {
		return
	}
	if from.Deferred { // It must not wait for the end of an outage; see File.commitStores.
		var stop func()
		ctx, stop = n.c.whileInContact(ctx)
		defer stop()
	}
	if _, err := n.extentsAt(ctx, 0); err != nil {
		n.c.log.Debug("failed to fetch the extents before a write", "ino", uint64(n.ino), "err", err)
	}
}
