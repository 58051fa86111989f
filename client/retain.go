package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// CachedContent says that an observer has no bytes of a file from before a version.
type CachedContent struct {
	Ino     cfs.Ino
	Version uint64 // see cfs.Attr.ContentVersion
	Size    uint64 `json:",omitzero"`
}

// Retained is the current version of a file whose content is leased again.
type Retained struct {
	CachedContent
	Unchanged bool // the observer has this version
}

// RetainFunc leases the content of open files again. The observer must drop those that it does not
// return as unchanged. It returns within a short time, even without an answer.
type RetainFunc func([]CachedContent) map[cfs.Ino]Retained

// RetainingObserver is an Observer that keeps unchanged content across lease epochs and
// takeovers. Versions are compared only within one session. A restore of the cluster could repeat
// them, but it also ends every session.
type RetainingObserver interface {
	Observer
	// EndEpoch is called instead of ForgetAll if the leases end and the session goes on.
	EndEpoch(retain RetainFunc)
	// CachedContent is called by Suspend. The resumed client returns the list from InheritedContent.
	CachedContent() []CachedContent
}

// retaining returns the observer if it is a RetainingObserver, or nil.
func (f *frontEnd) retaining() RetainingObserver {
	if o := f.observer.Load(); o != nil {
		ro, _ := (*o).(RetainingObserver)
		return ro
	}
	return nil
}

// endEpoch invalidates the observer before the session uses the next epoch. left is the time for
// which the old leases would still have been valid.
//
// A new leader lets no writer proceed until the session has sent a heartbeat of the next epoch, or
// that time is over. So comparing versions now leaves no gap in which a mapping could miss a write.
func (c *Client) endEpoch(next uint64, left time.Duration) {
	o := c.frontEnd.retaining()
	if o == nil {
		c.frontEnd.invalidate(Observer.ForgetAll)
		return
	}
	timeout := max(left, ForgetTimeout)
	deadline := time.Now().Add(timeout - keepMargin) // The observer needs the rest to drop pages.
	retain := func(files []CachedContent) map[cfs.Ino]Retained { return c.retainContent(files, next, deadline) }
	if done := c.frontEnd.start(func(Observer) { o.EndEpoch(retain) }); done != nil {
		c.frontEnd.await(done, timeout)
	}
}

// InheritedContent returns what the observer of the suspended client had cached, and the function
// with which its successor checks the open files. It must be called before FinishResume.
func (c *Client) InheritedContent() ([]CachedContent, RetainFunc) {
	h := &c.inherited
	h.mu.Lock()
	defer h.mu.Unlock()
	retain := func(files []CachedContent) map[cfs.Ino]Retained {
		return c.retainContent(files, c.leases.State().Epoch, time.Now().Add(ForgetTimeout))
	}
	if c.Session() != h.session {
		return nil, retain
	}
	return h.content, retain
}

// retainContent implements RetainFunc for an epoch.
func (c *Client) retainContent(files []CachedContent, epoch uint64, deadline time.Time) map[cfs.Ino]Retained {
	ctx, cancel := context.WithDeadline(c.ctx, deadline)
	defer cancel()
	// If the time runs out, the small files are the cheapest to fetch again.
	slices.SortFunc(files, func(a, b CachedContent) int { return cmp.Or(cmp.Compare(b.Size, a.Size), cmp.Compare(a.Ino, b.Ino)) })
	kept := map[cfs.Ino]Retained{}
	for batch := range slices.Chunk(files, cfs.MaxQueryInodes) {
		q, versions := &cfs.Query{Kind: cfs.QueryRetain, Session: c.Session(), Epoch: epoch}, map[cfs.Ino]uint64{}
		for _, f := range batch {
			q.Inos, versions[f.Ino] = append(q.Inos, f.Ino), f.Version
		}
		asked := metacache.Grant{Clock: c.cache.Clock()}
		// This bypasses the commit queue, whose commands wait for the next epoch, and the rate limit.
		a, err := c.conn.Query(ctx, q)
		if err != nil { // An older leader does not know the query.
			c.log.Info("cannot compare cached files with the cluster; they will be fetched again", "err", err)
			break
		}
		for i := range a.Ahead {
			now := &a.Ahead[i].Attr
			if n := c.inodes.find(now.Ino); n != nil && n.retainContent(epoch, asked) {
				kept[now.Ino] = Retained{CachedContent{now.Ino, now.ContentVersion(), now.Size}, n.unchangedSince(versions[now.Ino], now)}
			}
		}
	}
	return kept
}

// retainContent records a new lease on the content, and reports whether its version can be relied
// on. A version says nothing about writes that have been lost, or may still be.
func (n *inode) retainContent(epoch uint64, asked metacache.Grant) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	mayWriteInAbsence := n.writers > 0 && n.c.leases.MayBeAbsent()
	if n.errs.count > 0 || !n.dirty.IsEmpty() || mayWriteInAbsence || n.c.cache.RecalledSince(n.ino, asked) {
		return false
	}
	n.state.KeepContent(epoch)
	return true
}

// unchangedSince reports whether a file has had no change since a version, other than this
// client's writes, which have passed through the observer.
func (n *inode) unchangedSince(version uint64, now *cfs.Attr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lease := n.state.Lease()
	exclusive := n.rightsLocked().Has(coherence.OwnContent) && now.Owner == lease.Session && version >= lease.Content
	return version == now.ContentVersion() || exclusive
}
