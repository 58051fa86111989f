package merge

import (
	"cmp"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// If the sites share policies, quotas and grants are no settings of one site. Package policy merges
// them. The planner only keeps them with their files when directories merge.

// grantsOf returns the grants that list a directory at this site and at the peer.
func (p *Planner) grantsOf(n *node) (grants [2]map[string]cfs.GrantMode) {
	if p.policies.Shared() && n.is(cfs.ModeDir) {
		if grants[0] = p.policies.GrantsOf(n.ino()); p.PeerGrants != nil {
			grants[1] = p.PeerGrants(n.ino())
		}
	}
	return grants
}

func (p *Planner) isGranted(n *node) bool {
	grants := p.grantsOf(n)
	return len(grants[0])+len(grants[1]) > 0
}

// sameGrants reports whether no grant gains entries if two directories merge. Each site may have
// made the same grant for its own directory; the grant then gets the lower of the two modes.
func (p *Planner) sameGrants(x, y *node) bool {
	of := [2][2]map[string]cfs.GrantMode{p.grantsOf(x), p.grantsOf(y)}
	for i := range of {
		for site, grants := range of[i] {
			for name, mode := range grants {
				if same, other := of[1-i][site][name], of[1-i][1-site][name]; same != mode && (same != cfs.GrantNone || other == cfs.GrantNone) {
					return false
				}
			}
		}
	}
	return true
}

// missedPolicy reports whether a write of a volume's register has not seen this site's last change
// to its quotas or grants.
func (p *Planner) missedPolicy(n *node, x repl.Xattr) bool {
	return x.Version != cfs.Version{} && n.storedXattr(repl.VolumeXattr).Version.Seen[p.Site] > x.Version.Seen[p.Site] &&
		p.policies.Restricts(n.ino())
}

// bequeath makes a directory take over the quotas of one whose entries it gets.
func (a *attempt) bequeath(from, to *node) {
	if a.policies.Shared() && len(a.policies.Limits(from.ino())) > 0 {
		a.heirs[from.ino()] = to.ino()
		a.undo = append(a.undo, func() { delete(a.heirs, from.ino()) })
	}
}

// inheritQuotas emits the steps for bequeath. The heirs have their names by now, and the other
// directories still exist.
func (s *sequencer) inheritQuotas() {
	for _, from := range slices.Sorted(maps.Keys(s.heirs)) {
		to := s.heirs[from]
		for range len(s.heirs) {
			to = cmp.Or(s.heirs[to], to)
		}
		if !s.node(to).named() {
			continue
		}
		for quotas := range slices.Chunk(s.policies.Limits(from), repl.MaxPolicyBatch) {
			s.steps = append(s.steps, Step{Step: repl.Step{Inode: repl.Inode{Ino: to}, Inherit: quotas}})
		}
	}
}
