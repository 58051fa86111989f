package fsm

import (
	"path"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A confined client cannot see the directories above its volumes, so its map has their permissions.

// changedPermissions follows a change to the mode, owner or ACL of an inode.
func (t *tx) changedPermissions(n *schema.Inode) {
	if !n.IsDir() || !t.features().policies {
		return
	}
	if _, aboveGrant := t.Get(schema.AncestorKey(n.Ino)); aboveGrant {
		t.changeVolumes()
	}
}

// AncestorsOf returns the root directory and the other directories above the volumes. ok is false
// if a volume is no longer at its path.
func AncestorsOf(r Reader, volumes []cfs.GrantVolume) (all []cfs.GrantAncestor, ok bool, err error) {
	t := inspect(r)
	all = []cfs.GrantAncestor{{Path: "/", Ino: cfs.RootIno}}
	for _, v := range volumes {
		if t.path(v.Root) != v.Path {
			return nil, false, t.Err()
		}
		for _, a := range t.ancestorsOf(v) {
			if !slices.Contains(all, a) {
				all = append(all, a)
			}
		}
	}
	return all, true, t.Err()
}

// ancestorsOf returns the directories above a volume that is at its path, the nearest first.
func (qr *querier) ancestorsOf(v cfs.GrantVolume) (all []cfs.GrantAncestor) {
	name := v.Path
	for i, n := range qr.ancestry(v.Root, cfs.RootIno, schema.Forever) {
		if i > 0 {
			name = path.Dir(name)
			all = append(all, cfs.GrantAncestor{Path: name, Ino: n.Ino})
		}
	}
	return all
}

// ReadAncestors returns cfs.Confinement.Ancestors for a grant.
func ReadAncestors(r Reader, g *cfs.Grant) (all []cfs.AncestorPermissions, _ error) {
	t := inspect(r)
	for _, a := range g.Ancestors {
		if p, ok := t.permissionsOf(a); ok {
			all = append(all, p)
		}
	}
	return all, t.Err()
}

func (qr *querier) permissionsOf(a cfs.GrantAncestor) (p cfs.AncestorPermissions, ok bool) {
	n, ok := qr.inode(a.Ino)
	if !ok {
		return p, false
	}
	p = cfs.AncestorPermissions{Path: a.Path, Mode: n.Mode & cfs.ModePerm, UID: n.UID, GID: n.GID}
	if n.Flags&schema.HasACL != 0 {
		p.ACL = string(qr.xattr(n.Ino, cfs.XattrACLAccess))
	}
	return p, true
}
