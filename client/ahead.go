package client

import (
	"math"

	"github.com/claudefs/claudefs/client/internal/metacache"
)

// maxFetchedAhead bounds the data that is fetched for the files that one query opens ahead.
const maxFetchedAhead = 1 << 20

// reopen opens an inode without asking: this session owns it, or it is opened for reading and the leader believes it to be open. The caller
// has a reference: who wants to know from now on is told that the inode is open.
func (n *inode) reopen() bool {
	c := n.c
	a, leaseGen, until := c.local.attrUntil(n.ino)
	n.mu.Lock()
	owned, gone, writers := n.state.State().IsExclusive(), n.gone, n.writers
	n.mu.Unlock()
	if c.leases.Now() >= until || gone || a.Nlink == 0 {
		return false
	}
	if owned {
		return true
	}
	o, ok := c.cache.Open(n.ino, leaseGen)
	if !ok || o.Gen != a.Gen || writers > 0 {
		return false
	}
	n.registered.Store(true)
	return true
}

// broughtExtents returns all extents of an inode, if they were prefetched and are still leased.
func (n *inode) broughtExtents(leaseGen uint64) (x extentCache, ok bool) {
	n.mu.Lock()
	version := n.extents.version
	n.mu.Unlock()
	o, ok := n.c.cache.Open(n.ino, leaseGen)
	if !ok || o.Extents == nil {
		return x, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.extents.version != version || n.attr.Gen != o.Gen { // there is news of it
		return x, false
	}
	n.c.cache.PutOpen(n.ino, metacache.Open{Gen: o.Gen, Grant: o.Grant})
	n.extents = extentCache{version: version, valid: true, leaseGen: leaseGen, hi: math.MaxUint64, rows: o.Extents}
	return n.extents, true
}
