package fsm

import (
	"bytes"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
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
func (c *checker) extension(n *inode) {
	if !n.extended {
		return
	}
	count := c.countIn(n.Volume)
	count.bytes, count.inodes = count.bytes+n.stored, count.inodes+1
	if n.link.Dir != 0 {
		c.link(n.Ino, n.link)
	}
	if n.isVolumeRoot {
		if v, ok := look(c, volumeKey(n.Volume), decodeVolume); !ok || v.root != n.Ino || v.state > cfs.VolumeConverting {
			c.bad("inode %d is marked as the root of volume %d, which has another root or none", n.Ino, n.Volume)
		}
	}
	if n.HasSnapshots {
		c.snapshotDirs[n.Ino] = true
	}
}

func (c *checker) link(i cfs.Ino, l cfs.Link) {
	if d, ok := look(c, direntKey(l.Dir, l.Name), decodeDirent); !ok || d.ino != i {
		c.bad("inode %d records the name %q in directory %d, which is not its own", i, l.Name, l.Dir)
	}
}

// linkRows checks that the entries and the inodes' links agree, and that inodes are in the volumes
// of their directories.
func (c *checker) linkRows() {
	c.each(prefixName, func(k, v []byte) {
		if l, ok := decodeLink(k, v); !ok {
			c.bad("invalid link record %q", k)
		} else {
			c.link(cfs.Ino(u64of(k[1:])), l)
		}
	})
	if c.t.level() < cfs.LevelVolumes {
		return
	}
	end := []byte{prefixDirent + 1}
	if from, ok := c.t.get(markKey(markUnlinked)); ok {
		end = bytes.Clone(from)
	}
	dir := &inode{}
	c.t.scan([]byte{prefixDirent}, end, func(k, v []byte) bool {
		d, _ := decodeDirent(v)
		n, ok := look(c, inodeKey(d.ino), decodeInode)
		if !ok || len(k) <= 9 {
			return c.t.err == nil // names has reported it
		}
		in := cfs.Ino(u64of(k[1:]))
		if !c.t.hasLink(n, in, string(k[9:])) {
			c.bad("entry %q is not among the links of inode %d", k, n.Ino)
		}
		if dir.Ino != in {
			if dir, ok = look(c, inodeKey(in), decodeInode); !ok {
				dir = &inode{}
			}
		}
		if n.IsDir() && !n.isVolumeRoot && n.Volume != dir.Volume && c.marks[markRelabelling] == 0 {
			c.bad("directory %d is in volume %d, but its parent is in volume %d", n.Ino, n.Volume, dir.Volume)
		}
		return c.t.err == nil
	})
}

// volumes compares the volumes' records with what was counted.
func (c *checker) volumes() {
	all := map[cfs.VolumeID]volume{}
	var live, quotas uint64
	c.sized(prefixVolume, 5, func(k, val []byte) {
		v, ok := decodeVolume(val)
		if !ok || uint32(v.id) != u32of(k[1:]) || uint64(v.id) > c.marks[markLastVolume] {
			c.bad("invalid volume record %x", k)
			return
		}
		all[v.id] = v
		live += uint64(flagIf(v.id != 0 && v.state <= cfs.VolumeConverting, 1))
		quotas += uint64(flagIf(v.quota != cfs.Quota{}, 1))
	})
	total := map[cfs.VolumeID]volumeCount{}
	for _, id := range slices.Sorted(maps.Keys(c.volumeCounts)) {
		own := c.volumeCounts[id]
		for at, steps := id, 0; ; at, steps = all[at].parent, steps+1 {
			if _, ok := all[at]; !ok || steps > len(all) {
				c.bad("volume %d is in use, but it or a volume above it is missing", id)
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
		if got := (volumeCount{v.bytes, v.inodes, v.snapshots, v.newest}); got != want {
			c.bad("volume %d records %+v, counted %+v", id, got, want)
		}
	}
	c.counter(markVolumes, live)
	c.counter(markQuotas, quotas)
	c.sized(prefixWalk, 9, func(k, v []byte) {
		if _, ok := decodeBytes(v); !ok || c.marks[markRelabelling] == 0 {
			c.bad("directory %d is queued for relabelling, but no volume is changing", u64of(k[1:]))
		}
	})
}

func (c *checker) counter(name string, want uint64) {
	if c.marks[name] != want {
		c.bad("counter %s is %d, counted %d", name, c.marks[name], want)
	}
}
