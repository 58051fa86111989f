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

// ReadWindows answers a cfs.QueryWindows. It reads only the given files, which are in order, unless
// they are nil or the result is Unsteady.
//
// Deprecated: Use [RestripePolicy.Read], which lets queries share one read of the groups.
func ReadWindows(r Reader, m *cfs.Map, q *cfs.Query, only []cfs.Ino) (*WindowPage, error) {
	p, err := ReadRestripePolicy(r, m)
	if err != nil {
		return &WindowPage{}, err
	}
	if !p.Steady {
		only = nil
	}
	windows := *q
	windows.Kind = cfs.QueryWindows
	return p.Read(r, &windows, only)
}
