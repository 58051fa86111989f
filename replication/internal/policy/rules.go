package policy

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// outcome says which of two policies wins.
type outcome uint8

const (
	mineWins outcome = iota
	theirsWins
	concurrent // the narrower value wins; this includes equal versions
)

// order compares the versions of two policies. The later version of a site in doubt need not be
// based on the earlier one.
func order(mine, theirs *repl.Policy, myDoubt, theirDoubt bool) outcome {
	switch {
	case theirs.Unset():
		return mineWins
	case mine.Unset():
		return theirsWins
	case mine.Version == theirs.Version:
	case repl.Covers(mine.Version, theirs.Version) && !myDoubt:
		return mineWins
	case repl.Covers(theirs.Version, mine.Version) && !theirDoubt:
		return theirsWins
	}
	return concurrent
}

// joined returns the policy with the key of two concurrent ones, the version that includes both,
// and no value.
func joined(a, b *repl.Policy) repl.Policy {
	p := repl.Policy{PolicyKey: a.PolicyKey, Version: repl.Join(a.Version, b.Version), Since: repl.Join(a.Since, b.Since)}
	if p.Version == (repl.Vector{}) && !a.SameValue(b) {
		p.Version = repl.Vector{1, 1} // The result must not count as unset.
	}
	return p
}

// voided returns a quota as it is after the removal of its volume at a version.
func voided(p repl.Policy, since repl.Vector) repl.Policy {
	if p.IsVolume() {
		p.Since = since
	}
	if since != (repl.Vector{}) && !p.Unset() && repl.Covers(since, p.Version) {
		p.Version, p.Quota, p.Scratch = since, cfs.Quota{}, false
	}
	return p
}

// lowerQuota merges two concurrent quotas.
func lowerQuota(a, b *repl.Policy, fallback cfs.Quota) repl.Policy {
	p := joined(a, b)
	p.Quota, p.Scratch = repl.LowerQuota(a.Quota, b.Quota, fallback), a.Scratch || b.Scratch
	p.Inherits = a.Inherits || b.Inherits
	return p
}

// uninterrupted returns the part of a grant that its site has allowed ever since a version. The
// other site must follow a loss of access even if it has been reversed, because the stream still
// brings the data from in between.
func (x record) uninterrupted(since repl.Vector) *repl.Policy {
	if !repl.Covers(since, x.Since) {
		return &repl.Policy{PolicyKey: x.PolicyKey, Version: x.Version, Since: x.Since, Removed: true}
	}
	x.Paths = slices.DeleteFunc(slices.Clone(x.Paths), func(g repl.GrantPath) bool {
		return slices.ContainsFunc(x.regained, func(r repl.Regain) bool { return r.Root == g.Root && !repl.Covers(since, r.After) })
	})
	return &x.Policy
}

// intersection computes what two grants of one name both allow.
type intersection struct {
	// roots returns the roots of the volumes that contain a directory.
	roots func(cfs.Ino) []cfs.Ino
	// prefer decides between two entries that have the same path or the same root.
	prefer func(repl.GrantPath) bool
	// twins makes directories count as one if each site has made its own for the same path.
	twins bool
}

// mode returns what a grant allows for an entry of the other grant.
func (x intersection) mode(grant, other *repl.Policy, e repl.GrantPath) cfs.GrantMode {
	mode := grant.Mode(e.Root)
	for _, root := range x.roots(e.Root) {
		mode = max(mode, grant.Mode(root))
	}
	for _, twin := range grant.Paths {
		if x.twins && twin.Path == e.Path && twin.Root.Site() != e.Root.Site() && other.Mode(twin.Root) == cfs.GrantNone {
			mode = max(mode, twin.Mode)
		}
	}
	return mode
}

// of returns the intersection, with the version that includes both.
func (x intersection) of(a, b *repl.Policy) repl.Policy {
	p := joined(a, b)
	if p.Removed = a.Removed || b.Removed; p.Removed {
		return p
	}
	p.Unprivileged = a.Unprivileged || b.Unprivileged
	p.Limit = cfs.RateLimit{Ops: repl.LowerLimit(a.Limit.Ops, b.Limit.Ops, 0), Bytes: repl.LowerLimit(a.Limit.Bytes, b.Limit.Bytes, 0)}
	var both []repl.GrantPath
	for _, pair := range [][2]*repl.Policy{{a, b}, {b, a}} {
		for _, e := range pair[0].Paths {
			if e.Mode = min(e.Mode, x.mode(pair[1], pair[0], e)); e.Mode != cfs.GrantNone {
				both = append(both, e)
			}
		}
	}
	rank := func(e repl.GrantPath) int {
		if x.prefer(e) {
			return 0
		}
		return 1
	}
	slices.SortFunc(both, func(e, f repl.GrantPath) int {
		return cmp.Or(cmp.Compare(rank(e), rank(f)), cmp.Compare(e.Path, f.Path), cmp.Compare(e.Root, f.Root), cmp.Compare(e.Mode, f.Mode))
	})
	for _, e := range both {
		if len(p.Paths) < repl.MaxGrantPaths && !slices.ContainsFunc(p.Paths, func(f repl.GrantPath) bool { return f.Path == e.Path || f.Root == e.Root }) {
			p.Paths = append(p.Paths, e)
		}
	}
	p.Ancestors = slices.Concat(a.Ancestors, b.Ancestors)
	if x.twins { // Both sites must choose the same one of a path.
		slices.SortFunc(p.Ancestors, func(e, f cfs.GrantAncestor) int { return cmp.Compare(e.Ino, f.Ino) })
	}
	p.Normalize()
	p.Ancestors = p.Ancestors[:min(len(p.Ancestors), cfs.MaxGrantAncestors)]
	return p
}
