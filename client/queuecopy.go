package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
)

const (
	// maxQueuedCopy bounds a copy that is queued. Reading more takes longer than the two commits of
	// CopyRange.
	maxQueuedCopy = 256 << 10
	// maxBorrowed bounds the extents of a queued copy.
	maxBorrowed = 16
)

// QueueCopy is CopyRange for a small range, and returns before the commit, as Write does. If ok is
// false, it has done nothing, and the caller must use CopyRange.
//
// The copy is a write of the source's bytes that also knows where they are stored. Its commit
// refers to those stripes, so the files share them. If the source has lost them by then, the bytes
// are written like any others. The copy thus needs no lease on its source, and survives an outage.
func (f *File) QueueCopy(ctx context.Context, dst *File, srcOff, dstOff, n uint64, mask cfs.SetMask) (done uint64, ok bool, err error) {
	if !f.mayQueueCopy(ctx, dst, mask) {
		return 0, false, nil
	}
	// CopyRange meets any failure of these steps again, and reports it.
	if f.n.flush(ctx) != nil || f.unreportedError() != nil {
		return 0, false, nil
	}
	x, err := f.n.extentsAt(ctx, srcOff)
	if err != nil {
		return 0, false, nil
	}
	n = min(n, max(f.n.size(), srcOff)-srcOff)
	if n == 0 {
		return 0, true, dst.checkError(ctx, true)
	}
	if n > maxQueuedCopy {
		return 0, false, nil
	}
	borrowed, data := stripeExtents(x.rows, srcOff, srcOff+n), make([]byte, n)
	// The bytes must come from these very extents, whatever the source has by now.
	if borrowed == nil || f.c.stripes.Read(ctx, x.rows, srcOff, data, false) != nil {
		return 0, false, nil
	}
	for i := range borrowed {
		borrowed[i].Off += dstOff - srcOff // It wraps around if the copy goes towards the start.
	}
	written, err := dst.write(ctx, data, dstOff, borrowed)
	if written == 0 && cfs.KindOf(err) == cfs.NoSpace { // CopyRange reserves no space.
		return 0, false, nil
	}
	f.c.stats.bytesCopied.Add(uint64(written))
	return uint64(written), true, err
}

func (f *File) mayQueueCopy(ctx context.Context, dst *File, mask cfs.SetMask) bool {
	if !f.c.cfg.WriteBehind || f.n == dst.n || dst.appends() || !dst.n.has(coherence.BufferClose) || f.c.sessions.SpaceLow.Load() {
		return false
	}
	if mask == 0 {
		return true
	}
	setID, err := f.c.HasSetID(ctx, dst.n.ino) // CopyRange clears those bits together with the data.
	return err == nil && !setID
}

// stripeExtents returns the parts of rows in [off, end), or nil unless they are few, all in
// stripes, and leave no hole.
func stripeExtents(rows []cfs.Extent, off, end uint64) (parts []cfs.Extent) {
	for i := 0; i < len(rows) && off < end; i++ {
		x := &rows[i]
		if x.End() <= off {
			continue
		}
		if x.Off > off || x.Kind != cfs.ExtentStripe || len(parts) == maxBorrowed {
			return nil
		}
		parts = append(parts, x.Slice(off, min(x.End(), end)))
		off = x.End()
	}
	if off < end {
		return nil
	}
	return parts
}
