package client

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
)

const (
	// keepMost bounds how long an observer may keep an answer, however long the lease lasts: what this client gives
	// up of itself it gives up that long after it has last been leased above.
	keepMost = 900 * time.Millisecond
	// keepMargin is what an answer may need to get to an observer that counts from then on.
	keepMargin = 100 * time.Millisecond
)

// MaxObserverTTL caps the time for which an Observer, such as the kernel, may cache a result. A
// larger Config.CacheTTL has no further effect.
const MaxObserverTTL = keepMost

// ForgetTimeout bounds how long the acknowledgement of a recall waits for an [Observer]. An observer
// that cannot always invalidate an answer within this time must keep it for less.
//
// It must stay below the time after which the leader revokes all leases of a session that has not
// answered, which is a quarter of the lease time.
const ForgetTimeout = 300 * time.Millisecond

// Observer keeps answers above the client, as a kernel does. It is told what it may not answer any more
// before the cluster is told that this client has given it up. No lock is held meanwhile; a call returns when
// it is done, and several may be on their way at once.
type Observer interface {
	// ForgetInode is told of an inode that others change: its attributes and ACLs, and its bytes or names.
	ForgetInode(i cfs.Ino)
	// ForgetNames is told of a directory in which others change names; absent ones too.
	ForgetNames(dir cfs.Ino)
	// ForgetAll is told when all leases are void at once.
	ForgetAll()
}

// EntryObserver is an Observer that can invalidate a single directory entry.
type EntryObserver interface {
	Observer
	// ForgetEntry is called instead of ForgetNames if only one name, present or absent, is recalled.
	ForgetEntry(dir cfs.Ino, name string)
}

func forgetEntry(o Observer, dir cfs.Ino, name string) {
	if e, ok := o.(EntryObserver); ok {
		e.ForgetEntry(dir, name)
	} else {
		o.ForgetNames(dir)
	}
}

// Lease is for how long an observer may keep an answer. Mark is the same for as long as the leases of an inode
// have gone on and nobody else has changed it; 0 where there is no lease.
type Lease struct {
	TTL  time.Duration
	Mark uint64
}

// Observe names the observer, before it is given anything to keep.
func (c *Client) Observe(o Observer) { c.frontEnd.observer.Store(&o) }

// MayCache reports whether Config.CacheTTL lets an Observer keep any answer.
func (c *Client) MayCache() bool { return c.cfg.CacheTTL > 0 }

// frontEnd invalidates the Observer's cache, with a timeout.
type frontEnd struct {
	*core
	observer atomic.Pointer[Observer] // nil if there is none
	// localCopies is the argument of SetLocalCopies, or nil.
	localCopies atomic.Pointer[func(*cfs.Attr) bool]
}

// invalidate calls forget, and waits at most ForgetTimeout, because the observer may be waiting for
// this client. The caller holds no lock.
func (f *frontEnd) invalidate(forget func(Observer)) {
	if done := f.start(forget); done != nil {
		f.await(done, ForgetTimeout)
	}
}

// invalidateFor takes the steps of an action that invalidate an inode.
func (f *frontEnd) invalidateFor(i cfs.Ino, a coherence.Action) {
	if a.Has(coherence.InvalidateInode) {
		f.invalidate(func(o Observer) {
			if a.Has(coherence.InvalidateNames) {
				o.ForgetNames(i)
			}
			forgetFile(o, i, a)
		})
	}
}

// start calls forget in the background, and returns a channel that is closed when it has
// returned. It returns nil if there is no observer.
func (f *frontEnd) start(forget func(Observer)) chan struct{} {
	o := f.observer.Load()
	if o == nil || f.ctx.Err() != nil {
		return nil
	}
	done := make(chan struct{})
	f.wg.Go(func() {
		defer close(done)
		forget(*o)
	})
	return done
}

// await waits for done, but no longer than limit.
func (f *frontEnd) await(done <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		f.stats.forgetsLate.Add(1)
	case <-f.ctx.Done():
	}
}

// keeping is how long an observer may keep what is leased until a time.
func (c *Client) keeping(until int64) time.Duration {
	left := time.Duration(until-c.leases.Now()) - keepMargin
	return max(0, min(left, keepMost, c.cfg.CacheTTL))
}

// LeasedAttr is an inode's attributes if this client can answer them from memory, and the lease of them.
func (c *Client) LeasedAttr(i cfs.Ino) (cfs.Attr, Lease) {
	mark := c.cache.LeaseVersion(i) // before what it is of
	a, leaseGen, until := c.local.attrUntil(i)
	if c.leases.Now() >= until {
		return cfs.Attr{}, Lease{}
	}
	l := Lease{TTL: c.keeping(until), Mark: mark ^ leaseGen<<40}
	if !c.inodes.has(i, coherence.GrantTTL) {
		l.TTL = 0
	}
	return a, l
}

// LeasedName is the inode behind a name, 0 for none, and for how long an observer may keep that.
func (c *Client) LeasedName(dir cfs.Ino, name string) (cfs.Ino, time.Duration) {
	i, until := c.local.nameUntil(dir, name)
	// The kernel cannot invalidate entries while one of its changes waits for another client's.
	if !c.inodes.has(dir, coherence.GrantTTL) || c.writeBehind.policy.isShared(dir, c.leases.Now()) {
		return i, 0
	}
	return i, c.keeping(until)
}

// maxTTL returns how long the front end may keep an answer that it already has.
func (f *frontEnd) maxTTL() time.Duration {
	if f.observer.Load() == nil {
		return 0
	}
	return keepMost
}
