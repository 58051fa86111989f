package dirsettings

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// ownerQuota has the values of a cfs.OwnerQuota.
type ownerQuota struct {
	volume
	Kind cfs.OwnerKind `json:"kind"`
	ID   uint32        `json:"id"`
}

type grant struct {
	Name         string          `json:"name"`
	ReadWrite    []Escaped       `json:"rw,omitempty"`
	ReadOnly     []Escaped       `json:"ro,omitempty"`
	Limit        admin.RateLimit `json:"limit"`
	Unprivileged bool            `json:"unprivileged,omitempty"`
}

// saveTenants adds the user and group quotas of the volumes in dir, and the grants with their paths
// in it.
func (s *Settings) saveTenants(ctx context.Context, a *admin.Client, dir string, volumes []admin.Volume) error {
	for _, v := range volumes {
		rel, ok := Relative(dir, v.Path)
		if !ok || v.State == cfs.VolumeRemoving.String() {
			continue
		}
		owners, err := a.OwnerQuotas(ctx, &v)
		if err != nil && !errors.Is(err, cfs.Stale) {
			return err
		}
		for _, o := range owners {
			if o.Quota != (cfs.Quota{}) {
				s.Owners = append(s.Owners, ownerQuota{volume{Path: rel, QuotaBytes: o.Quota.Bytes, QuotaInodes: o.Quota.Inodes}, o.Kind, o.ID})
			}
		}
	}
	within := func(paths []string) (kept []Escaped) {
		for _, name := range paths {
			if rel, ok := Relative(dir, name); ok {
				kept = append(kept, rel)
			}
		}
		return kept
	}
	grants, err := a.Grants(ctx)
	for _, g := range grants {
		if saved := (grant{g.Name, within(g.ReadWrite), within(g.ReadOnly), g.Limit, !*g.Privileged}); saved.ReadWrite != nil || saved.ReadOnly != nil {
			s.Grants = append(s.Grants, saved)
		}
	}
	return err
}
