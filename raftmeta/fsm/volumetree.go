package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// VolumeTree is the nesting of the volumes in one state. It is immutable.
type VolumeTree struct {
	parent   map[cfs.VolumeID]cfs.VolumeID
	children map[cfs.VolumeID][]cfs.VolumeID
}

// ReadVolumeTree reads every volume once.
func ReadVolumeTree(r Reader) (*VolumeTree, error) {
	t := inspect(r)
	tree := &VolumeTree{map[cfs.VolumeID]cfs.VolumeID{}, map[cfs.VolumeID][]cfs.VolumeID{}}
	txn.List(&t.View, schema.PrefixVolume, schema.DecodeVolume, func(v schema.Volume) {
		tree.parent[v.ID] = v.Parent
		if v.ID != 0 {
			tree.children[v.Parent] = append(tree.children[v.Parent], v.ID)
		}
	})
	return tree, t.Err()
}

// ReadOnly returns cfs.Confinement.ReadOnly for a grant. It takes time in proportion to the result.
func (vt *VolumeTree) ReadOnly(g *cfs.Grant) (ids []cfs.VolumeID) {
	var roots, writable []cfs.VolumeID
	for _, v := range g.Volumes {
		if v.Mode == cfs.GrantReadWrite {
			writable = append(writable, v.Volume)
		} else if _, exists := vt.parent[v.Volume]; exists && !slices.Contains(roots, v.Volume) {
			roots = append(roots, v.Volume)
		}
	}
	for _, id := range roots {
		if !vt.within(id, writable) {
			ids = append(ids, id)
		}
	}
	// The search is breadth-first. It stops at each listed volume, which has been decided above.
	for i := 0; i < len(ids); i++ {
		for _, child := range vt.children[ids[i]] {
			if !slices.Contains(roots, child) && !slices.Contains(writable, child) {
				ids = append(ids, child)
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// within reports whether a volume is one of outer, or is nested in one.
func (vt *VolumeTree) within(id cfs.VolumeID, outer []cfs.VolumeID) bool {
	for ; !slices.Contains(outer, id); id = vt.parent[id] {
		if id == 0 {
			return false
		}
	}
	return true
}
