package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// These phases of a Census collect the references to stripes that do not belong to live files.

const (
	// maxHeirs bounds the search for a snapshot of another set. Beyond it, one is assumed to exist.
	maxHeirs = 1024
	// maxForeign bounds the cached results of that search.
	maxForeign = 1 << 16
)

// openFiles collects the extents of one file that is deleted but still open.
func (c *Census) openFiles(qr *querier) bool {
	return c.nextListed(qr, schema.PrefixHold, 8, func(n *schema.Inode, m uint32, x *cfs.Extent) {
		if n != nil && n.Nlink == 0 && n.Holds(m, x.Off) {
			c.sample.update(x, func(refs *otherRefs) { refs.open += x.Len })
		}
	})
}

// queuedRows collects the extents of one map that is queued for deletion.
func (c *Census) queuedRows(qr *querier) bool {
	return c.nextListed(qr, schema.PrefixQueue, 8+4, func(n *schema.Inode, m uint32, x *cfs.Extent) {
		if n == nil || !n.Holds(m, x.Off) {
			c.sample.update(x, func(refs *otherRefs) { refs.queued += x.Len })
		}
	})
}

// nextListed takes the next key of a table, and calls fn for the extent rows whose keys begin with
// the same width bytes. n is nil if the inode is gone. It reports whether the table has no more
// keys. The position is a key of the extent table.
func (c *Census) nextListed(qr *querier, table byte, width int, fn func(n *schema.Inode, m uint32, x *cfs.Extent)) bool {
	lo := []byte{table}
	if c.from != nil {
		lo = append(lo, c.from[1:min(1+width, len(c.from))]...)
	}
	c.budget -= 3 * seekCost
	keys, _ := qr.FirstKeys(lo, []byte{table + 1}, 1)
	if len(keys) == 0 {
		return true
	}
	if len(keys[0]) <= width {
		qr.Corrupt(keys[0])
		return true
	}
	prefix := append([]byte{schema.PrefixExtent}, keys[0][1:1+width]...)
	n, _ := qr.inode(schema.InoAt(prefix, 1))
	if c.scan(qr, prefix, schema.After(prefix), func(k, v []byte) {
		if len(k) != schema.ExtentKeyBytes {
			qr.Corrupt(k)
		} else if x, ok := schema.DecodeExtentInPlace(schema.Uint64(k[13:]), v); ok {
			fn(n, schema.Uint32(k[9:]), &x)
		} else {
			qr.Corrupt(k)
		}
	}) {
		c.from = schema.After(prefix)
	}
	return false
}

// images collects the extents that snapshots have saved.
func (c *Census) images(qr *querier) bool {
	prefix := []byte{schema.PrefixImage, schema.PrefixExtent}
	return c.scan(qr, prefix, schema.After(prefix), func(k, v []byte) {
		key, m, xs, ok := schema.DecodeSavedExtents(k, v)
		if !ok {
			qr.Corrupt(k)
			return
		}
		if !slices.ContainsFunc(xs, func(x cfs.Extent) bool { return x.Kind == cfs.ExtentStripe }) {
			return
		}
		_, id, _ := schema.SplitImageKey(k)
		id, set, shared, seeks := c.owners.find(qr, slices.Clone(key), id, m)
		c.budget -= seeks * seekCost
		for i := range xs {
			c.sample.update(&xs[i], func(refs *otherRefs) {
				if id == 0 {
					refs.queued += xs[i].Len
					return
				}
				refs.severalSets = refs.severalSets || shared || refs.saved > 0 && refs.set != set
				if refs.saved += xs[i].Len; id > refs.newest {
					refs.newest, refs.set = id, set
				}
			})
		}
	})
}

// outbox collects the extents of the changes that wait for the other site.
func (c *Census) outbox(qr *querier) bool {
	const bytesPerRow = 256 // A record of this size costs as much as a row.
	first := qr.outboxState().First
	return c.scan(qr, []byte{schema.PrefixOutbox}, []byte{schema.PrefixOutbox + 1}, func(k, v []byte) {
		var r repl.Record
		c.budget -= len(v) / bytesPerRow
		row, ok := schema.DecodeOutboxRow(k, v)
		if !ok || row.Data > 0 && repl.Decode(row.Record, &r) != nil {
			qr.Corrupt(k)
			return
		}
		r.Stripes(func(x *cfs.Extent) {
			c.sample.update(x, func(refs *otherRefs) {
				if row.End <= first {
					refs.queued += x.Len
				} else {
					refs.outbox += x.Len
				}
			})
		})
	})
}

// snapshotOwners finds the snapshots that need an image, and caches its lookups.
type snapshotOwners struct {
	sets map[uint64]SnapshotSet // by snapshot; zero if it is deleted
	// foreign has, for a volume and the snapshot Died, the newest older snapshot of another set.
	foreign map[schema.Cover]uint64
	seeks   int
}

// find returns the newest snapshot that needs the image of a row under id, or 0 if none does.
// shared is set if a snapshot of another set needs it too. seeks is the cost of the call.
func (o *snapshotOwners) find(qr *querier, key []byte, id uint64, m *schema.Image) (newest uint64, set SnapshotSet, shared bool, seeks int) {
	o.seeks = 2 // for scratchSince
	needs := func(older uint64) bool {
		if older == 0 || older < m.Born {
			return false
		}
		o.seeks++
		return !qr.hasImage(key, older, id)
	}
	cover := schema.Cover{Volume: m.Volume, Born: qr.scratchSince(m.Volume, m.Born)}
	if newest = id; o.setOf(qr, id).Dir == 0 {
		if newest = o.heir(qr, cover, id); !needs(newest) {
			return 0, set, false, o.seeks
		}
	}
	set, shared = o.setOf(qr, newest), needs(o.foreignHeir(qr, cover, newest))
	return newest, set, shared, o.seeks
}

func (o *snapshotOwners) setOf(qr *querier, id uint64) SnapshotSet {
	set, known := o.sets[id]
	if !known {
		if s, ok := qr.snapshot(id); ok {
			set = SnapshotSet{Dir: s.Dir, Safety: s.IsFull()}
		}
		o.sets[id], o.seeks = set, o.seeks+1
	}
	return set
}

// heir returns the snapshot that would inherit images with a cover from the snapshot id, or 0.
func (o *snapshotOwners) heir(qr *querier, c schema.Cover, id uint64) uint64 {
	o.seeks, c.Died = o.seeks+2, id
	return qr.newestIn(c)
}

// foreignHeir is like heir if the whole set of the snapshot id were deleted.
func (o *snapshotOwners) foreignHeir(qr *querier, at schema.Cover, id uint64) uint64 {
	at.Died = id
	heir, known := o.foreign[at]
	if known {
		return heir
	}
	heir = id
	for i := 0; i < maxHeirs && heir != 0 && o.setOf(qr, heir) == o.setOf(qr, id); i++ {
		heir = o.heir(qr, at, heir)
	}
	if len(o.foreign) == maxForeign {
		clear(o.foreign)
	}
	o.foreign[at] = heir
	return heir
}
