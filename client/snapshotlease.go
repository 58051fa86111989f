package client

import (
	"context"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/snapcache"
)

const (
	// renewSnapshotEvery is the interval between checks of a snapshot's lease. Only a lease that has
	// ended costs a query.
	renewSnapshotEvery = 250 * time.Millisecond
	// unleasedSnapshotTime is how long an answer without a lease shows that a snapshot exists.
	unleasedSnapshotTime = time.Second
	// maxSnapshotCacheBytes holds about a million files. A third of the heap's limit may be less.
	maxSnapshotCacheBytes = 384 << 20
)

// SnapshotState says whether the contents of a snapshot may be served from a cache.
type SnapshotState uint8

// The states of a SnapshotLease.
const (
	SnapshotValid   SnapshotState = iota
	SnapshotExpired               // the cluster has not confirmed it in time
	SnapshotRefused               // it has been deleted, or the client has lost access
)

// SnapshotLease covers all inodes of a snapshot with the read lease of one directory in it.
type SnapshotLease struct {
	c        *Client
	root     cfs.Ino
	cache    *snapcache.Cache
	renewing ctxsync.Mutex
	id       uint64 // of the snapshot, or 0 before the first answer; guarded by renewing

	validUntil atomic.Int64  // CLOCK_BOOTTIME
	leaseGen   atomic.Uint64 // under which the root is leased, or 0
	refused    atomic.Bool
}

// LeaseSnapshot makes the client read the snapshot that contains the directory root in bulk,
// without a lease for each inode. It must be called before the client reads from that snapshot.
//
// It returns nil if root is not in a snapshot, the cluster is below cfs.LevelDelegations, or the
// client already has the lease of another directory.
func (c *Client) LeaseSnapshot(root cfs.Ino) *SnapshotLease {
	if !root.IsSnapshot() || root.IsSnapshotsDir() || c.maps.Current().Level < cfs.LevelDelegations {
		return nil
	}
	s := &SnapshotLease{c: c, root: root, renewing: ctxsync.NewMutex()}
	s.cache = snapcache.New(root, min(maxSnapshotCacheBytes, debug.SetMemoryLimit(-1)/3), c.query)
	if c.snapshot.CompareAndSwap(nil, s) {
		c.wg.Go(s.keep)
	} else if s = c.snapshot.Load(); s.root != root {
		return nil
	}
	return s
}

// State returns the state of the lease. An Observer is not notified when that changes.
func (s *SnapshotLease) State() SnapshotState {
	switch {
	case s.refused.Load():
		return SnapshotRefused
	case s.c.leases.Now() >= s.validUntil.Load():
		return SnapshotExpired
	}
	return SnapshotValid
}

// keep renews the lease until the client ends.
func (s *SnapshotLease) keep() {
	tick := time.NewTicker(renewSnapshotEvery)
	defer tick.Stop()
	for {
		if _, err := s.renew(s.c.ctx); err != nil && s.c.ctx.Err() == nil {
			s.c.log.Debug("failed to renew the lease of a snapshot", "err", err)
		}
		select {
		case <-tick.C:
		case <-s.c.ctx.Done():
			return
		}
	}
}

// current returns the grant for answers about the snapshot, if its root is leased.
func (s *SnapshotLease) current() (metacache.Grant, bool) {
	clock := s.c.cache.Clock()
	st := s.c.leases.State()
	if st.LeaseGen != s.leaseGen.Load() || s.c.leases.Now() >= st.ReadUntil {
		return metacache.Grant{}, false
	}
	s.validUntil.Store(st.ReadUntil)
	return metacache.Grant{LeaseGen: st.LeaseGen, Clock: clock}, true
}

// renew is like current, but asks the leader if the root is not leased. The grant may be empty.
func (s *SnapshotLease) renew(ctx context.Context) (metacache.Grant, error) {
	if g, ok := s.current(); ok {
		return g, nil
	}
	if err := s.renewing.Lock(ctx); err != nil {
		return metacache.Grant{}, err
	}
	defer s.renewing.Unlock()
	if g, ok := s.current(); ok {
		return g, nil
	}
	sent := s.c.leases.Now()
	a, g, err := s.c.askWithLeases(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: s.root})
	if err == nil && s.id != 0 && a.Attr.Gen != s.id { // A later snapshot has the same slot.
		err = cfs.E("query", cfs.Stale, nil)
	}
	if k := cfs.KindOf(err); k == cfs.Stale || k == cfs.Access || k == cfs.Denied {
		s.refused.Store(true)
		s.cache.Clear()
	}
	if err != nil {
		return metacache.Grant{}, err
	}
	s.id = a.Attr.Gen
	s.validUntil.Store(sent + int64(unleasedSnapshotTime))
	s.refused.Store(false)
	s.leaseGen.Store(g.LeaseGen)
	return g, nil
}

// recalled ends the lease generation if i is the root, which is recalled when the snapshot is
// deleted. s may be nil.
func (s *SnapshotLease) recalled(i cfs.Ino) {
	if s != nil && i == s.root {
		s.c.leases.Invalidate()
	}
}

// contains reports whether an inode is in the snapshot. s may be nil.
func (s *SnapshotLease) contains(i cfs.Ino) bool { return s != nil && s.cache.Contains(i) }

// ask is Client.askLeased for a query that the cache covers.
func (s *SnapshotLease) ask(ctx context.Context, q *cfs.Query) (*cfs.Answer, metacache.Grant, error) {
	g, err := s.renew(ctx)
	if err != nil {
		return nil, g, err
	}
	a, err := s.cache.Query(ctx, q)
	return a, g, err
}

// lookup is Client.Lookup for a directory in the snapshot.
func (s *SnapshotLease) lookup(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error) {
	a, _, err := s.ask(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name})
	if err != nil {
		return cfs.Attr{}, err
	}
	return a.Attr, nil
}

// forgetExtents drops a file's extents after a failed read, and reports whether it is in the
// snapshot. No recall announces that its stripes have been relocated. s may be nil.
func (s *SnapshotLease) forgetExtents(i cfs.Ino) bool {
	if !s.contains(i) {
		return false
	}
	s.cache.ForgetExtents(i)
	s.c.cache.RecallAttr(i) // It may have been prefetched.
	return true
}
