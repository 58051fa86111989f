package api

import (
	"cmp"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

type volumeList struct {
	Volumes []admin.Volume `json:"volumes"`
}

func listVolumes(c *clusterCall, _ *empty) (*volumeList, error) {
	v := c.view()
	volumes, err := c.Volumes(c.ctx, "/")
	volumes, err = v.visible(volumes, err, func(vol *admin.Volume) bool { return v.shows(vol.Path) })
	return &volumeList{volumes}, err
}

type pathRequest struct {
	Path string `json:"path" doc:"A directory: an absolute path in the cluster."`
}

type quotaRequest struct {
	pathRequest
	Bytes  *uint64 `json:"quota_bytes,omitempty" doc:"0 is no limit. If it is absent, the limit stays as it is."`
	Inodes *uint64 `json:"quota_inodes,omitempty" doc:"0 is no limit. If it is absent, the limit stays as it is."`
}

// apply returns the quota that results from the request.
func (r *quotaRequest) apply(old cfs.Quota) cfs.Quota {
	return cfs.Quota{Bytes: *cmp.Or(r.Bytes, &old.Bytes), Inodes: *cmp.Or(r.Inodes, &old.Inodes)}
}

func createVolume(c *clusterCall, in *quotaRequest) (*admin.Volume, error) {
	return c.CreateVolume(c.ctx, in.Path, in.apply(cfs.Quota{}), admin.Options{})
}

func setQuota(c *clusterCall, in *quotaRequest) (*admin.Volume, error) {
	old, err := c.Volume(c.ctx, in.Path)
	if err != nil {
		return nil, err
	}
	return c.SetQuota(c.ctx, in.Path, in.apply(cfs.Quota{Bytes: old.QuotaBytes, Inodes: old.QuotaInodes}))
}

func removeVolume(c *clusterCall, in *pathRequest) (*admin.Volume, error) {
	return c.RemoveVolume(c.ctx, in.Path, admin.Options{})
}

type snapshotList struct {
	Snapshots []listedSnapshot `json:"snapshots"`
}

type listedSnapshot struct {
	admin.Snapshot
	Mounts admin.SnapshotMounts `json:"mounts"`
}

func listSnapshots(c *clusterCall, _ *empty) (*snapshotList, error) {
	v := c.view()
	snapshots, err := c.Snapshots(c.ctx, "")
	snapshots, err = v.visible(snapshots, err, func(s *admin.Snapshot) bool { return v.shows(s.Path) && v.lists(s.Path) })
	if err != nil {
		return nil, err
	}
	mounted, err := c.MountedSnapshots(c.ctx)
	list := &snapshotList{}
	for _, s := range snapshots {
		list.Snapshots = append(list.Snapshots, listedSnapshot{s, mounted.Of(&s)})
	}
	return list, err
}

type nameRequest struct {
	pathRequest
	Name string `json:"name"`
}

func createSnapshot(c *clusterCall, in *nameRequest) (*admin.Snapshot, error) {
	return c.CreateSnapshot(c.ctx, in.Path, in.Name)
}

func deleteSnapshot(c *clusterCall, in *nameRequest) (*admin.Snapshot, error) {
	return c.DeleteSnapshot(c.ctx, in.Path, in.Name)
}

type scheduleList struct {
	Schedules []admin.Schedule `json:"schedules"`
}

func listSchedules(c *clusterCall, _ *empty) (*scheduleList, error) {
	v := c.view()
	schedules, err := c.Schedules(c.ctx, "")
	schedules, err = v.visible(schedules, err, func(s *admin.Schedule) bool { return v.shows(s.Path) && v.lists(s.Path) })
	return &scheduleList{schedules}, err
}

type scheduleRequest struct {
	nameRequest
	Every        time.Duration `json:"every_ns"`
	Keep         int           `json:"keep" doc:"How many of the newest snapshots stay."`
	MountedLimit time.Duration `json:"mounted_limit_ns,omitempty" doc:"How long an older snapshot stays while it is mounted. The default is 7 days."`
}

func setSchedule(c *clusterCall, in *scheduleRequest) (*admin.Schedule, error) {
	s := admin.Schedule{Path: in.Path, Name: in.Name, Every: in.Every, Keep: in.Keep, MountedLimit: in.MountedLimit}
	return &s, c.SetSchedule(c.ctx, s)
}

func removeSchedule(c *clusterCall, in *nameRequest) (empty, error) {
	return empty{}, c.RemoveSchedule(c.ctx, in.Path, in.Name)
}
