package check

import (
	"bytes"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// snapshots checks the records of snapshots and schedules, and the images.
func (c *checker) snapshots() {
	all := map[uint64]*schema.Snapshot{}
	deleted := map[uint64]bool{}
	var newest, newestFull uint64
	indexed := 0
	c.each(schema.PrefixSnapshot, func(k, v []byte) {
		ok := len(k) >= 10
		switch {
		case !ok:
		case k[1] == schema.SnapshotSchedule:
			ok = schema.Valid(k, v)
		case k[1] == schema.SnapshotByID:
			var s *schema.Snapshot
			if s, ok = schema.DecodeSnapshot(v); ok && bytes.Equal(k, schema.SnapshotKey(s.ID)) {
				all[s.ID], newest = s, max(newest, s.ID)
				if c.snapshot(s); s.IsFull() {
					newestFull = max(newestFull, s.ID)
				}
			}
		case k[1] == schema.SnapshotByName || k[1] == schema.SnapshotBySlot:
			indexed++
		case k[1] == schema.SnapshotDeleted:
			deleted[schema.Uint64(k[2:])] = true
		default:
			ok = false
		}
		if !ok {
			c.fault("invalid snapshot record %q", k)
		}
	})
	if indexed != 2*len(all) {
		c.fault("%d snapshots have %d index rows", len(all), indexed)
	}
	c.counter(schema.Snapshots, uint64(len(all)))
	c.counter(schema.NewestSnapshot, newest)
	if c.counters[schema.NewestFull] != 0 { // Lower levels do not keep it.
		c.counter(schema.NewestFull, newestFull)
	}
	for _, dir := range slices.Sorted(maps.Keys(c.snapshotDirs)) {
		if !c.state.AnyKey(schema.SnapshotNameKey(dir, "")) {
			c.fault("directory %d is marked as having snapshots, but has none", dir)
		}
	}
	c.images(all, deleted)
}

func (c *checker) snapshot(s *schema.Snapshot) {
	count := c.countIn(s.Volume)
	count.snapshots, count.newest = count.snapshots+1, max(count.newest, s.ID)
	byName, _ := c.lookup(schema.SnapshotNameKey(s.Dir, s.Name), schema.DecodeID)
	bySlot, _ := c.lookup(schema.SlotKey(s.Slot), schema.DecodeID)
	if byName != s.ID || bySlot != s.ID || !c.snapshotDirs[s.Dir] {
		c.fault("snapshot %d (%q) is not indexed, or directory %d is not marked as having it", s.ID, s.Name, s.Dir)
	}
}

// images checks that each image belongs to a snapshot and is in its list.
func (c *checker) images(all map[uint64]*schema.Snapshot, deleted map[uint64]bool) {
	held := map[uint64]uint64{}
	c.each(schema.PrefixImage, func(k, v []byte) {
		key, _, xs, ok := schema.DecodeSavedExtents(k, v)
		if !ok || !schema.Preserved(key[0]) {
			c.fault("invalid snapshot image %q", k)
			return
		}
		_, id, _ := schema.SplitImageKey(k)
		if all[id] == nil && !deleted[id] || !c.has(schema.ImageIndexKey(id, key)) {
			c.fault("image %q belongs to no snapshot, or is not in its list", k)
		}
		held[id] += schema.DataBytes(xs)
	})
	c.each(schema.PrefixImageIndex, func(k, _ []byte) {
		if len(k) <= 9 || !c.has(schema.ImageKey(k[9:], schema.Uint64(k[1:]))) {
			c.fault("the listed image %q does not exist", k)
		}
	})
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if all[id].Held != held[id] {
			c.fault("snapshot %d records %d held bytes, counted %d", id, all[id].Held, held[id])
		}
	}
}

// savedExtents calls fn for each stripe extent in an image.
func (c *checker) savedExtents(fn func(ino cfs.Ino, x *cfs.Extent)) {
	c.state.Scan([]byte{schema.PrefixImage, schema.PrefixExtent}, []byte{schema.PrefixImage, schema.PrefixExtent + 1}, func(k, v []byte) bool {
		key, _, xs, _ := schema.DecodeSavedExtents(k, v) // images reports a corrupt one
		for i := range xs {
			if xs[i].Kind == cfs.ExtentStripe {
				fn(schema.InoAt(key, 1), &xs[i])
			}
		}
		return c.state.Err() == nil
	})
}

// backups checks the records of backups and their lists of parked stripes.
func (c *checker) backups() {
	var records []*schema.Backup
	var listed uint64
	held := map[uint64]uint64{}
	c.each(schema.PrefixBackup, func(k, v []byte) {
		ok := len(k) >= 10
		switch {
		case !ok:
		case k[1] == schema.BackupByID:
			var b *schema.Backup
			if b, ok = schema.DecodeBackup(v); ok {
				records = append(records, b)
			}
		case k[1] == schema.BackupParked:
			id := schema.Uint64(k[2:])
			s, found := c.lookup(k[10:], schema.DecodeStripe)
			if ok = found && s.Parked && (c.has(schema.BackupKey(id)) || c.has(schema.SubKey(schema.PrefixBackup, schema.BackupDropped, id))); ok {
				listed++
				held[id] += uint64(s.Len)
			}
		default:
			ok = k[1] == schema.BackupDropped
		}
		if !ok {
			c.fault("invalid backup record %x", k)
		}
	})
	for _, b := range records {
		if b.HeldBytes != held[b.ID] {
			c.fault("backup %d records %d held bytes, counted %d", b.ID, b.HeldBytes, held[b.ID])
		}
	}
	if listed != c.parked {
		c.fault("%d stripes are parked, but the backups list %d", c.parked, listed)
	}
	c.counter(schema.Backups, uint64(len(records)))
}
