package check

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// volumeCount is what was counted in a volume, without those nested in it.
type volumeCount struct {
	bytes, inodes uint64
	snapshots     uint32
	newest        uint64
}

func (c *checker) countIn(id cfs.VolumeID) *volumeCount {
	if c.volumeCounts[id] == nil {
		c.volumeCounts[id] = &volumeCount{}
	}
	return c.volumeCounts[id]
}

// extension checks the part of an inode's record that cfs.LevelVolumes adds, and counts the inode.
func (c *checker) extension(n *schema.Inode) {
	if !n.Extended {
		return
	}
	c.countOwners(n)
	count := c.countIn(n.Volume)
	count.bytes, count.inodes = count.bytes+n.Stored, count.inodes+1
	if n.IsVolumeRoot {
		if v, ok := c.lookup(schema.VolumeKey(n.Volume), schema.DecodeVolume); !ok || v.Root != n.Ino || v.State > cfs.VolumeConverting {
			c.fault("inode %d is marked as the root of volume %d, which has another root or none", n.Ino, n.Volume)
		} else if n.Scratch != (v.ScratchSince != 0) || n.Scratch && !n.IsShared {
			c.fault("volume %d and its root disagree on whether it is a scratch volume", v.ID)
		}
	} else if n.Scratch {
		c.fault("inode %d is marked as a scratch volume, but is not the root of a volume", n.Ino)
	}
	if n.HasSnapshots {
		c.snapshotDirs[n.Ino] = true
	}
}

// subdirVolume checks that a directory is in the volume of its parent, or is a volume's root.
func (c *checker) subdirVolume(parent *schema.Inode, i cfs.Ino) {
	if c.counters[schema.Relabelling] != 0 {
		return
	}
	if n, ok := c.lookup(schema.InodeKey(i), schema.DecodeInode); ok && !n.IsVolumeRoot && n.Volume != parent.Volume {
		c.fault("directory %d is in volume %d, but its parent is in volume %d", n.Ino, n.Volume, parent.Volume)
	}
}

// volumes compares the volumes' records with what was counted.
func (c *checker) volumes() {
	all := map[cfs.VolumeID]schema.Volume{}
	var live, quotas uint64
	c.sized(schema.PrefixVolume, 5, func(k, val []byte) {
		v, ok := schema.DecodeVolume(val)
		if !ok || uint32(v.ID) != schema.Uint32(k[1:]) || uint64(v.ID) > c.counters[schema.LastVolume] {
			c.fault("invalid volume record %x", k)
			return
		}
		all[v.ID] = v
		live += uint64(schema.FlagIf(v.ID != 0 && v.State <= cfs.VolumeConverting, 1))
		quotas += uint64(schema.FlagIf(v.Quota != cfs.Quota{}, 1))
	})
	total := map[cfs.VolumeID]volumeCount{}
	for _, id := range slices.Sorted(maps.Keys(c.volumeCounts)) {
		own := c.volumeCounts[id]
		for at, steps := id, 0; ; at, steps = all[at].Parent, steps+1 {
			if _, ok := all[at]; !ok || steps > len(all) {
				c.fault("volume %d is in use, but it or a volume above it is missing", id)
				break
			}
			if total[at] = (volumeCount{bytes: total[at].bytes + own.bytes, inodes: total[at].inodes + own.inodes}); at == 0 {
				break
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		v, want := all[id], total[id]
		want.snapshots, want.newest = c.countIn(id).snapshots, c.countIn(id).newest
		if got := (volumeCount{v.Bytes, v.Inodes, v.Snapshots, v.Newest}); got != want {
			c.fault("volume %d records %+v, counted %+v", id, got, want)
		}
	}
	c.counter(schema.Volumes, live)
	c.counter(schema.Quotas, quotas)
	c.sized(schema.PrefixWalk, 9, func(k, v []byte) {
		if _, ok := schema.DecodeBytes(v); !ok || c.counters[schema.Relabelling] == 0 {
			c.fault("directory %d is queued for relabelling, but no volume is changing", schema.Uint64(k[1:]))
		}
	})
}
