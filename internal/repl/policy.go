package repl

import (
	"cmp"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// MaxPolicyBatch bounds the policies of one PolicyUpdate or Step.
const MaxPolicyBatch = 256

// PolicyEpoch counts how often a pair has switched between separate and shared policies. Both sites
// take the higher one.
type PolicyEpoch uint64

// Shared reports whether quotas and grants replicate.
func (e PolicyEpoch) Shared() bool { return e%2 == 1 }

// PolicyKey names a grant, the quota of a volume, or that of an owner in a volume.
type PolicyKey struct {
	Grant string
	Dir   cfs.Ino       // the volume's root; 0 for a grant
	Kind  cfs.OwnerKind // 0 unless it names an owner
	ID    uint32
}

// IsVolume reports whether the key names a volume's own policy.
func (k PolicyKey) IsVolume() bool { return k.Dir != 0 && k.Kind == 0 }

// Compare orders keys: grants first, and then each volume followed by its owners.
func (k PolicyKey) Compare(o PolicyKey) int {
	return cmp.Or(cmp.Compare(k.Dir, o.Dir), cmp.Compare(k.Kind, o.Kind), cmp.Compare(k.ID, o.ID), cmp.Compare(k.Grant, o.Grant))
}

// Vector is a version vector: the time of each site's last write that a value includes.
type Vector = [2]uint64

// Covers reports whether a includes every write in b.
func Covers(a, b Vector) bool { return Join(a, b) == a }

// Policy is a quota or a grant, in terms that both sites understand.
type Policy struct {
	PolicyKey
	// Version is zero if the policy has not changed while the sites shared policies.
	Version Vector
	// Since is the version at which a grant or volume with this key was last removed.
	Since Vector
	// Removed is set if the grant or the volume does not exist.
	Removed bool

	Quota             cfs.Quota
	Scratch, Inherits bool // see cfs.Volume

	Limit        cfs.RateLimit
	Paths        []GrantPath
	Ancestors    []cfs.GrantAncestor
	Unprivileged bool // see cfs.Grant
}

// Regain records that a site has added a directory to a grant after the grant had lost one. The
// directory may have been outside the grant in between.
type Regain struct {
	Root  cfs.Ino
	After Vector // the version of the last loss before that
}

// Code implements Message.
func (x *Regain) Code(c *Codec) {
	Uint(c, &x.Root)
	Uint(c, &x.After[0])
	Uint(c, &x.After[1])
}

// GrantPath is a cfs.GrantVolume without the volume's ID, which belongs to one site.
type GrantPath struct {
	Root cfs.Ino
	Path string
	Mode cfs.GrantMode // read-only or writable
}

// Code implements Message.
func (p *Policy) Code(c *Codec) {
	c.String(&p.Grant)
	Uint(c, &p.Dir)
	Uint(c, &p.Kind)
	Uint(c, &p.ID)
	c.Flags(&p.Removed, &p.Scratch, &p.Inherits, &p.Unprivileged)
	for _, v := range [...]*uint64{&p.Version[0], &p.Version[1], &p.Since[0], &p.Since[1], &p.Quota.Bytes, &p.Quota.Inodes, &p.Limit.Ops, &p.Limit.Bytes} {
		Uint(c, v)
	}
	List(c, &p.Paths, func(g *GrantPath, c *Codec) {
		Uint(c, &g.Root)
		c.String(&g.Path)
		Uint(c, &g.Mode)
	})
	List(c, &p.Ancestors, func(a *cfs.GrantAncestor, c *Codec) {
		Uint(c, &a.Ino)
		c.String(&a.Path)
	})
}

// Valid reports whether a site can have written the policy.
func (p *Policy) Valid() bool {
	validPath := func(name string, i cfs.Ino) bool {
		return ValidIno(i) && len(name) <= cfs.MaxGrantPath && name == path.Clean("/"+name)
	}
	switch {
	case max(p.Version[0], p.Version[1], p.Since[0], p.Since[1]) > math.MaxInt64:
		return false
	case p.Dir != 0:
		return ValidIno(p.Dir) && p.Grant == "" && p.Kind <= cfs.OwnerGroup && (p.Kind != 0 || p.ID == 0) && len(p.Paths)+len(p.Ancestors) == 0 && !p.Unprivileged
	}
	return cfs.ValidName(p.Grant) && p.Kind == 0 && p.ID == 0 && len(p.Paths) <= MaxGrantPaths && len(p.Ancestors) <= 2*cfs.MaxGrantAncestors &&
		!slices.ContainsFunc(p.Ancestors, func(a cfs.GrantAncestor) bool { return !validPath(a.Path, a.Ino) }) &&
		!slices.ContainsFunc(p.Paths, func(g GrantPath) bool {
			return !validPath(g.Path, g.Root) || g.Mode != cfs.GrantReadOnly && g.Mode != cfs.GrantReadWrite
		})
}

// MaxGrantPaths bounds Policy.Paths.
const MaxGrantPaths = cfs.MaxGrantVolumes

// Unset reports whether the site has neither a value nor a version for the key. Inherits does not
// count, because a replicated volume is created with it.
func (p *Policy) Unset() bool {
	return p.Version == Vector{} && (p.Removed || p.Dir != 0 && p.Quota == cfs.Quota{} && !p.Scratch)
}

// SameValue reports whether two normalized policies have the same effect.
func (p *Policy) SameValue(o *Policy) bool {
	return p.Removed == o.Removed && p.Quota == o.Quota && p.Scratch == o.Scratch && p.Inherits == o.Inherits && p.Limit == o.Limit &&
		p.Unprivileged == o.Unprivileged && slices.Equal(p.Paths, o.Paths) && slices.Equal(p.Ancestors, o.Ancestors)
}

// Same is like SameValue, but also compares the versions.
func (p *Policy) Same(o *Policy) bool {
	return p.Version == o.Version && p.Since == o.Since && p.SameValue(o)
}

// Normalize sorts a grant's lists, and keeps one ancestor for each path that leads to a volume.
func (p *Policy) Normalize() {
	slices.SortFunc(p.Paths, func(a, b GrantPath) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Root, b.Root)) })
	p.Ancestors = slices.DeleteFunc(slices.Clone(p.Ancestors), func(a cfs.GrantAncestor) bool {
		return a.Path != "/" && !slices.ContainsFunc(p.Paths, func(g GrantPath) bool { return strings.HasPrefix(g.Path, a.Path+"/") })
	})
	slices.SortStableFunc(p.Ancestors, func(a, b cfs.GrantAncestor) int { return cmp.Compare(a.Path, b.Path) })
	p.Ancestors = slices.CompactFunc(p.Ancestors, func(a, b cfs.GrantAncestor) bool { return a.Path == b.Path })
}

// Mode returns the mode with which a grant lists a directory.
func (p *Policy) Mode(root cfs.Ino) (mode cfs.GrantMode) {
	for _, g := range p.Paths {
		if g.Root == root {
			mode = max(mode, g.Mode)
		}
	}
	return mode
}

// LowerLimit returns the lower of two limits, where zero stands for a fallback, and a fallback of
// zero for no limit.
func LowerLimit(a, b, fallback uint64) uint64 {
	if cmp.Or(cmp.Compare(cmp.Or(a, fallback, cfs.NoLimit), cmp.Or(b, fallback, cfs.NoLimit)), cmp.Compare(a, b)) < 0 {
		return a
	}
	return b
}

// LowerQuota applies LowerLimit to both limits.
func LowerQuota(a, b, fallback cfs.Quota) cfs.Quota {
	return cfs.Quota{Bytes: LowerLimit(a.Bytes, b.Bytes, fallback.Bytes), Inodes: LowerLimit(a.Inodes, b.Inodes, fallback.Inodes)}
}

// PolicyUpdate is the Value of a cfs.OpMergePolicy.
type PolicyUpdate struct {
	// Pairing and Epoch must be those of the site, or the operation is cfs.NoLease.
	Pairing uint64
	Epoch   PolicyEpoch
	// Now replaces Was, element by element. The operation is cfs.Conflict if the site has another
	// policy. For a grant, only the versions can differ.
	Was, Now []Policy
	// Doubt ends the site's doubt if it equals PolicyState.Doubt.
	Doubt uint64
}

// Code implements Message.
func (x *PolicyUpdate) Code(c *Codec) {
	Uint(c, &x.Pairing)
	Uint(c, &x.Epoch)
	List(c, &x.Was, (*Policy).Code)
	List(c, &x.Now, (*Policy).Code)
	Uint(c, &x.Doubt)
}

// PolicyState identifies a state of a site's policies.
type PolicyState struct {
	Epoch PolicyEpoch
	// Changes counts the changes. Counts compare only within one Epoch and Stream; see Outbox.
	Stream, Changes uint64
	// Position is that of the outbox's next entry.
	Position uint64
	// Doubt is not zero if the site was taken back in time or has discarded changes, and has not
	// merged the peer's policies since. A later version then need not be based on an earlier one.
	Doubt uint64
	// Outdated is set during a doubt if the site has discarded changes, or has missed a switch. A
	// grant that only this site has is then one of those changes, or was removed before that switch.
	Outdated bool
}

// Code implements Message.
func (x *PolicyState) Code(c *Codec) {
	Uint(c, &x.Epoch)
	for _, v := range [...]*uint64{&x.Stream, &x.Changes, &x.Position, &x.Doubt} {
		Uint(c, v)
	}
	c.Flags(&x.Outdated)
}

// Continues reports whether x is old or a later state of the same history.
func (x PolicyState) Continues(old PolicyState) bool {
	return x.Epoch == old.Epoch && x.Stream == old.Stream && x.Changes >= old.Changes
}
