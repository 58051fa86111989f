package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/locks"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/prefetch"
	"github.com/claudefs/claudefs/client/internal/restripe"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire"
)

// This file has every use of internals by the tests in package client_test.

// Limits and intervals.
const (
	CommitAfter    = coherence.MaxDirtyAge
	QueueDelay     = queueDelay
	DirPage        = dirPage
	FloorAfter     = session.FloorAfter
	HeartbeatEvery = session.HeartbeatEvery
	IdleLeaseTime  = coherence.IdleFile
	MaxFrontEndTTL = keepMost
	MaxLockWaits   = locks.MaxWaits
	MaxOutstanding = session.MaxOutstanding
	MaxStride      = prefetch.WalkStride
	MaxWindowRows  = restripe.MaxWindowRows
	MinStatWindow  = prefetch.MinAttrWindow
	OvertakeAfter  = commitqueue.OvertakeAfter
	RestripePage   = restripe.PageWindows
)

// The session.

func IsClosed(c *Client) bool { return c.ctx.Err() != nil }
func LeaseLeft(c *Client) time.Duration {
	return time.Duration(max(0, c.leases.State().ReadUntil-c.leases.Now()))
}
func LeaseEpoch(c *Client) uint64                     { return c.leases.State().Epoch }
func RefreshMap(ctx context.Context, c *Client) error { return c.maps.Refresh(ctx) }
func MetadataPool(c *Client) *wire.Pool               { return c.conn.Meta }

func NextStripeCounter(c *Client) uint64 { return c.sessions.Current().Save().NextStripe }

func PooledBytes(c *Client) int { return c.memory.buffers.InUse() }

// The metadata cache.

func HasLockOwners(c *Client) bool { return c.locks.InUse() || len(c.locks.Save()) > 0 }

func EvictAll(c *Client)                            { c.leases.Invalidate() }
func EvictAttr(c *Client, i cfs.Ino)                { c.cache.EvictAttr(i) }
func EvictName(c *Client, dir cfs.Ino, name string) { c.cache.EvictName(dir, name) }
func EvictListing(c *Client, dir cfs.Ino)           { c.cache.EvictListing(dir) }

// ProbeKept serves the leader's question whether a file is still kept.
func ProbeKept(c *Client, i cfs.Ino) { c.probeKept(i) }

func OutcomeUnknown(f *File) bool { return f.c.cache.OutcomeUnknown(f.n.ino) }

func CachedName(c *Client, dir cfs.Ino, name string) (cfs.Ino, bool) { return c.local.name(dir, name) }

func IsAttrCached(c *Client, i cfs.Ino) bool {
	_, ok := c.local.attr(i)
	return ok
}

// QueryXattr is like GetXattr, but does not use the knowledge that a new file has no xattrs.
func QueryXattr(ctx context.Context, c *Client, i cfs.Ino, name string) error {
	_, err := c.cachedValue(ctx, metacache.ValueKey{Ino: i, Kind: cfs.QueryGetXattr, Name: name})
	return err
}

func MaximizeOpenAhead(c *Client) {
	page := &metacache.Page{More: true}
	for i := range cfs.Ino(8) {
		page.Entries = append(page.Entries, cfs.Dirent{Ino: nobody - i, Mode: cfs.ModeRegular})
	}
	c.prefetcher.Read(nobody, page)
	for _, e := range page.Entries {
		c.prefetcher.Opening(e.Ino)
	}
}

func OpensPerListing(c *Client) int { return c.prefetcher.OpensPerListing() }

// The inode table.

func TrackedInodes(c *Client) int                  { return len(c.inodes.all()) }
func OpenInodes(c *Client) int                     { return int(c.openCount()) }
func InodesWithErrors(c *Client) int               { return int(c.inodes.retained.Load()) }
func PendingRemovals(c *Client) int                { return len(c.removals.set) }
func AwaitReleases(ctx context.Context, c *Client) { c.holds.wait(ctx) }
func EvictExtents(f *File)                         { f.n.dropExtents() }

// ChargeQuota requests room for one byte of an inode that the leader does not know to be open.
func ChargeQuota(ctx context.Context, c *Client, i cfs.Ino) error {
	n := c.open(i)
	defer c.release(n)
	return n.admit(ctx, owners{}, cfs.Room{Bytes: 1}, nil)
}

// Write-back.

func Stripeio(c *Client) *stripeio.Client      { return c.stripes }
func SetQueueDelay(c *Client, d time.Duration) { c.queueDelay.Store(int64(d)) }
func StartWriteBack(c *Client, i cfs.Ino)      { c.sealTogether([]*inode{c.inodes.find(i)}) }

func WriteBackErrors(f *File) int {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	return int(f.n.errs.count)
}

// WriteBack commits a file, and leaves a write-back error unreported.
func WriteBack(ctx context.Context, f *File) error { return f.n.flush(ctx) }

// WriteBackFirstChunk commits only the oldest open chunk.
func WriteBackFirstChunk(ctx context.Context, f *File) error {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	first := f.n.dirty.Open()[0].Mark()
	f.n.writeBackLocked(first, false)
	return f.n.waitLocked(ctx, func() bool { return f.n.dirty.IsDone(first) })
}

// RunTimers does the periodic write-back and return of idle leases as if the time were now.
func RunTimers(c *Client, now time.Time) {
	for _, n := range c.inodes.all() {
		c.exclusive.age(n, now)
	}
}

func IsDirty(f *File) bool {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	return f.n.isDirtyLocked()
}

// AwaitBuffering waits until writes to f may stay in memory. A new session has no leases at first.
func AwaitBuffering(ctx context.Context, f *File) {
	for f.n.register(ctx); !f.n.has(coherence.BufferWrites); {
		f.n.register(ctx)
	}
}

// BlockWrites takes the lock that orders the writes of a file.
func BlockWrites(ctx context.Context, f *File) (unblock func(), err error) {
	return func() { f.n.order.Release(orderAlone) }, f.n.order.take(ctx, orderAlone)
}

func BufferedBytes(c *Client) int64 {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	return c.memory.used
}

// AddBufferedBytes occupies write buffer memory, or frees it if n is negative.
func AddBufferedBytes(c *Client, n int64) {
	m := c.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used += n
	close(m.freed)
	m.freed = make(chan struct{})
}

// Exclusive leases.

func HoldsExclusive(c *Client, i cfs.Ino) bool { return c.inodes.holdsLease(i) }
func ExclusiveLeases(c *Client) int            { return int(c.exclusive.held.Load()) }
func StartLeaseReturn(c *Client, i cfs.Ino)    { c.inodes.find(i).startReturn() }

func ReturnLease(ctx context.Context, c *Client, i cfs.Ino) error { return c.returnLease(ctx, i) }

// LateCreateReply returns a function that delivers the reply to a create that was sent now.
func LateCreateReply(c *Client) func(a *cfs.Attr, isNew bool) {
	s := c.sessions.Current()
	g := c.local.grant(s)
	return func(a *cfs.Attr, isNew bool) { c.exclusive.adopt(s, &cfs.Result{Attr: *a}, cfs.RootIno, g, isNew) }
}

// The write-behind queue.

func HasInodeNumbers(c *Client) bool { return c.writeBehind.inos.peek(c.sessions.Current()) != 0 }

// OverflowLostNames fills the record of directories whose queued changes were lost.
func OverflowLostNames(c *Client) {
	for i := range cfs.Ino(loss.MaxEntries / 2) {
		c.ledger.Record(loss.Incident{Inodes: []cfs.Ino{1<<40 + i}, Cause: cfs.NoSession})
	}
}

// Restriping.

func IsRestripeConflict(err error) bool { return restripe.IsConflict(err) }

func RestripeWindow(ctx context.Context, c *Client, w cfs.Window) (bytes uint64, err error) {
	return c.newRestriper(RestripeConfig{}).Window(ctx, w)
}

// RelocateExcept is like Relocate, but misses a file, as if that had been cloned during the pass.
func RelocateExcept(ctx context.Context, c *Client, missed cfs.Ino) error {
	submit := c.mover.Submit
	defer func() { c.mover.Submit = submit }()
	c.mover.Submit = func(ctx context.Context, s *session.Session, ops ...cfs.Op) error {
		return submit(ctx, s, slices.DeleteFunc(ops, func(op cfs.Op) bool { return op.Ino == missed })...)
	}
	return Relocate(ctx, c)
}

func Relocate(ctx context.Context, c *Client) error {
	_, _, err := c.newRestriper(RestripeConfig{}).Relocate(ctx)
	return err
}

func ReturnLockLeases(ctx context.Context, c *Client) error { return c.locks.ReturnAll(ctx) }
