package client

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// extentCache is a run of an inode's extents: all that meet [lo, hi).
type extentCache struct {
	version  uint64 // rises when the rows may have changed
	valid    bool
	leaseGen uint64 // under whose leases they are what the cluster has; 0: none
	lo, hi   uint64
	rows     []cfs.Extent // never changed in place
}

func (n *inode) dropExtents() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dropExtentsLocked()
}

func (n *inode) dropExtentsLocked() {
	n.extents = extentCache{version: n.extents.version + 1}
}

// covers reports that x says what is at off.
func (x *extentCache) covers(off uint64) bool { return x.valid && x.lo <= off && off < x.hi }

// extentsAt is a run of extents that covers off. With it the inode's size is as new.
func (n *inode) extentsAt(ctx context.Context, off uint64) (extentCache, error) {
	x, ok := n.knownExtents(off)
	if !ok {
		// Of an inode that is known to be open the leader need not be told again, which would wait for a command that takes
		// its name. That may wait for pages of the kernel, and those for this.
		return n.loadExtents(ctx, off, !n.registered.Load(), n.c.local.uncached(n.c.prefetcher.Following(n.ino), true)...)
	}
	return x, nil
}

// knownExtents is extentsAt where that asks nobody.
func (n *inode) knownExtents(off uint64) (x extentCache, ok bool) {
	st := n.c.leases.State()
	doubtful := n.c.cache.OutcomeUnknown(n.ino)
	n.mu.Lock()
	x = n.extents
	owned := n.rightsLocked().Has(coherence.OwnContent)
	n.mu.Unlock()
	x.valid = x.valid && !doubtful && (owned || x.leaseGen == st.LeaseGen && x.leaseGen != 0)
	current := owned || n.c.leases.Now() < st.ReadUntil
	if current && !x.covers(off) && !doubtful {
		if earlier, ok := n.c.extentRuns.find(n, &x, off); ok {
			x = earlier
		} else if brought, ok := n.broughtExtents(st.LeaseGen); ok {
			x = brought
		}
	}
	return x, x.covers(off) && current
}

// AtHand reports that a file of 1 to size bytes, which is open here once, can be read whole without asking anybody.
func (c *Client) AtHand(i cfs.Ino, size uint64) bool {
	n := c.inodes.find(i)
	if n == nil || n.refs.Load() != 1 {
		return false
	}
	x, ok := n.knownExtents(0)
	end := n.size()
	if !ok || end == 0 || end > size || end > x.hi {
		return false
	}
	for k := range x.rows {
		if row := &x.rows[k]; row.Kind == cfs.ExtentStripe && !c.stripes.Cached(row) {
			return false
		}
	}
	return true
}

// loadExtents asks the leader for the extents from off on, and with open tells it that the inode is open, and that others will be next.
func (n *inode) loadExtents(ctx context.Context, off uint64, open bool, next ...cfs.Ino) (extentCache, error) {
	n.mu.Lock()
	version := n.extents.version
	n.mu.Unlock()
	asked, write := n.c.local.grant(n.c.sessions.Current()), open && n.c.opensAsWriter(n.ino)
	volumes := n.c.maps.Current().Volumes.Version
	a, g, err := n.c.askExtents(ctx, n.ino, off, open, write, next...)
	if err != nil {
		return extentCache{}, err
	}
	n.noteVolume(volumeSeen{a.Attr.Volume, volumes})
	if open {
		n.registered.Store(true)
		n.mu.Lock()
		n.state.Opened(a.Shared, a.Quiet, asked.If(write), time.Now())
		n.mu.Unlock()
		if off == 0 && !a.More && !a.Shared {
			n.c.cache.PutOpen(n.ino, metacache.Open{Gen: a.Attr.Gen, Grant: g})
		}
	}
	return n.install(a, g, off, version), nil
}

// askExtents asks the leader for the attributes of an inode and its extents from off on; open says that it is open here, and write
// that it may be written to. What it tells of those that will be next is kept.
func (c *Client) askExtents(ctx context.Context, i cfs.Ino, off uint64, open, write bool, next ...cfs.Ino) (*cfs.Answer, metacache.Grant, error) {
	a, g, err := c.askLeased(ctx, &cfs.Query{
		Kind: cfs.QueryExtents, Ino: i, Off: off, End: math.MaxUint64, Open: open, Write: write, Passive: write && c.inodes.isPassive(i), Ahead: next,
	})
	if errors.Is(err, cfs.Stale) {
		c.cache.EvictAttr(i)
	}
	if err != nil {
		return nil, g, err
	}
	if a.More && (len(a.Extents) == 0 || a.Extents[len(a.Extents)-1].End() <= off) {
		return nil, g, cfs.Errorf("extents", cfs.BadRequest, "the extent listing makes no progress at offset %d", off)
	}
	c.stats.inlineBytesFetched.Add(inlineOf(a.Extents))
	c.keepAhead(a, g, maxFetchedAhead)
	return a, g, nil
}

// keepAhead caches the files that were opened ahead, and prefetches up to left bytes of their
// stripes, except for files with a local copy.
func (c *Client) keepAhead(a *cfs.Answer, g metacache.Grant, left uint64) {
	var wanted []cfs.Extent
	for k := range a.Ahead {
		o := &a.Ahead[k]
		c.stats.inlineBytesFetched.Add(inlineOf(o.Extents))
		c.cache.PutAttr(&o.Attr, g)
		if o.Extents == nil {
			o.Extents = []cfs.Extent{} // there are none, and that is known
		}
		c.cache.PutOpen(o.Attr.Ino, metacache.Open{Gen: o.Attr.Gen, Extents: o.Extents, Grant: g})
		if o.Kept {
			c.cache.PutKept(o.Attr.Ino, g)
		}
		if o.Attr.Size <= left && !c.frontEnd.hasCopy(&o.Attr) {
			wanted = append(wanted, o.Extents...)
			left = left - o.Attr.Size + inlineOf(o.Extents)
		}
	}
	c.stripes.Prefetch(wanted)
}

// install makes an answer's extents the cached ones, if nothing has voided them
// since version.
func (n *inode) install(a *cfs.Answer, g metacache.Grant, off, version uint64) extentCache {
	x := extentCache{valid: true, leaseGen: g.LeaseGen, lo: off, hi: math.MaxUint64, rows: a.Extents}
	if a.More {
		x.hi = a.Extents[len(a.Extents)-1].End()
	}
	n.c.cache.PutAttr(&a.Attr, g)
	n.mu.Lock()
	defer n.mu.Unlock()
	current := n.extents.version == version
	n.observeLocked(a.Attr)
	if current {
		x.version = n.extents.version
		if old := n.extents; old.sameState(&x) && (old.lo < x.lo || old.hi > x.hi) {
			n.c.extentRuns.add(n, old)
		}
		n.extents = x
		if n.writers > 0 && !n.dirty.HasData() {
			n.resetAllocationLocked() // any later change of attributes drops the extents
		}
	}
	return x
}

// inlineOf returns the size of the inline data in rows.
func inlineOf(rows []cfs.Extent) (n uint64) {
	for i := range rows {
		n += uint64(len(rows[i].Inline))
	}
	return n
}
