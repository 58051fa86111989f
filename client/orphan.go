package client

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// closed handles the last close. The caller holds the table's lock.
func (n *inode) closed() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state.Use(time.Now()); n.gone {
		n.discardLocked()
	} else if n.returning.atLastClose {
		n.returning.atLastClose = false
		n.c.wg.Go(func() { n.c.returnContested([]*inode{n}) })
	}
	n.pruneUsersLocked()
}

func (n *inode) isGone() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.gone
}

// isNameless reports whether the inode has no committed name.
func (n *inode) isNameless() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.attr.Nlink == 0 && !n.queued.neverCreated
}

// checkDeleted finds out whether a lease was lost because its inode was deleted, which loses no
// data. The reply to the removal may arrive after that to the commit.
func (n *inode) checkDeleted(ctx context.Context) {
	if n.c.confined() && (n.c.maps.Refresh(ctx) != nil || n.grantRefuses()) {
		return
	}
	if _, err := n.c.query(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: n.ino}); errors.Is(err, cfs.Stale) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.gone = true
	}
}

// unlinked records that this client has removed the last name. If held is set, the inode is an
// orphan.
func (n *inode) unlinked(held bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unlinkedLocked(held)
}

func (n *inode) unlinkedLocked(held bool) {
	if n.gone = true; !n.queued.storeFirst {
		n.releaseClosesLocked(nil)
	}
	if held {
		n.orphan.Store(true)
		return
	}
	n.discardLocked()
}

// linked records that an orphan has been given a name.
func (n *inode) linked() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.linkedLocked()
}

func (n *inode) linkedLocked() {
	n.gone, n.errs.muted, n.queued.linkable = false, false, false
	n.orphan.Store(false)
}

// discard drops the dirty data of an unlinked inode. For any other it reports whether there is
// some.
func (n *inode) discard() (dirty bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.gone {
		return n.isDirtyLocked()
	}
	n.discardLocked()
	return false
}

func (n *inode) discardLocked() {
	if n.queued.storeFirst {
		return
	}
	n.errs.muted = true
	n.releaseLeaseLocked(n.state.Lease().Session) // The lease ends with the inode.
	n.dirty.Drop(n.env(), nil)
	n.movedLocked()
}

// stopStoringLocked ends queuedState.storeFirst.
func (n *inode) stopStoringLocked() {
	if n.queued.storeFirst {
		n.queued.storeFirst = false
		n.unlinkedLocked(n.isOpen() && n.orphan.Load())
	}
}
