package admin

import (
	"context"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// maxNamedVolumes limits the volumes that get a warning of their own.
const maxNamedVolumes = 8

// nearQuota reports whether at most a tenth of a quota is left. A write fails before the last byte.
func nearQuota(used, quota uint64) bool { return quota > 0 && used >= quota-quota/10 }

// fullVolumes returns the volumes that are at or near a quota.
func fullVolumes(ctx context.Context, c *conn.Conn) (full []cfs.Volume, err error) {
	for q := (&cfs.Query{Kind: cfs.QueryVolumes}); ; {
		a, err := c.Query(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, v := range a.Volumes {
			if q.Off = uint64(v.ID) + 1; nearQuota(v.Bytes, v.Quota.Bytes) || nearQuota(v.Inodes, v.Quota.Inodes) {
				full = append(full, v)
			}
		}
		if !a.More || len(a.Volumes) == 0 {
			return full, nil
		}
	}
}

func (h *Health) checkQuotas(v *survey) {
	if v.volumesErr != nil && cfs.KindOf(v.volumesErr) != cfs.Denied {
		h.report(healthcheck.StatusIncomplete, "cannot check the quotas: %s", printable.Error(v.volumesErr))
	}
	for _, volume := range v.fullVolumes[:min(len(v.fullVolumes), maxNamedVolumes)] {
		check := func(used, quota uint64, limit string) {
			if nearQuota(used, quota) {
				h.report(healthcheck.QuotaNear, "volume %q has used %s of its quota of %s", volume.Path, units.Percent(used, quota), limit).Path = volume.Path
			}
		}
		check(volume.Bytes, volume.Quota.Bytes, units.Format(volume.Quota.Bytes))
		check(volume.Inodes, volume.Quota.Inodes, units.Count(volume.Quota.Inodes, "inode"))
	}
	if n := len(v.fullVolumes); n > maxNamedVolumes {
		h.report(healthcheck.QuotaNear, "%d volumes are at or near a quota, and only the first %d are shown", n, maxNamedVolumes).NextStep = `See "cfs admin volume list".`
	}
}
