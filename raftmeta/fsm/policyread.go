package fsm

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// maxPolicyLooks bounds the rows that one page of policies examines.
const maxPolicyLooks = 16 << 10

// Policies reads a site's quotas and grants as replication sees them. The Replica that it came from
// reports its failures.
type Policies struct {
	vw     *view
	grants []cfs.Grant
	byName map[string]*cfs.Grant // nil until load
}

// Policies returns a reader of the quotas and grants.
func (r Replica) Policies() *Policies { return &Policies{vw: &r.t.view} }

// Shared reports whether they replicate.
func (ps *Policies) Shared() bool { return ps.vw.features().policyEpoch.Shared() }

// State identifies the present policies.
func (ps *Policies) State() repl.PolicyState {
	vw, o := ps.vw, ps.vw.outboxState()
	return repl.PolicyState{
		Epoch: vw.features().policyEpoch, Stream: o.Stream, Position: o.Next, Changes: vw.Counter(schema.PolicyChanges), Doubt: vw.Counter(schema.PolicyDoubt),
		Outdated: vw.Counter(schema.PolicyOutdated) != 0,
	}
}

func (ps *Policies) load() {
	if ps.byName == nil {
		ps.grants, ps.byName = ps.vw.config().Grants(0, cfs.MaxGrants), map[string]*cfs.Grant{}
		for i := range ps.grants {
			ps.byName[ps.grants[i].Name] = &ps.grants[i]
		}
	}
}

// Grant returns the grant with a name, or nil.
func (ps *Policies) Grant(name string) *cfs.Grant {
	ps.load()
	return ps.byName[name]
}

// HasGrants reports whether there is any grant.
func (ps *Policies) HasGrants() bool { return len(ps.vw.config().Grants(0, 1)) > 0 }

// GrantsOf returns the modes with which grants list a directory, by their names.
func (ps *Policies) GrantsOf(dir cfs.Ino) map[string]cfs.GrantMode {
	modes := map[string]cfs.GrantMode{}
	ps.load()
	for i := range ps.grants {
		if g := &ps.grants[i]; slices.ContainsFunc(g.Volumes, func(v cfs.GrantVolume) bool { return v.Root == dir && v.Mode != cfs.GrantNone }) {
			p := grantPolicy(g)
			modes[g.Name] = p.Mode(dir)
		}
	}
	return modes
}

// grantPolicy returns the value of a grant. A volume that is being closed counts as lost.
func grantPolicy(g *cfs.Grant) repl.Policy {
	p := repl.Policy{PolicyKey: repl.PolicyKey{Grant: g.Name}, Limit: g.Limit, Ancestors: g.Ancestors, Unprivileged: g.Unprivileged}
	for _, v := range g.Volumes {
		// The volumes that it keeps come first, and may be listed again among those that it loses.
		if v.Mode == cfs.GrantNone || p.Mode(v.Root) != cfs.GrantNone || len(p.Paths) == repl.MaxGrantPaths {
			continue
		}
		if v.Mode == cfs.GrantClosing {
			v.Mode = cfs.GrantReadOnly
		}
		p.Paths = append(p.Paths, repl.GrantPath{Root: v.Root, Path: v.Path, Mode: v.Mode})
	}
	p.Normalize()
	return p
}

// Volume returns the ID and the state of the volume whose root is a directory. The state is 0 if
// there is none.
func (ps *Policies) Volume(dir cfs.Ino) (cfs.VolumeID, cfs.VolumeState) {
	n, ok := ps.vw.inode(dir)
	if !ok || !n.IsVolumeRoot {
		return 0, 0
	}
	return n.Volume, ps.vw.volume(n.Volume).State
}

// Roots returns the roots of the volumes that contain a directory.
func (ps *Policies) Roots(dir cfs.Ino) (roots []cfs.Ino) {
	if n, ok := ps.vw.inode(dir); ok {
		ps.vw.lineage(n.Volume, func(v schema.Volume) bool {
			if v.State < cfs.VolumeRemoving {
				roots = append(roots, v.Root)
			}
			return true
		})
	}
	return roots
}

func ownerOf(k repl.PolicyKey) cfs.OwnerQuota { return cfs.OwnerQuota{Kind: k.Kind, ID: k.ID} }

func keyAt(dir cfs.Ino, position uint64) repl.PolicyKey {
	return repl.PolicyKey{Dir: dir, Kind: cfs.OwnerKind(position >> 32), ID: uint32(position)}
}

// versionKey returns the key of a policy's version. It is nil if the volume does not exist.
func (ps *Policies) versionKey(k repl.PolicyKey) []byte {
	if k.Dir == 0 {
		return schema.GrantVersionKey(k.Grant)
	}
	if id, state := ps.Volume(k.Dir); state != 0 {
		return schema.QuotaVersionKey(id, ownerOf(k).Position())
	}
	return nil
}

func (ps *Policies) version(key []byte) (row schema.PolicyVersion) {
	if !ps.vw.Message(key, &row) || row.Pairing != ps.vw.Counter(schema.Pairing) || row.Epoch != ps.vw.features().policyEpoch {
		return schema.PolicyVersion{}
	}
	return row
}

// Get returns a policy.
func (ps *Policies) Get(k repl.PolicyKey) repl.Policy {
	p, key := repl.Policy{PolicyKey: k, Removed: true}, ps.versionKey(k)
	switch id, _ := ps.Volume(k.Dir); {
	case key == nil:
		return p
	case k.Kind != 0:
		p.Removed, p.Quota = false, ps.vw.ownerRow(id, ownerOf(k)).Quota
	case k.Dir != 0:
		v := ps.vw.volume(id)
		p.Removed, p.Quota, p.Scratch, p.Inherits = false, v.Quota, v.ScratchSince != 0, len(v.ChargedTo) > 0
	case ps.Grant(k.Grant) != nil:
		p = grantPolicy(ps.Grant(k.Grant))
	}
	row := ps.version(key)
	p.Version, p.Since = row.Version, row.Since
	return p
}

// Regained returns the directories that this site has added to a grant after it had lost one.
func (ps *Policies) Regained(k repl.PolicyKey) []repl.Regain {
	if k.Dir != 0 {
		return nil
	}
	return ps.version(ps.versionKey(k)).Regained
}

// Default returns the quota that applies where a policy's own is zero.
func (ps *Policies) Default(k repl.PolicyKey) cfs.Quota {
	if k.Kind == 0 || k.ID == 0 || k.ID == cfs.DefaultOwner {
		return cfs.Quota{}
	}
	k.ID = cfs.DefaultOwner
	return ps.Get(k).Quota
}

// policyTable is a range of rows from which the keys of policies follow.
type policyTable struct {
	prefix []byte
	// key returns the zero key for a row that stands for no policy.
	key func(k, v []byte) repl.PolicyKey
}

func (ps *Policies) quotaKey(id cfs.VolumeID, position uint64) repl.PolicyKey {
	if v, ok := txn.Load(&ps.vw.View, schema.VolumeKey(id), schema.DecodeVolume); ok && v.State < cfs.VolumeRemoving {
		return keyAt(v.Root, position)
	}
	return repl.PolicyKey{}
}

func (ps *Policies) ownerKey(k, v []byte) repl.PolicyKey {
	if o, ok := schema.DecodeOwner(v); ok && o.Quota != (cfs.Quota{}) {
		return ps.quotaKey(cfs.VolumeID(schema.Uint64(k[1:])), o.Position())
	}
	return repl.PolicyKey{}
}

func (ps *Policies) quotaVersionKey(k, _ []byte) repl.PolicyKey {
	return ps.quotaKey(cfs.VolumeID(schema.Uint64(k[2:])), schema.Uint64(k[10:]))
}

// tables returns all tables in the order of their rows.
func (ps *Policies) tables() []policyTable {
	return []policyTable{
		{[]byte{schema.PrefixOwner}, ps.ownerKey},
		{[]byte{schema.PrefixIdentity, schema.IdentityGrant}, func(_, v []byte) repl.PolicyKey {
			g, _ := schema.DecodeGrant(v)
			return repl.PolicyKey{Grant: g.Name}
		}},
		{schema.GrantVersionKey(""), func(k, _ []byte) repl.PolicyKey { return repl.PolicyKey{Grant: string(k[2:])} }},
		{schema.PairingKey(schema.PairingQuotaVersion), ps.quotaVersionKey},
		{[]byte{schema.PrefixVolume}, func(_, v []byte) repl.PolicyKey {
			row, _ := schema.DecodeVolume(v)
			return ps.quotaKey(row.ID, 0)
		}},
	}
}

// Keys returns a page of up to limit keys, and the position of the next page, or nil. Together the
// pages have all volumes and all policies that are not unset, some of them twice.
func (ps *Policies) Keys(from []byte, limit int) (keys []repl.PolicyKey, next []byte) {
	looks := 0
	for _, t := range ps.tables() {
		lo, hi := slices.MaxFunc([][]byte{from, t.prefix}, bytes.Compare), schema.After(t.prefix)
		if next != nil || bytes.Compare(lo, hi) >= 0 {
			continue
		}
		ps.vw.Scan(lo, hi, func(k, v []byte) bool {
			if looks++; looks > maxPolicyLooks || len(keys) == limit {
				next = bytes.Clone(k)
			} else if key := t.key(k, v); key != (repl.PolicyKey{}) {
				keys = append(keys, key)
			}
			return next == nil
		})
	}
	return keys, next
}

// KeysIn returns the keys of a volume and of its owners that are not unset, in order.
func (ps *Policies) KeysIn(dir cfs.Ino) []repl.PolicyKey {
	id, state := ps.Volume(dir)
	if state == 0 {
		return nil
	}
	keys := map[repl.PolicyKey]bool{{Dir: dir}: true}
	for _, t := range []policyTable{{schema.CountedKey(id), ps.ownerKey}, {schema.QuotaVersionsKey(id), ps.quotaVersionKey}} {
		ps.vw.Scan(t.prefix, schema.After(t.prefix), func(k, v []byte) bool {
			keys[t.key(k, v)] = true
			return true
		})
	}
	delete(keys, repl.PolicyKey{})
	return slices.SortedFunc(maps.Keys(keys), repl.PolicyKey.Compare)
}

// Limits returns the quotas of a volume and of its owners.
func (ps *Policies) Limits(dir cfs.Ino) (all []repl.Policy) {
	for _, k := range ps.KeysIn(dir) {
		if q := ps.Get(k).Quota; q != (cfs.Quota{}) {
			all = append(all, repl.Policy{PolicyKey: k, Quota: q})
		}
	}
	return all
}

// Changed returns the present policies for up to limit changes that follow a count. The removal of
// a volume appears as such, even if it exists again. ok is false if the changes are no longer
// known.
func (ps *Policies) Changed(after uint64, limit int) (all []repl.Policy, ok bool) {
	last := ps.vw.Counter(schema.PolicyChanges)
	for n := after; n < last && len(all) < limit; n++ {
		var p repl.Policy
		if !ps.vw.Message(schema.PolicyChangeKey(n+1), &p) {
			return nil, false
		}
		if !p.Removed {
			p = ps.Get(p.PolicyKey)
		}
		all = append(all, p)
	}
	return all, after <= last
}

// Restricts reports whether a directory is a volume with a quota or a grant.
func (ps *Policies) Restricts(dir cfs.Ino) bool {
	n, _ := ps.vw.inode(dir)
	return ps.vw.hasPolicy(cmp.Or(n, &schema.Inode{}))
}

func (vw *view) hasPolicy(n *schema.Inode) bool {
	return n.IsVolumeRoot && (vw.volume(n.Volume).Quota != cfs.Quota{} || vw.countedBelow(n.Volume) != 0 || vw.config().IsGranted(n.Volume))
}
