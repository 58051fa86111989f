package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// link queues a hard link, if the directory and the file are exclusively leased. Without the file's
// lease, other clients would see an old link count, or could delete it.
func (wb *writeBehind) link(ctx context.Context, cred cfs.Cred, op cfs.Op) (a cfs.Attr, ok bool, err error) {
	if !wb.mayQueueFiles() || cred.Enforce || !cfs.ValidName(op.Name) {
		return a, false, nil
	}
	d := wb.inodes.find(op.Dir)
	if i, known := wb.local.name(op.Dir, op.Name); !known || i != 0 || d == nil || !d.mayQueueClaim(&op) {
		return a, false, nil
	}
	wb.files.want(ctx, op.Ino)
	n := wb.inodes.find(op.Ino)
	if n == nil || !n.holdsLease() || n.isDirectory() || !inOneVolume(ctx, d, n) {
		return a, false, nil
	}
	by, err := wb.awaitTurn(ctx, cred)
	if err != nil {
		return a, false, err
	}
	wb.mu.Lock()
	defer wb.mu.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	a, ok = wb.queueLink(d, n, by, op)
	return a, ok, nil
}

// mayQueueClaim reports whether a directory is exclusively leased, and op need not wait as a claim.
func (n *inode) mayQueueClaim(op *cfs.Op) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.State().IsExclusive() && n.state.Lease().Dir && n.mayQueueClaimLocked(op)
}

// queueLink applies op to the directory d and the file n, which are locked.
func (wb *writeBehind) queueLink(d, n *inode, by author, op cfs.Op) (a cfs.Attr, ok bool) {
	s, nameless := wb.sessions.Current(), n.gone
	a = n.overlayLocked()
	leased := n.state.Lease().Session == s.ID && n.rightsLocked().Has(coherence.BufferNames)
	if !leased || !d.mayQueueLocked(s) || !d.mayQueueClaimLocked(&op) || nameless && !n.queued.linkable || a.Nlink >= cfs.MaxLinks || n.hasLossLocked() {
		return a, false
	}
	// Buffered attributes are older than the link, and a first link publishes the data.
	if n.gone = false; nameless || n.dirty.HasAttrs() {
		n.markClosedLocked()
	}
	op.Lease, op.AtNS = true, wb.changeTime(d.overlayLocked().CtimeNS, a.CtimeNS)
	p := newQueuedOp(s, by, op, effect{ino: op.Dir, n: d, isDir: true}, effect{ino: op.Ino, n: n, links: 1})
	if !wb.push(p, func() bool {
		return wb.cache.SwapEntry(op.Dir, op.Name, 0, metacache.Entry{Ino: op.Ino, Mode: cfs.ModeRegular})
	}) {
		n.gone = nameless
		return a, false
	}
	if nameless {
		n.linkedLocked()
	}
	d.entryChangedLocked(0, op.AtNS)
	n.linksChangedLocked(1, op.AtNS)
	n.state.Use(time.Now())
	return n.overlayLocked(), true
}

// linksChangedLocked records a queued change to an inode's link count.
func (n *inode) linksChangedLocked(by int, at int64) {
	n.queued.ops++
	n.queued.links += by
	n.queued.attrs.Add(0, &cfs.Attr{}, 0, at)
}
