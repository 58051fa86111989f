package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// policies describes each volume, quota of a user or group, and grant of a site.
func (s *site) policies() tree {
	s.t.Helper()
	ctx, all := within(callTimeout), tree{}
	volumes, err := s.Admin.Volumes(ctx, "/")
	s.must(err)
	for _, v := range volumes {
		if v.State == cfs.VolumeRemoving.String() {
			continue
		}
		spec := admin.VolumeSpec{Quota: cfs.Quota{Bytes: v.QuotaBytes, Inodes: v.QuotaInodes}, Scratch: v.Scratch, InheritsQuotas: v.InheritsQuotas}
		all["volume "+v.Path] = describe(spec)
		owners, err := s.Admin.OwnerQuotas(ctx, &v)
		s.must(err)
		for _, o := range owners {
			if o.Quota != (cfs.Quota{}) {
				all[fmt.Sprintf("%v %d in %s", o.Kind, o.ID, v.Path)] = describe(o.Quota)
			}
		}
	}
	grants, err := s.Admin.Grants(ctx)
	s.must(err)
	for _, g := range grants {
		slices.Sort(g.ReadWrite)
		slices.Sort(g.ReadOnly)
		all["privileges of "+g.Name], g.Privileged = describe(*g.Privileged), nil
		all["grant "+g.Name] = describe(g)
	}
	return all
}

func describe(policy any) string { return fmt.Sprintf("%+v", policy) }

// checkPolicies checks that two drained sites are in the same mode, and that they have the same
// policies if they share them.
func (r *run) checkPolicies() {
	r.t.Helper()
	if r.conduit == nil || r.IDMap != "" {
		return
	}
	a, b := r.sites[0].replication(), r.sites[1].replication()
	if a.Policies != b.Policies {
		r.violated("the policies are %q at site a, and %q at site b", a.Policies, b.Policies)
	}
	if a.Policies != admin.PoliciesShared {
		return
	}
	if diff := r.sites[0].policies().diff(r.sites[1].policies()); diff != "" {
		r.violated("the sites have different policies:%s", diff)
	}
	for _, status := range []*admin.ReplicationStatus{a, b} {
		if status.PolicyDifferenceCount > 0 {
			r.violated("site %s reports differences after a wait: %q", status.Site, status.PolicyDifferences)
		}
	}
}

func (s *site) sharePolicies(ctx context.Context, share bool) error {
	return errorOf(s.Admin.SetReplication(ctx, admin.ReplicationSettings{SharePolicies: &share}))
}

func (s *site) switchPolicies(ctx context.Context, rng *rand.Rand) error {
	if s.has("policies") { // Its model needs shared policies.
		return nil
	}
	return s.sharePolicies(ctx, rng.IntN(3) > 0)
}
