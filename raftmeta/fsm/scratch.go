package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The snapshots of the directories above a scratch volume do not preserve its rows, and show its
// root as an empty directory. Full snapshots, which replication takes, are the exception.

// makeScratch turns an empty volume into a scratch volume. n is its root.
func (t *tx) makeScratch(n *schema.Inode, v *schema.Volume) cfs.Kind {
	switch {
	case n.Scratch:
		return cfs.KindOK
	case n.Ino == cfs.RootIno:
		return cfs.Invalid
	case v.Inodes > 1 || !t.isEmpty(n.Ino):
		return cfs.NotEmpty
	}
	t.setScratch(n, v, true)
	return cfs.KindOK
}

// setScratch changes whether a volume is a scratch volume. The snapshots above it go on preserving
// the rows that it has already. The caller stores v.
func (t *tx) setScratch(n *schema.Inode, v *schema.Volume, scratch bool) {
	// The root itself stays in the snapshots above it.
	if v.ScratchSince, n.Scratch, n.IsShared = 0, scratch, true; scratch {
		v.ScratchSince = t.Index
	}
	t.putInode(n)
}

// scratchSince returns when the nearest scratch volume began that a row of a volume was born in, or
// 0.
func (vw *view) scratchSince(id cfs.VolumeID, born uint64) (since uint64) {
	if _, exists := vw.Get(schema.VolumeKey(id)); exists && id != 0 {
		vw.lineage(id, func(v schema.Volume) bool {
			if v.ScratchSince <= born {
				since = v.ScratchSince
			}
			return since == 0
		})
	}
	return since
}

// coveredBy reports whether every snapshot that covers the inodes of outer also covers those of
// inner.
func (t *tx) coveredBy(outer, inner cfs.VolumeID) (found bool) {
	t.lineage(inner, func(v schema.Volume) bool {
		found = v.ID == outer
		return !found && v.ScratchSince == 0
	})
	return found
}

// keepCovered precedes the move of a volume into another, which only a merge of two sites can make.
// The snapshots above a scratch volume that it enters go on preserving all existing files.
func (t *tx) keepCovered(id, parent cfs.VolumeID) {
	t.lineage(parent, func(v schema.Volume) bool {
		if v.ScratchSince != 0 && !t.contains(v.ID, id) {
			v.ScratchSince = t.Index
			t.putVolume(&v)
		}
		return true
	})
}
