package client

import (
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/wire"
)

// ContentObserver is an Observer that keeps the content of a file until that changes.
type ContentObserver interface {
	Observer
	// ForgetAttrs is called instead of ForgetInode for an open file whose content stays.
	ForgetAttrs(i cfs.Ino)
	// WriteBack is called instead of ForgetInode if another client opens a file that has not been
	// written here. It passes on the stores to mappings.
	WriteBack(i cfs.Ino)
	// Advance is called if a file's cfs.Attr.ContentVersion has changed only through this client's
	// writes, which are all committed. Locks are held, and it must not block.
	Advance(i cfs.Ino, from, to uint64)
}

// content returns the observer if it is a ContentObserver, or nil.
func (f *frontEnd) content() ContentObserver {
	if o := f.observer.Load(); o != nil {
		co, _ := (*o).(ContentObserver)
		return co
	}
	return nil
}

// forgetFile invalidates an inode, or only writes it back if the action allows that.
func forgetFile(o Observer, i cfs.Ino, a coherence.Action) {
	if co, ok := o.(ContentObserver); ok && a.Has(coherence.KeepCache) {
		co.WriteBack(i)
	} else {
		o.ForgetInode(i)
	}
}

// CachesPages reports whether a new handle of a file should use the front end's page cache. That
// holds for a file that is Shared too, as long as no client shows that it means to write.
func (c *Client) CachesPages(i cfs.Ino) bool { return c.inodes.has(i, coherence.CachePages) }

// LeasedPages reports whether a change of a file's content will be recalled, although its
// attributes may not be leased.
func (c *Client) LeasedPages(i cfs.Ino) bool { return c.inodes.has(i, coherence.LeasedPages) }

// opensPassively reports whether programs often use these flags of a writable handle only to read.
func opensPassively(flags int) bool {
	return flags&(unix.O_ACCMODE|unix.O_CREAT|unix.O_TRUNC|unix.O_APPEND) == unix.O_RDWR
}

func (n *inode) isActiveLocked() bool { return n.active || n.dirty.HasData() }

// isPassive returns cfs.Query.Passive.
func (t *inodeTable) isPassive(i cfs.Ino) bool {
	n := t.find(i)
	if n == nil {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.isActiveLocked()
}

// recallRead ends the read lease of an inode in the table. If the content stays, an open file keeps
// the lease on that, and recallRead returns true. cached is true if the attributes were leased.
func (n *inode) recallRead(epoch uint64, contentStays, cached bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	// A recall of the content may have ended the lease while this one was in flight.
	held := cached || n.extents.valid && n.extents.leaseGen == n.c.leases.State().LeaseGen || n.rightsLocked().Has(coherence.LeasedPages)
	n.dropExtentsLocked()
	// The pages stay even if the lease is no longer known here. If the leader has it, the answer
	// keeps it. If not, the recall that ended it has dropped them.
	keeps := contentStays && n.isOpen() && n.c.frontEnd.content() != nil
	switch {
	case keeps && held:
		n.state.KeepContent(epoch)
	case contentStays:
		n.state.KeepContent(0)
	default:
		n.state.RecallContent()
	}
	return keeps
}

// probe answers whether a file is open. The leader forgets a closed one, so its next open must ask.
func (c *Client) probe(epoch uint64, i cfs.Ino) wire.AckKind {
	_, cached := c.cache.Attr(i, c.leases.State().LeaseGen)
	c.cache.RecallAttr(i)
	n := c.inodes.find(i)
	if n == nil {
		return wire.AckClosed
	}
	open := n.isOpen() || n.hasSharedDirtyData()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !open {
		n.state.KeepContent(0)
		return wire.AckClosed
	}
	if cached {
		n.state.KeepContent(epoch)
	}
	return wire.AckOpen
}

// advanceContentLocked tells the observer what its pages hold when an exclusive lease has been
// returned. During an absence, other clients may have ignored the lease.
func (n *inode) advanceContentLocked() {
	o, l := n.c.frontEnd.content(), n.state.Lease()
	if o != nil && n.attr.IsRegular() && n.errs.count == 0 && n.dirty.IsEmpty() && !n.c.leases.MayBeAbsent() {
		o.Advance(n.ino, l.Content, n.attr.ContentVersion())
	}
}
