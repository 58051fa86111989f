package fsm

import (
	"bytes"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// snapshots checks the records of snapshots and schedules, and the images.
func (c *checker) snapshots() {
	all := map[uint64]*snapshot{}
	deleted := map[uint64]bool{}
	var newest uint64
	indexed := 0
	c.each(prefixSnapshot, func(k, v []byte) {
		ok := len(k) >= 10
		switch {
		case !ok:
		case k[1] == snapshotSchedule:
			_, ok = decodeSchedule(v)
		case k[1] == snapshotByID:
			var s *snapshot
			if s, ok = decodeSnapshot(v); ok && bytes.Equal(k, snapshotKey(s.id)) {
				all[s.id], newest = s, max(newest, s.id)
				c.snapshot(s)
			}
		case k[1] == snapshotByName || k[1] == snapshotBySlot:
			indexed++
		case k[1] == snapshotDeleted:
			deleted[u64of(k[2:])] = true
		default:
			ok = false
		}
		if !ok {
			c.bad("invalid snapshot record %q", k)
		}
	})
	if indexed != 2*len(all) {
		c.bad("%d snapshots have %d index rows", len(all), indexed)
	}
	c.counter(markSnapshots, uint64(len(all)))
	c.counter(markNewestSnapshot, newest)
	for _, dir := range slices.Sorted(maps.Keys(c.snapshotDirs)) {
		if !c.t.anyKey(snapshotNameKey(dir, "")) {
			c.bad("directory %d is marked as having snapshots, but has none", dir)
		}
	}
	c.images(all, deleted)
}

func (c *checker) snapshot(s *snapshot) {
	count := c.countIn(s.volume)
	count.snapshots, count.newest = count.snapshots+1, max(count.newest, s.id)
	byName, _ := look(c, snapshotNameKey(s.dir, s.name), decodeID)
	bySlot, _ := look(c, slotKey(s.slot), decodeID)
	if byName != s.id || bySlot != s.id || !c.snapshotDirs[s.dir] {
		c.bad("snapshot %d (%q) is not indexed, or directory %d is not marked as having it", s.id, s.name, s.dir)
	}
}

// images checks that each image belongs to a snapshot and is in its list.
func (c *checker) images(all map[uint64]*snapshot, deleted map[uint64]bool) {
	held := map[uint64]uint64{}
	c.each(prefixImage, func(k, v []byte) {
		key, _, xs, ok := decodeSavedExtents(k, v)
		if !ok || !hasImages(key[0]) {
			c.bad("invalid snapshot image %q", k)
			return
		}
		_, id, _ := splitImageKey(k)
		if all[id] == nil && !deleted[id] || !c.has(imageIndexKey(id, key)) {
			c.bad("image %q belongs to no snapshot, or is not in its list", k)
		}
		held[id] += dataBytes(xs)
	})
	c.each(prefixImageIndex, func(k, _ []byte) {
		if len(k) <= 9 || !c.has(imageKey(k[9:], u64of(k[1:]))) {
			c.bad("the listed image %q does not exist", k)
		}
	})
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if all[id].held != held[id] {
			c.bad("snapshot %d records %d held bytes, counted %d", id, all[id].held, held[id])
		}
	}
}

// savedExtents calls fn for each stripe extent in an image.
func (c *checker) savedExtents(fn func(ino cfs.Ino, x *cfs.Extent)) {
	c.t.scan([]byte{prefixImage, prefixExtent}, []byte{prefixImage, prefixExtent + 1}, func(k, v []byte) bool {
		key, _, xs, _ := decodeSavedExtents(k, v) // images reports a corrupt one
		for i := range xs {
			if xs[i].Kind == cfs.ExtentStripe {
				fn(cfs.Ino(u64of(key[1:])), &xs[i])
			}
		}
		return c.t.err == nil
	})
}

// backups checks the records of backups and their lists of parked stripes.
func (c *checker) backups() {
	var records []*backup
	var listed uint64
	held := map[uint64]uint64{}
	c.each(prefixBackup, func(k, v []byte) {
		ok := len(k) >= 10
		switch {
		case !ok:
		case k[1] == backupByID:
			var b *backup
			if b, ok = decodeBackup(v); ok {
				records = append(records, b)
			}
		case k[1] == backupParked:
			id := u64of(k[2:])
			s, found := look(c, k[10:], decodeStripe)
			if ok = found && s.parked && (c.has(backupKey(id)) || c.has(subKey(prefixBackup, backupDropped, id))); ok {
				listed++
				held[id] += uint64(s.len)
			}
		default:
			ok = k[1] == backupDropped
		}
		if !ok {
			c.bad("invalid backup record %x", k)
		}
	})
	for _, b := range records {
		if b.HeldBytes != held[b.ID] {
			c.bad("backup %d records %d held bytes, counted %d", b.ID, b.HeldBytes, held[b.ID])
		}
	}
	if listed != c.parked {
		c.bad("%d stripes are parked, but the backups list %d", c.parked, listed)
	}
	c.counter(markBackups, uint64(len(records)))
}
