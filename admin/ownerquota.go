package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// SetOwnerQuota replaces the quota of a user or group in the volume at a path; see cfs.OwnerQuota
// and cfs.DefaultOwner. The first one makes the volume count its existing files, which Wait covers.
func (c *Client) SetOwnerQuota(ctx context.Context, dir string, o cfs.OwnerQuota, opt Options) error {
	if err := c.checkLevel(ctx, "user and group quotas", cfs.LevelTenants); err != nil {
		return err
	}
	v, err := c.volumeAt(ctx, dir)
	if err != nil {
		return err
	}
	err = c.changeVolumes(ctx, dir, nil, ops.SetOwnerQuota{Root: v.Root, OwnerKind: o.Kind, OwnerID: uint64(o.ID), Quota: o.Quota}.Op())
	for err == nil && opt.Wait {
		a, queryErr := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryOwnerQuotas, Ino: v.Root, Limit: 1})
		if queryErr != nil || len(a.Volumes) == 0 || a.Volumes[0].State == cfs.VolumeReady {
			return queryErr
		}
		opt.report(Progress{Text: fmt.Sprintf("counting the files of %q", dir)})
		err = conn.Sleep(ctx, conn.RetryPause)
	}
	return err
}

// OwnerQuotas returns the users and then the groups that have files or quotas in a volume, each
// followed by their default. It is empty if the volume has never had such a quota.
func (c *Client) OwnerQuotas(ctx context.Context, v *Volume) (all []cfs.OwnerQuota, _ error) {
	if m, err := c.conn().BriefMap(ctx); err != nil || !m.Volumes.OwnerQuotas {
		return nil, err
	}
	for q := (&cfs.Query{Kind: cfs.QueryOwnerQuotas, Ino: v.Ino}); ; q.Off = all[len(all)-1].Position() + 1 {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return nil, err
		}
		if all = append(all, a.OwnerQuotas...); !a.More || len(a.OwnerQuotas) == 0 {
			return all, nil
		}
	}
}

// OwnerUsage is the usage of a user or group in a volume, and the limits that apply to it.
type OwnerUsage struct {
	Kind        string `json:"kind" enum:"user,group"`
	Owner       string `json:"owner"` // a number, or "default"
	UsedBytes   uint64 `json:"used_bytes"`
	UsedInodes  uint64 `json:"used_inodes"`
	QuotaBytes  uint64 `json:"quota_bytes"` // 0 for no limit
	QuotaInodes uint64 `json:"quota_inodes"`
	OwnQuota    bool   `json:"own_quota"` // false if both limits are the default's
}

// OwnerUsage is like OwnerQuotas, with the defaults applied.
func (c *Client) OwnerUsage(ctx context.Context, v *Volume) ([]OwnerUsage, error) {
	all, err := c.OwnerQuotas(ctx, v)
	usage, defaults := make([]OwnerUsage, len(all)), map[cfs.OwnerKind]cfs.Quota{}
	for i, o := range slices.Backward(all) {
		owner := fmt.Sprint(o.ID)
		if o.ID == cfs.DefaultOwner {
			owner, defaults[o.Kind] = "default", o.Quota
		}
		q := o.Effective(defaults[o.Kind])
		usage[i] = OwnerUsage{o.Kind.String(), owner, o.Bytes, o.Inodes, q.Bytes, q.Inodes, o.Quota != cfs.Quota{}}
	}
	return usage, err
}
