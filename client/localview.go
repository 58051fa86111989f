package client

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
)

// localView answers from memory. It combines the cache with this client's uncommitted changes, and
// checks that the leases have not expired.
type localView struct {
	*core
	accesses accesses
}

// name returns the inode that a name resolves to, or 0 if it is known to be absent.
func (v *localView) name(dir cfs.Ino, name string) (cfs.Ino, bool) {
	i, until := v.nameUntil(dir, name)
	return i, v.leases.Now() < until
}

// nameUntil is like name, but returns when the lease expires, or 0 for a miss.
func (v *localView) nameUntil(dir cfs.Ino, name string) (i cfs.Ino, until int64) {
	st := v.leases.State()
	exclusive := v.inodes.holdsLease(dir)
	if !exclusive && v.queue.Affects(dir) {
		return 0, 0 // the lease is being returned; a query waits for the queue
	}
	if i, ok, changing := v.cache.Name(dir, name, st.LeaseGen); ok && !exclusive {
		return i, st.ReadUntil
	} else if changing && !exclusive {
		return 0, 0
	}
	i, ok := v.cache.Listed(dir, name, st.LeaseGen, exclusive)
	switch {
	case i == 0 && name == cfs.SnapshotsDirName: // It may exist without being listed.
		return 0, 0
	case ok && exclusive && v.inodes.holdsLease(dir):
		return i, st.ExclusiveUntil
	case !ok || exclusive:
		return i, 0
	}
	return i, st.ReadUntil
}

// attr returns an inode's attributes, including uncommitted changes.
func (v *localView) attr(i cfs.Ino) (cfs.Attr, bool) {
	a, _, until := v.attrUntil(i)
	if v.leases.Now() >= until {
		return cfs.Attr{}, false
	}
	return a, true
}

// attrUntil is like attr, but returns the lease's generation and expiry, or 0 for a miss.
func (v *localView) attrUntil(i cfs.Ino) (a cfs.Attr, leaseGen uint64, until int64) {
	st := v.leases.State()
	n := v.inodes.find(i)
	if n != nil {
		if a, ok := n.exclusiveAttr(); ok {
			return v.accesses.over(a), st.LeaseGen, st.ExclusiveUntil
		}
	}
	a, ok := v.cache.Attr(i, st.LeaseGen)
	if !ok || v.queue.Affects(i) {
		return cfs.Attr{}, 0, 0
	}
	if n != nil {
		if n.overtaken(a.Gen) {
			return cfs.Attr{}, 0, 0
		}
		a = n.overlay(a)
	}
	return v.accesses.over(a), st.LeaseGen, st.ReadUntil
}

// hasListing reports whether a directory's complete listing is under a read lease.
func (v *localView) hasListing(dir cfs.Ino) bool {
	_, known := v.cache.Listed(dir, "", v.leases.State().LeaseGen, false)
	return known
}

// page returns the entire directory if the cache has it, and it has at most limit entries.
func (v *localView) page(dir cfs.Ino, order metacache.Order, limit int) (*metacache.Page, bool) {
	st := v.leases.State()
	exclusive := v.inodes.holdsLease(dir)
	p, sorted := v.cache.Entries(dir, st.LeaseGen, exclusive, limit)
	until := st.ReadUntil
	if exclusive {
		until = st.ExclusiveUntil
	}
	if p == nil || v.leases.Now() >= until || exclusive && !v.inodes.holdsLease(dir) {
		return nil, false
	}
	if p.After.Order = order; order != metacache.ByCookie || !sorted {
		metacache.SortEntries(p.Entries, order)
	}
	if order == metacache.ByCookie {
		v.cache.RememberOrder(dir, p.Entries)
	}
	return p, true
}

// listedAttr returns the attributes of an entry of p if the entry and its attributes are still
// leased.
func (v *localView) listedAttr(dir cfs.Ino, p *metacache.Page, e *cfs.Dirent) *cfs.Attr {
	if !v.cache.ListingUnchanged(dir, p.Grant, v.leases.State().LeaseGen) {
		if i, ok := v.name(dir, e.Name); !ok || i != e.Ino {
			return nil
		}
	}
	a, ok := v.attr(e.Ino)
	if !ok {
		return nil
	}
	return &a
}

// uncached returns those inodes whose open state or, if rows is set, whose extents are not cached.
func (v *localView) uncached(inos []cfs.Ino, rows bool) []cfs.Ino {
	leaseGen := v.leases.State().LeaseGen
	return slices.DeleteFunc(slices.Clone(inos), func(i cfs.Ino) bool {
		o, known := v.cache.Open(i, leaseGen)
		return known && (!rows || o.Extents != nil)
	})
}

// grant returns the grant for a request that a session is about to send.
func (v *localView) grant(s *session.Session) metacache.Grant {
	asked := v.cache.Clock() // first, so that a recall in the new generation counts
	st := v.leases.State()
	return metacache.Grant{LeaseGen: st.LeaseGen, Clock: asked}.If(st.Session == s.ID && st.Epoch != 0)
}
