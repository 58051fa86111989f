package tenants

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// ancestorsOf returns the Ancestors of a grant that has these volumes.
func (s *Service) ancestorsOf(volumes []cfs.GrantVolume) ([]cfs.GrantAncestor, error) {
	return control.Read(s.log, func(r fsm.Reader) ([]cfs.GrantAncestor, error) {
		switch all, ok, err := fsm.AncestorsOf(r, volumes); {
		case err != nil:
			return nil, err
		case !ok:
			return nil, cfs.Errorf("", cfs.Conflict, "one of the directories has been renamed meanwhile: try again")
		case len(all) > cfs.MaxGrantAncestors:
			return nil, cfs.Errorf("", cfs.TooBig, "%d directories are above the paths, but a grant can have %d", len(all), cfs.MaxGrantAncestors)
		default:
			return all, nil
		}
	})
}

// withFormer adds those of the former ancestors whose paths are not in use.
func withFormer(ancestors, former []cfs.GrantAncestor) []cfs.GrantAncestor {
	return slices.Concat(ancestors, slices.DeleteFunc(slices.Clone(former), func(old cfs.GrantAncestor) bool {
		return slices.ContainsFunc(ancestors, func(a cfs.GrantAncestor) bool { return a.Path == old.Path })
	}))
}

// CheckClient rejects an older client that would open a private directory above its grant to all of
// its users. c is nil unless the client is confined.
func CheckClient(p *wire.Peer, c *cfs.Confinement) error {
	if c == nil || p.Levels.Max >= cfs.LevelPolicies {
		return nil
	}
	if i := slices.IndexFunc(c.Ancestors, cfs.AncestorPermissions.Restricts); i >= 0 {
		return cfs.Errorf("", cfs.Denied, "client version %s cannot enforce the permissions of %q, which is above its grant: install a newer version",
			p.Version, c.Ancestors[i].Path)
	}
	return nil
}
