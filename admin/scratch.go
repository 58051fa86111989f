package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// ScratchVolumes is the list of a cluster's scratch volumes.
type ScratchVolumes struct {
	byPath []cfs.Volume
}

// ScratchVolumes returns the present scratch volumes.
func (c *Client) ScratchVolumes(ctx context.Context) (all ScratchVolumes, err error) {
	err = c.eachVolume(ctx, func(v *cfs.Volume) {
		if v.ScratchSince != 0 {
			all.byPath = append(all.byPath, *v)
		}
	})
	slices.SortFunc(all.byPath, func(a, b cfs.Volume) int { return cmp.Compare(a.Path, b.Path) })
	return all, err
}

// LeftOutOf returns the present paths of the volumes that a snapshot has left out.
func (sv ScratchVolumes) LeftOutOf(s *Snapshot) []string {
	paths := []string{}
	if cfs.IsReplicationSchedule(s.Schedule) {
		return paths
	}
	prefix := strings.TrimSuffix(s.Path, "/") + "/"
	i, _ := slices.BinarySearchFunc(sv.byPath, prefix, func(v cfs.Volume, p string) int { return cmp.Compare(v.Path, p) })
	for ; i < len(sv.byPath) && strings.HasPrefix(sv.byPath[i].Path, prefix); i++ {
		if v := &sv.byPath[i]; v.ScratchSince < s.ID {
			paths = append(paths, v.Path)
		}
	}
	return paths
}
