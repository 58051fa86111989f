package fsm

import (
	"path"
	"slices"
	"strings"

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

// movedAncestor follows the move of an inode to a directory. If it is or contains a granted
// directory, the new ancestors bind the clients too.
func (t *tx) movedAncestor(n, to *schema.Inode) {
	if !n.IsDir() || !t.features().policies {
		return
	}
	if _, aboveGrant := t.Get(schema.AncestorKey(n.Ino)); !aboveGrant && !(n.IsVolumeRoot && t.config().IsGranted(n.Volume)) {
		return
	}
	for dir, ok, depth := to, true, 0; ok && depth <= maxDepth && dir.Ino != cfs.RootIno; depth++ {
		t.set(schema.AncestorKey(dir.Ino), []byte{schema.RecordVersion})
		dir, ok = t.inode(dir.Parent)
	}
	t.changeVolumes()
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

// ancestorsOf returns the directories above a volume, the nearest first. Their paths are right only
// if the volume is at its own.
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
	for _, v := range g.Volumes {
		if v.Mode != cfs.GrantNone && g.Ancestors != nil {
			all = t.addNewAncestors(all, g, v)
		}
	}
	return all, t.Err()
}

// addNewAncestors restricts the directory in which clients see a volume, if the volume has been
// moved below one that restricts. That directory can stand for only one; otherwise it is closed.
func (qr *querier) addNewAncestors(all []cfs.AncestorPermissions, g *cfs.Grant, v cfs.GrantVolume) []cfs.AncestorPermissions {
	parent := path.Dir(v.Path)
	for _, a := range qr.ancestorsOf(v) {
		shown := func(old cfs.GrantAncestor) bool {
			return old.Ino == a.Ino && strings.HasPrefix(v.Path, strings.TrimSuffix(old.Path, "/")+"/")
		}
		p, ok := qr.permissionsOf(a)
		if !ok || !p.Restricts() || slices.ContainsFunc(g.Ancestors, shown) {
			continue
		}
		p.Path = parent
		switch i := slices.IndexFunc(all, func(old cfs.AncestorPermissions) bool { return old.Path == parent }); {
		case i < 0:
			all = append(all, p)
		case all[i].Restricts() && all[i] != p:
			all[i] = cfs.AncestorPermissions{Path: parent, Mode: 0o700}
		default:
			all[i] = p
		}
	}
	return all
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
