package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// A snapshot is the live state plus before-images. The first change of a row after the newest
// snapshot that covers it saves the old value under that snapshot's ID. A snapshot reads the first
// image of a row whose ID is at least its own, and the live row if there is none.
const (
	// imageBatch is the number of a deleted snapshot's images that one OpReap handles.
	imageBatch = 256
)

// imageWriter saves before-images, and disposes of those of deleted snapshots.
type imageWriter struct {
	*command
	stripes *stripeTable
	// dying is the inode whose rows are being deleted, and which snapshots may contain them.
	dying struct {
		ino   cfs.Ino
		cover schema.Cover
	}
}

// coverOf returns the cover of an inode's rows.
func (iw *imageWriter) coverOf(i cfs.Ino) schema.Cover {
	if iw.dying.ino == i {
		return iw.dying.cover
	}
	if n, ok := iw.inode(i); ok {
		return n.Cover()
	}
	return schema.Cover{}
}

// newestIn returns the newest snapshot in a cover, or 0.
func (vw *view) newestIn(c schema.Cover) (id uint64) {
	newest := vw.features().snapshot
	if newest == 0 || newest < c.Born || c.Died == 0 {
		return 0
	}
	var above []cfs.VolumeID // see snapshotSearch.newest
	if _, ok := vw.Get(schema.VolumeKey(c.Volume)); !ok {
		id = newest
	} else {
		vw.lineage(c.Volume, func(v schema.Volume) bool {
			id, above = max(id, v.Newest), append(above, v.ID)
			leftOut := v.ScratchSince != 0 && v.ScratchSince <= c.Born
			if leftOut {
				id, above = max(id, vw.Counter(schema.NewestFull)), append(above, fullSnapshots)
			}
			return !leftOut
		})
	}
	if id >= c.Died {
		id = vw.features().search.newest(vw, c, above)
	}
	if id < c.Born {
		return 0
	}
	return id
}

// hasImage reports whether a row has an image with an ID in [from, to).
func (vw *view) hasImage(key []byte, from, to uint64) bool {
	_, none := vw.FirstKeys(schema.ImageKey(key, from), schema.ImageKey(key, to), 0)
	return !none
}

// preserve saves a row that is about to change, if a snapshot needs it.
func (iw *imageWriter) preserve(key []byte, c schema.Cover) {
	id := iw.newestIn(c)
	// An image with a higher ID belongs to a deleted snapshot, and will be handed down.
	if id == 0 || iw.hasImage(key, id, schema.Forever) {
		return
	}
	m := &schema.Image{Volume: c.Volume, Born: c.Born}
	if v, ok := iw.Get(key); ok {
		m.Values = [][]byte{bytes.Clone(v)}
	}
	xs := iw.store(key, id, m)
	for i := range xs {
		iw.stripes.refSaved(&xs[i])
	}
}

// preserveRow is preserve for an extent, attribute, link or symbolic link's target that is about to
// be set or deleted. Inodes and entries say themselves since when they have had their value.
func (iw *imageWriter) preserveRow(key []byte, deleting bool) {
	switch key[0] {
	case schema.PrefixExtent, schema.PrefixXattr, schema.PrefixTarget, schema.PrefixLink:
	default:
		return
	}
	if iw.features().snapshot == 0 {
		return
	}
	if deleting {
		if _, ok := iw.Get(key); !ok {
			return
		}
	}
	iw.preserve(key, iw.coverOf(schema.InoAt(key, 1)))
}

func (iw *imageWriter) preserveInode(n *schema.Inode) {
	c := n.Cover()
	c.Born = max(c.Born, n.Was.Gen)
	iw.preserve(schema.InodeKey(n.Ino), c)
}

// preserveEntry saves both rows of a directory entry. A new name needs no image, because it records
// when it was added.
func (iw *imageWriter) preserveEntry(dir cfs.Ino, name string) {
	if old, ok := txn.Load(&iw.View, schema.DirentKey(dir, name), schema.DecodeDirent); ok && old.Added <= iw.features().snapshot {
		c := iw.coverOf(dir)
		c.Born = max(c.Born, old.Added)
		iw.preserve(schema.DirentKey(dir, name), c)
		iw.preserve(schema.IndexKey(dir, name), c)
	}
}

// store adds an image to a snapshot, and returns its extents.
func (iw *imageWriter) store(key []byte, id uint64, m *schema.Image) []cfs.Extent {
	iw.Put(schema.ImageKey(key, id), schema.EncodeImage(m))
	iw.Put(schema.ImageIndexKey(id, key), []byte{schema.RecordVersion})
	xs, ok := m.Extents(key)
	if !ok {
		iw.Corrupt(key)
	}
	if n := schema.DataBytes(xs); n > 0 {
		if s, ok := iw.snapshot(id); ok {
			s.Held += n
			iw.Put(schema.SnapshotKey(id), schema.EncodeSnapshot(s))
		}
	}
	return xs
}

// reap hands a batch of a deleted snapshot's images to the previous snapshot that needs them,
// or drops them.
func (iw *imageWriter) reap() {
	deleted, _ := iw.FirstKeys([]byte{schema.PrefixSnapshot, schema.SnapshotDeleted}, []byte{schema.PrefixSnapshot, schema.SnapshotDeleted + 1}, reapLooks)
	budget := imageBatch
	for _, k := range deleted {
		if len(k) != 10 {
			iw.Corrupt(k)
			return
		}
		id := schema.Uint64(k[2:])
		keys, all := iw.FirstKeys(schema.ImageIndexKey(id, nil), schema.ImageIndexKey(id+1, nil), budget)
		for _, key := range keys {
			iw.reapImage(key[9:], id)
		}
		if budget -= len(keys); !all {
			return
		}
		iw.Delete(k)
	}
}

// reapImage handles one image.
func (iw *imageWriter) reapImage(key []byte, id uint64) {
	m, ok := txn.Load(&iw.View, schema.ImageKey(key, id), schema.DecodeImage)
	if !ok {
		iw.Corrupt(schema.ImageKey(key, id))
		return
	}
	iw.Delete(schema.ImageKey(key, id))
	iw.Delete(schema.ImageIndexKey(id, key))
	if heir := iw.newestIn(schema.Cover{Volume: m.Volume, Born: m.Born, Died: id}); heir != 0 && !iw.hasImage(key, heir, id) {
		iw.store(key, heir, m)
		return
	}
	xs, ok := m.Extents(key)
	if !ok {
		iw.Corrupt(schema.ImageKey(key, id))
	}
	for i := range xs {
		iw.stripes.unrefSaved(&xs[i])
	}
}

// coverRows makes snapshots preserve the rows of an inode that is not stored yet, until done is
// called.
func (iw *imageWriter) coverRows(n *schema.Inode) (done func()) {
	iw.dying.ino, iw.dying.cover = n.Ino, n.Cover()
	return func() { iw.dying.ino = 0 }
}

// relocate changes the images of the rows from first to last.
func (iw *imageWriter) relocate(first, last []byte, r *relocation) (changed bool) {
	type change struct {
		key      []byte
		image    *schema.Image
		old, now []cfs.Extent
	}
	var changes []change
	iw.Scan(schema.ImageKey(first, 0), schema.ImageKey(last, schema.Forever), func(k, v []byte) bool {
		_, m, xs, ok := schema.DecodeSavedExtents(k, v)
		if !ok {
			iw.Corrupt(k)
			return false
		}
		c := change{key: bytes.Clone(k), image: &schema.Image{Volume: m.Volume, Born: m.Born}}
		for i := range xs {
			parts := r.apply(&xs[i])
			if parts == nil {
				c.image.Values = append(c.image.Values, m.Values[i])
				continue
			}
			c.old, c.now = append(c.old, xs[i]), append(c.now, parts...)
			for j := range parts {
				c.image.Values = append(c.image.Values, schema.EncodeExtent(&parts[j]))
			}
		}
		if c.old != nil {
			changes = append(changes, c)
		}
		return true
	})
	for _, c := range changes {
		iw.Put(c.key, schema.EncodeImage(c.image))
		for i := range c.now {
			iw.stripes.refSaved(&c.now[i])
		}
		for i := range c.old {
			iw.stripes.unrefSaved(&c.old[i])
		}
	}
	return len(changes) > 0
}
