package client

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/internal/loss"
)

// deferAttrs applies an attribute change in memory, if the file is exclusively leased and the
// change cannot fail. It also allocates the first bytes of a file that was never written.
func (n *inode) deferAttrs(by loss.Writer, mask cfs.SetMask, a *cfs.Attr, allocate uint64) (cfs.Attr, bool) {
	if !n.order.TryAcquire(orderShared) { // the direct path waits for it
		return cfs.Attr{}, false
	}
	defer n.order.Release(orderShared)
	n.mu.Lock()
	defer n.mu.Unlock()
	rights := n.rightsLocked()
	deleted := n.gone && !n.orphan.Load()
	if !rights.Has(coherence.BufferAttrs) || n.state.Lease().Dir || deleted {
		return cfs.Attr{}, false
	}
	change := dirty.Change{Mask: mask, To: a, Allocate: allocate}
	isSmall := max(n.attr.Size, n.attr.Blocks*512) <= maxDeferredTruncation
	mayEmpty := isSmall && n.c.cfg.WriteBehind && rights.Has(coherence.BufferClose)
	if !n.dirty.MayDefer(change, &n.attr, mayEmpty) || !n.recordLocked(attrsPending(mask)) {
		return cfs.Attr{}, false
	}
	now := time.Now()
	change.AtNS = n.c.sessions.Dates.NS(now)
	n.dirty.Defer(change, &n.attr, n.overlayLocked().Mode, now)
	n.changedByLocked(by)
	n.accepted.accept(&n.dirty)
	n.accepted.content = n.accepted.content || mask&cfs.SetSize != 0
	if n.state.Use(now); n.writers == 0 {
		n.markClosedLocked()
	}
	return n.overlayLocked(), true
}

// maxDeferredTruncation bounds the size of a file whose truncation is deferred. A larger one may be
// emptied for its space.
const maxDeferredTruncation = 4 << 20

// isEmptied reports whether a truncation is deferred.
func (n *inode) isEmptied() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirty.IsEmptied()
}

// hasPendingAttrs reports whether attribute changes are deferred or in flight.
func (n *inode) hasPendingAttrs() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirty.HasAttrs()
}
