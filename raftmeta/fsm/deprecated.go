package fsm

import "github.com/claudefs/claudefs/cfs"

// ReadOnlyVolumes returns cfs.Confinement.ReadOnly.
//
// Deprecated: Use [VolumeTree.ReadOnly], which lets grants share one read of the volumes.
func (s *Scope) ReadOnlyVolumes() []cfs.VolumeID {
	tree, err := ReadVolumeTree(s.vw.Base())
	s.vw.Fail(err)
	return tree.ReadOnly(s.grant)
}
