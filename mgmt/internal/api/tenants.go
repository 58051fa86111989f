package api

import (
	"cmp"
	"path"
	"slices"
	"strconv"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

type changeReport struct {
	Message string `json:"message" doc:"For people. It may end with a warning."`
}

func reportChange(message string, err error) (*changeReport, error) {
	return &changeReport{message}, err
}

type grantList struct {
	Grants []admin.Grant `json:"grants"`
}

// listGrants omits the paths that the caller cannot see. It omits a grant that has no other paths,
// because its name is often that of its directory.
func listGrants(c *clusterCall, _ *empty) (*grantList, error) {
	v := c.view()
	hidden := func(dir string) bool { return !v.shows(dir) }
	grants, err := c.Grants(c.ctx)
	for i := range grants {
		g := &grants[i]
		g.ReadWrite, g.ReadOnly = slices.DeleteFunc(g.ReadWrite, hidden), slices.DeleteFunc(g.ReadOnly, hidden)
	}
	grants, err = v.visible(grants, err, func(g *admin.Grant) bool { return v.all || len(g.ReadWrite)+len(g.ReadOnly) > 0 })
	return &grantList{grants}, err
}

type rateRequest struct {
	Ops   *uint64 `json:"ops_per_second,omitempty" doc:"0 is no limit. If it is absent, the limit stays as it is."`
	Bytes *uint64 `json:"bytes_per_second,omitempty" doc:"0 is no limit. If it is absent, the limit stays as it is."`
}

// apply returns the limit that results from the request.
func (r *rateRequest) apply(old admin.RateLimit) admin.RateLimit {
	return admin.RateLimit{Ops: *cmp.Or(r.Ops, &old.Ops), Bytes: *cmp.Or(r.Bytes, &old.Bytes)}
}

type grantNameRequest struct {
	Name string `json:"name"`
}

type grantRequest struct {
	grantNameRequest
	ReadWrite  []string `json:"rw,omitempty" doc:"All writable directories. If it is absent, they stay as they are."`
	ReadOnly   []string `json:"ro,omitempty" doc:"All read-only directories. If it is absent, they stay as they are."`
	Privileged *bool    `json:"privileged,omitempty" doc:"Whether its clients may make device nodes, file capabilities and set-ID files of ID 0. If it is absent, a new grant's may not, and another stays as it is."`
	rateRequest
}

func createGrant(c *clusterCall, in *grantRequest) (*changeReport, error) {
	g := admin.Grant{Name: in.Name, ReadWrite: in.ReadWrite, ReadOnly: in.ReadOnly, Limit: in.apply(admin.RateLimit{}), Privileged: in.Privileged}
	return reportChange(c.CreateGrant(c.ctx, g))
}

func setGrant(c *clusterCall, in *grantRequest) (*changeReport, error) {
	grants, err := c.Grants(c.ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(grants, func(g admin.Grant) bool { return g.Name == in.Name })
	if i < 0 {
		return nil, cfs.Errorf("", cfs.NotFound, "there is no grant %.64q", in.Name)
	}
	g := admin.Grant{Name: in.Name, ReadWrite: in.ReadWrite, ReadOnly: in.ReadOnly, Limit: in.apply(grants[i].Limit), Privileged: in.Privileged}
	switch {
	case in.ReadWrite == nil && in.ReadOnly == nil:
		return reportChange(c.SetGrant(c.ctx, g))
	case in.ReadWrite == nil:
		g.ReadWrite = grants[i].ReadWrite
	case in.ReadOnly == nil:
		g.ReadOnly = grants[i].ReadOnly
	}
	if len(g.ReadWrite)+len(g.ReadOnly) == 0 { // SetGrant would keep all paths.
		return nil, cfs.Errorf("", cfs.Usage, "a grant needs at least one path: remove the grant instead")
	}
	return reportChange(c.SetGrant(c.ctx, g))
}

func removeGrant(c *clusterCall, in *grantNameRequest) (*changeReport, error) {
	return reportChange(c.RemoveGrant(c.ctx, in.Name))
}

type limitList struct {
	Limits []admin.ClientLimit `json:"limits"`
}

func listLimits(c *clusterCall, _ *empty) (*limitList, error) {
	limits, err := c.ClientLimits(c.ctx)
	return &limitList{limits}, err
}

type limitRequest struct {
	Key string `json:"key" doc:"The ID of a client's or a gateway's key."`
	rateRequest
}

func setLimit(c *clusterCall, in *limitRequest) (*changeReport, error) {
	l := admin.ClientLimit{Key: in.Key}
	limits, err := c.ClientLimits(c.ctx)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(limits, func(old admin.ClientLimit) bool { return old.Key == in.Key }); i >= 0 {
		l = limits[i]
	}
	l.Limit = in.apply(l.Limit)
	return reportChange(c.SetClientLimit(c.ctx, l))
}

type ownerList struct {
	Owners []admin.OwnerUsage `json:"owners"`
}

// listOwners shows a user only the defaults, and its own usage and that of its groups.
func listOwners(c *clusterCall, in *pathRequest) (*ownerList, error) {
	// The listing makes a hidden volume look like a missing one.
	list, err := listVolumes(c, nil)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.Volumes, func(v admin.Volume) bool { return v.Path == path.Clean(in.Path) })
	if i < 0 {
		return nil, cfs.Errorf("", cfs.NotFound, "there is no volume %.256q", in.Path)
	}
	v, cred := c.view(), c.call.caller.cred()
	own := map[string][]uint32{cfs.OwnerUser.String(): {cred.UID}, cfs.OwnerGroup.String(): append([]uint32{cred.GID}, cred.Groups...)}
	owners, err := c.OwnerUsage(c.ctx, &list.Volumes[i])
	owners, err = v.visible(owners, err, func(u *admin.OwnerUsage) bool {
		id, ok := parseOwner(u.Owner)
		return v.all || ok && (id == cfs.DefaultOwner || slices.Contains(own[u.Kind], id))
	})
	return &ownerList{owners}, err
}

func parseOwner(text string) (id uint32, ok bool) {
	if text == "default" {
		return cfs.DefaultOwner, true
	}
	n, err := strconv.ParseUint(text, 10, 32)
	return uint32(n), err == nil && uint32(n) != cfs.DefaultOwner
}

type ownerRequest struct {
	pathRequest
	Kind  string `json:"kind" enum:"user,group"`
	Owner string `json:"owner" doc:"A numeric ID, or \"default\" for each owner without a quota."`
}

// stored returns the owner's current quota.
func (r *ownerRequest) stored(c *clusterCall) (cfs.OwnerQuota, error) {
	id, ok := parseOwner(r.Owner)
	o := cfs.OwnerQuota{Kind: cfs.OwnerUser, ID: id}
	if !ok {
		return o, cfs.Errorf("", cfs.Usage, `invalid owner %.64q: want a numeric ID or "default"`, r.Owner)
	}
	if r.Kind == cfs.OwnerGroup.String() {
		o.Kind = cfs.OwnerGroup
	}
	v, err := c.Volume(c.ctx, r.Path)
	if err != nil {
		return o, err
	}
	all, err := c.OwnerQuotas(c.ctx, v)
	if i := slices.IndexFunc(all, func(row cfs.OwnerQuota) bool { return row.Position() == o.Position() }); i >= 0 {
		o = all[i]
	}
	return o, err
}

type ownerQuotaRequest struct {
	ownerRequest
	Bytes  *uint64 `json:"quota_bytes,omitempty" doc:"0 is no limit, despite a default. If it is absent, the limit stays as it is."`
	Inodes *uint64 `json:"quota_inodes,omitempty" doc:"0 is no limit, despite a default. If it is absent, the limit stays as it is."`
}

func setOwnerQuota(c *clusterCall, in *ownerQuotaRequest) (empty, error) {
	if in.Bytes == nil && in.Inodes == nil {
		return empty{}, cfs.Errorf("", cfs.Usage, "give a new byte quota, inode quota or both")
	}
	o, err := in.stored(c)
	if err != nil {
		return empty{}, err
	}
	if in.Bytes != nil {
		o.Quota.Bytes = cmp.Or(*in.Bytes, cfs.NoLimit)
	}
	if in.Inodes != nil {
		o.Quota.Inodes = cmp.Or(*in.Inodes, cfs.NoLimit)
	}
	return empty{}, c.SetOwnerQuota(c.ctx, in.Path, o, admin.Options{})
}

func removeOwnerQuota(c *clusterCall, in *ownerRequest) (empty, error) {
	o, err := in.stored(c)
	if err != nil {
		return empty{}, err
	}
	if o.Quota == (cfs.Quota{}) {
		return empty{}, cfs.Errorf("", cfs.NotFound, "%s %s has no quota of its own in %q", in.Kind, in.Owner, in.Path)
	}
	o.Quota = cfs.Quota{}
	return empty{}, c.SetOwnerQuota(c.ctx, in.Path, o, admin.Options{})
}
