package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// CreateScratchVolume is like CreateVolume, but the snapshots and file backups of the directories
// above the volume leave it out. The directory may be a volume already, which keeps the limits that
// quota does not set. If it is not empty, the error is of kind cfs.NotEmpty.
func (c *Client) CreateScratchVolume(ctx context.Context, dir string, quota cfs.Quota) (*Volume, error) {
	if err := c.awaitVolumes(ctx); err != nil {
		return nil, err
	}
	switch m, err := c.conn().BriefMap(ctx); {
	case err != nil:
		return nil, err
	case m.Level < cfs.LevelPolicies: // An older leader would ignore the flag.
		return nil, cfs.Errorf("", cfs.Unsupported, "scratch volumes need feature level %d, but the cluster is at level %d: "+
			`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelPolicies, m.Level)
	}
	return c.createVolume(ctx, dir, cfs.Op{Kind: cfs.OpSetVolume, Exclusive: true, Flags: cfs.VolumeScratch, Quota: quota}, Options{})
}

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
