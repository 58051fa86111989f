package client

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/perm"
)

// attrDelta is a sequence of attribute changes, coalesced into one.
type attrDelta struct {
	mask cfs.SetMask
	attr cfs.Attr
	// allocated is the number of bytes from offset 0 that fallocate has allocated.
	allocated uint64
}

func (f *attrDelta) size() uint64 {
	if f.mask&cfs.SetSize == 0 {
		return 0
	}
	return f.attr.Size
}

// apply makes the change to a. The size and the ctime only grow, because a may already include a
// later change.
func (f *attrDelta) apply(a *cfs.Attr) {
	if f.mask&cfs.SetKillPriv != 0 {
		a.Mode = perm.ClearSetID(a.Mode, true)
	}
	setIf(f.mask, cfs.SetMode, &a.Mode, a.Mode&cfs.ModeType|f.attr.Mode&cfs.ModePerm)
	setIf(f.mask, cfs.SetUID, &a.UID, f.attr.UID)
	setIf(f.mask, cfs.SetGID, &a.GID, f.attr.GID)
	setIf(f.mask, cfs.SetAtime, &a.AtimeNS, f.attr.AtimeNS)
	setIf(f.mask, cfs.SetMtime, &a.MtimeNS, f.attr.MtimeNS)
	setIf(f.mask, cfs.SetCtime, &a.CtimeNS, max(a.CtimeNS, f.attr.CtimeNS))
	setIf(f.mask, cfs.SetSize, &a.Size, max(a.Size, f.attr.Size))
	a.Blocks = max(a.Blocks, blocksOf(f.allocated))
}

// add appends a change. mode is the inode's mode before it.
func (f *attrDelta) add(mask cfs.SetMask, a *cfs.Attr, mode uint32, now int64) {
	if mask&cfs.SetKillPriv != 0 { // it applies to the current mode; capabilities go in any order
		f.mask |= cfs.SetKillPriv
		if mask&cfs.SetMode == 0 && f.mask&cfs.SetMode != 0 {
			f.attr.Mode = perm.ClearSetID(mode, true)
		}
	}
	if mask&cfs.SetMode != 0 {
		f.attr.Mode = a.Mode & cfs.ModePerm
		if mask&cfs.SetKillPriv != 0 {
			f.attr.Mode = perm.ClearSetID(f.attr.Mode, true)
		}
	}
	setIf(mask, cfs.SetUID, &f.attr.UID, a.UID)
	setIf(mask, cfs.SetGID, &f.attr.GID, a.GID)
	setIf(mask, cfs.SetSize, &f.attr.Size, a.Size)
	setIf(mask, cfs.SetAtime, &f.attr.AtimeNS, a.AtimeNS)
	setIf(mask, cfs.SetAtimeNow, &f.attr.AtimeNS, now)
	setIf(mask, cfs.SetSize, &f.attr.MtimeNS, now)
	setIf(mask, cfs.SetMtime, &f.attr.MtimeNS, a.MtimeNS)
	setIf(mask, cfs.SetMtimeNow, &f.attr.MtimeNS, now)
	f.attr.CtimeNS = max(f.attr.CtimeNS, now)
	f.mask |= mask&(cfs.SetMode|cfs.SetUID|cfs.SetGID|cfs.SetSize|cfs.SetAtime|cfs.SetMtime) | cfs.SetCtime
	if mask&cfs.SetAtimeNow != 0 {
		f.mask |= cfs.SetAtime
	}
	if mask&(cfs.SetMtimeNow|cfs.SetSize) != 0 {
		f.mask |= cfs.SetMtime
	}
}

// followedBy returns the combination of f and a later delta.
func (f attrDelta) followedBy(later attrDelta) attrDelta {
	a := f.attr
	later.apply(&a)
	if later.mask&cfs.SetKillPriv != 0 && later.mask&cfs.SetMode == 0 && f.mask&cfs.SetMode != 0 {
		a.Mode = perm.ClearSetID(f.attr.Mode, true)
	}
	return attrDelta{f.mask | later.mask, a, max(f.allocated, later.allocated)}
}

// ops returns the operations that commit the delta. Privileges are cleared first, because the mode
// may restore some. A size that the file has outgrown is omitted.
func (f *attrDelta) ops(i cfs.Ino, size uint64, mtimeNS int64) []cfs.Op {
	var ops []cfs.Op
	mask, a := f.mask&^(cfs.SetKillPriv|cfs.SetCtime), f.attr
	if mask&cfs.SetSize != 0 && f.attr.Size <= size {
		mask &^= cfs.SetSize
	}
	if mask&(cfs.SetSize|cfs.SetMtime) == cfs.SetSize {
		mask, a.MtimeNS = mask|cfs.SetMtime, mtimeNS // of the write after it
	}
	if f.allocated > 0 { // It fills only holes, so it may follow later writes.
		ops = append(ops, cfs.Op{Kind: cfs.OpWrite, Ino: i, KeepSize: true, Attr: cfs.Attr{MtimeNS: a.CtimeNS},
			Extents: []cfs.Extent{{Len: f.allocated, Kind: cfs.ExtentUnwritten}}})
		mask, a.MtimeNS = mask|cfs.SetMtime, mtimeNS
	}
	if f.mask&cfs.SetKillPriv != 0 {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetKillPriv, AtNS: a.CtimeNS})
	}
	return append(ops, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: mask, Attr: a, AtNS: a.CtimeNS})
}

// deferrableAttrs are the attributes of a file whose changes may be deferred.
const deferrableAttrs = cfs.SetMode | cfs.SetUID | cfs.SetGID | cfs.SetAtime | cfs.SetMtime | cfs.SetAtimeNow | cfs.SetMtimeNow |
	cfs.SetKillPriv | cfs.SetSize

func setIf[T any](mask, bit cfs.SetMask, to *T, v T) {
	if mask&bit != 0 {
		*to = v
	}
}

// deferAttrs applies an attribute change in memory, if the file is exclusively leased and the
// change cannot fail. It shrinks a file only if mayEmptyLocked. It also allocates the first bytes
// of a file that was never written.
func (n *inode) deferAttrs(by loss.Writer, mask cfs.SetMask, a *cfs.Attr, allocate uint64) (cfs.Attr, bool) {
	if !n.order.TryAcquire(orderShared) { // the direct path waits for it
		return cfs.Attr{}, false
	}
	defer n.order.Release(orderShared)
	n.mu.Lock()
	defer n.mu.Unlock()
	d := &n.dirty
	if !n.rightsLocked().Has(coherence.BufferAttrs) || n.state.Lease().Dir || n.gone && !n.orphan.Load() || mask&^deferrableAttrs != 0 {
		return cfs.Attr{}, false
	}
	// A due delta waits for the writes before it, so extending it after each write would starve it.
	shrinks := mask&cfs.SetSize != 0 && a.Size < n.sizeLocked()
	if d.pendingDue && d.seq > d.pendingSeq || shrinks && (a.Size > 0 || !n.mayEmptyLocked()) || mask&cfs.SetSize != 0 && a.Size > cfs.MaxFileSize {
		return cfs.Attr{}, false
	}
	// An allocation must be committed before it spans too many extents for one command.
	if allocate > 0 && (d.seq > 0 || n.attr.Blocks > 0) || d.pending.allocated > 0 && d.seq > maxOpenChunks {
		return cfs.Attr{}, false
	}
	if !n.recordLocked(attrsPending(mask)) {
		return cfs.Attr{}, false
	}
	d.pending.allocated, d.emptied = max(d.pending.allocated, allocate), d.emptied || shrinks
	now := time.Now()
	if d.pending.mask == 0 {
		d.pendingSince = now
	}
	d.pending.add(mask, a, n.overlayLocked().Mode, now.UnixNano())
	if d.pending.mask&cfs.SetMtime != 0 && mask&(cfs.SetSize|cfs.SetMtime|cfs.SetMtimeNow) != 0 {
		d.mtimeNS = d.pending.attr.MtimeNS
	}
	d.pendingSeq = d.seq
	d.changes++
	n.changedByLocked(by)
	if n.state.Use(now); n.writers == 0 {
		n.markClosedLocked()
	}
	return n.overlayLocked(), true
}

// maxDeferredTruncation bounds the size of a file whose truncation is deferred. A larger one may be
// emptied for its space.
const maxDeferredTruncation = 4 << 20

// mayEmptyLocked reports whether a truncation to size 0 can be committed with the next data.
func (n *inode) mayEmptyLocked() bool {
	d := &n.dirty
	clean := len(d.chunks) == 0 && n.commit == nil && d.pending.mask&cfs.SetSize == 0 && d.pending.allocated == 0
	return clean && n.c.cfg.WriteBehind && max(n.attr.Size, n.attr.Blocks*512) <= maxDeferredTruncation && n.rightsLocked().Has(coherence.BufferClose)
}

// isEmptied reports whether a truncation is deferred.
func (n *inode) isEmptied() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirty.emptied
}

// hasPendingAttrs reports whether attribute changes are deferred or in flight.
func (n *inode) hasPendingAttrs() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirty.hasAttrs()
}
