package check

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// countOwners adds an inode to the usage of its user and group, in each volume that has counted it.
func (c *checker) countOwners(n *schema.Inode) {
	if c.counters[schema.OwnerVolumes] == 0 {
		return
	}
	v, _ := c.lookup(schema.VolumeKey(n.Volume), schema.DecodeVolume)
	for _, account := range append(v.ChargedTo, n.Volume) {
		if next, _ := c.lookup(schema.CountedKey(account), schema.DecodeID); uint64(n.Ino) < next {
			c.countOwnersIn(account, n)
		}
	}
}

func (c *checker) countOwnersIn(account cfs.VolumeID, n *schema.Inode) {
	if c.ownerCounts == nil {
		c.ownerCounts = map[string]volumeCount{}
	}
	for _, o := range []cfs.OwnerQuota{{Kind: cfs.OwnerUser, ID: n.UID}, {Kind: cfs.OwnerGroup, ID: n.GID}} {
		key := string(schema.OwnerKey(account, o.Position()))
		c.ownerCounts[key] = volumeCount{bytes: c.ownerCounts[key].bytes + n.Stored, inodes: c.ownerCounts[key].inodes + 1}
	}
}

// owners compares the usage of users and groups with what was counted.
func (c *checker) owners() {
	counting, queued := map[uint64]cfs.Ino{}, map[uint64]bool{}
	c.sized(schema.PrefixOwnerQueue, 9, func(k, _ []byte) { queued[schema.Uint64(k[1:])] = true })
	c.each(schema.PrefixOwner, func(k, v []byte) {
		if !schema.Valid(k, v) {
			c.fault("invalid owner record %x", k)
			return
		}
		volume, want := schema.Uint64(k[1:]), c.ownerCounts[string(k)]
		delete(c.ownerCounts, string(k))
		switch o, isOwner := schema.DecodeOwner(v); {
		case !isOwner:
			next, _ := schema.DecodeID(v)
			counting[volume] = cfs.Ino(next)
		case counting[volume] <= cfs.RootIno && queued[volume]: // It awaits deletion or another count.
		case o.Bytes != want.bytes || o.Inodes != want.inodes:
			c.fault("%v %d in volume %d records %d bytes and %d inodes, counted %d and %d", o.Kind, o.ID, volume, o.Bytes, o.Inodes, want.bytes, want.inodes)
		}
	})
	for _, key := range slices.Sorted(maps.Keys(c.ownerCounts)) {
		c.fault("owner record %x is missing", key)
	}
	c.counter(schema.OwnerVolumes, uint64(len(counting)))
}
