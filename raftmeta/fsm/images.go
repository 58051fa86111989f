package fsm

import (
	"bytes"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A snapshot is the live state plus before-images. The first change of a row after the newest
// snapshot that covers it saves the old value under that snapshot's ID. A snapshot reads the first
// image of a row whose ID is at least its own, and the live row if there is none.
const (
	// imageBatch is the number of a deleted snapshot's images that one OpReap handles.
	imageBatch = 256
)

// coverOf returns the cover of an inode's rows.
func (t *tx) coverOf(i cfs.Ino) schema.Cover {
	if t.dying.ino == i {
		return t.dying.cover
	}
	if n, ok := t.inode(i); ok {
		return n.Cover()
	}
	return schema.Cover{}
}

// newestIn returns the newest snapshot in a cover, or 0.
func (t *tx) newestIn(c schema.Cover) (id uint64) {
	newest := t.features().snapshot
	if newest == 0 || newest < c.Born || c.Died == 0 {
		return 0
	}
	var above []cfs.VolumeID // nil for all
	if _, ok := t.get(schema.VolumeKey(c.Volume)); !ok {
		id = newest
	} else {
		t.lineage(c.Volume, func(v schema.Volume) bool {
			id, above = max(id, v.Newest), append(above, v.ID)
			return true
		})
	}
	if f := t.features(); id >= c.Died {
		// The search may pass over all snapshots, and all rows of a deleted file need the same one.
		if f.searched.cover != c {
			f.searched.cover = c
			f.searched.id = t.newestBetween(c.Born, c.Died, func(v cfs.VolumeID) bool { return above == nil || slices.Contains(above, v) })
		}
		id = f.searched.id
	}
	if id < c.Born {
		return 0
	}
	return id
}

// hasImage reports whether a row has an image with an ID in [from, to).
func (t *tx) hasImage(key []byte, from, to uint64) (found bool) {
	t.scan(schema.ImageKey(key, from), schema.ImageKey(key, to), func(_, _ []byte) bool {
		found = true
		return false
	})
	return found
}

// preserve saves a row that is about to change, if a snapshot needs it.
func (t *tx) preserve(key []byte, c schema.Cover) {
	id := t.newestIn(c)
	// An image with a higher ID belongs to a deleted snapshot, and will be handed down.
	if id == 0 || t.hasImage(key, id, schema.Forever) {
		return
	}
	m := &schema.Image{Volume: c.Volume, Born: c.Born}
	if v, ok := t.get(key); ok {
		m.Values = [][]byte{bytes.Clone(v)}
	}
	xs := t.putImage(key, id, m)
	for i := range xs {
		t.refSaved(&xs[i])
	}
}

// preserveRow is preserve for an extent, attribute, link or symbolic link's target that is about to
// be set or deleted. Inodes and entries say themselves since when they have had their value.
func (t *tx) preserveRow(key []byte, deleting bool) {
	switch key[0] {
	case schema.PrefixExtent, schema.PrefixXattr, schema.PrefixTarget, schema.PrefixLink:
	default:
		return
	}
	if t.features().snapshot == 0 {
		return
	}
	if deleting {
		if _, ok := t.get(key); !ok {
			return
		}
	}
	t.preserve(key, t.coverOf(schema.InoAt(key, 1)))
}

func (t *tx) preserveInode(n *schema.Inode) {
	c := n.Cover()
	c.Born = max(c.Born, n.Was.Gen)
	t.preserve(schema.InodeKey(n.Ino), c)
}

// preserveEntry saves both rows of a directory entry. A new name needs no image, because it records
// when it was added.
func (t *tx) preserveEntry(dir cfs.Ino, name string) {
	if old, ok := load(t, schema.DirentKey(dir, name), schema.DecodeDirent); ok && old.Added <= t.features().snapshot {
		c := t.coverOf(dir)
		c.Born = max(c.Born, old.Added)
		t.preserve(schema.DirentKey(dir, name), c)
		t.preserve(schema.IndexKey(dir, name), c)
	}
}

// putImage adds an image to a snapshot, and returns its extents.
func (t *tx) putImage(key []byte, id uint64, m *schema.Image) []cfs.Extent {
	t.set(schema.ImageKey(key, id), schema.EncodeImage(m))
	t.set(schema.ImageIndexKey(id, key), []byte{schema.RecordVersion})
	xs, ok := m.Extents(key)
	if !ok {
		t.corrupt(key)
	}
	if n := schema.DataBytes(xs); n > 0 {
		if s, ok := t.snapshot(id); ok {
			s.Held += n
			t.set(schema.SnapshotKey(id), schema.EncodeSnapshot(s))
		}
	}
	return xs
}

// refSaved counts the reference of an image to a stripe. Saved inline bytes do not count against
// the inline limit, because restriping cannot move them.
func (t *tx) refSaved(x *cfs.Extent) {
	if x.Kind == cfs.ExtentStripe {
		t.ref(x)
		t.addSaved(x, 1)
	}
}

func (t *tx) unrefSaved(x *cfs.Extent) {
	if x.Kind == cfs.ExtentStripe {
		t.addSaved(x, ^uint32(0))
		t.unref(x)
	}
}

func (t *tx) addSaved(x *cfs.Extent, delta uint32) {
	key := schema.StripeKey(x.PG, x.Stripe)
	s, ok := load(t, key, schema.DecodeStripe)
	if !ok {
		t.corrupt(key)
		return
	}
	s.Saved += delta
	t.set(key, schema.EncodeStripe(s))
}

// reapImages hands a batch of a deleted snapshot's images to the previous snapshot that needs them,
// or drops them.
func (t *tx) reapImages() {
	deleted, _ := t.take([]byte{schema.PrefixSnapshot, schema.SnapshotDeleted}, []byte{schema.PrefixSnapshot, schema.SnapshotDeleted + 1}, reapLooks)
	budget := imageBatch
	for _, k := range deleted {
		if len(k) != 10 {
			t.corrupt(k)
			return
		}
		id := schema.Uint64(k[2:])
		keys, all := t.take(schema.ImageIndexKey(id, nil), schema.ImageIndexKey(id+1, nil), budget)
		previous := map[cfs.VolumeID]uint64{}
		for _, key := range keys {
			t.reapImage(key[9:], id, previous)
		}
		if budget -= len(keys); !all {
			return
		}
		t.del(k)
	}
}

// reapImage handles one image. previous caches the snapshot before id for each volume.
func (t *tx) reapImage(key []byte, id uint64, previous map[cfs.VolumeID]uint64) {
	m, ok := load(t, schema.ImageKey(key, id), schema.DecodeImage)
	if !ok {
		t.corrupt(schema.ImageKey(key, id))
		return
	}
	t.del(schema.ImageKey(key, id))
	t.del(schema.ImageIndexKey(id, key))
	heir, known := previous[m.Volume]
	if !known {
		heir = t.newestIn(schema.Cover{Volume: m.Volume, Died: id})
		previous[m.Volume] = heir
	}
	if heir != 0 && heir >= m.Born && !t.hasImage(key, heir, id) {
		t.putImage(key, heir, m)
		return
	}
	xs, ok := m.Extents(key)
	if !ok {
		t.corrupt(schema.ImageKey(key, id))
	}
	for i := range xs {
		t.unrefSaved(&xs[i])
	}
}
