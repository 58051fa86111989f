package fsm

import (
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// GrantFaults returns the paths of all grants that do not mean what an administrator would expect.
func GrantFaults(r Reader) (all []cfs.GrantFault, _ error) {
	t := inspect(r)
	for _, g := range t.config().Grants(0, cfs.MaxGrants) {
		for _, v := range g.Volumes {
			if v.Mode == cfs.GrantNone || v.Root == cfs.RootIno {
				continue
			}
			fault := func(kind cfs.GrantFaultKind, other string) {
				all = append(all, cfs.GrantFault{Kind: kind, Grant: g.Name, Path: v.Path, Other: other})
			}
			root, exists := t.inode(v.Root)
			if now := t.path(v.Root); now != v.Path || !exists {
				if exists || t.inodeAt(v.Path) != 0 {
					fault(cfs.GrantMoved, now)
				}
				continue
			}
			if g.Ancestors != nil {
				continue
			}
			if dir := t.bypassedAncestor(v, root); dir != "" {
				fault(cfs.GrantBypassesMode, dir)
			}
			if above := t.nearestAccount(t.volume(root.Volume).Parent); t.countedBelow(above) != 0 && t.countedBelow(t.nearestAccount(root.Volume)) == 0 {
				fault(cfs.GrantBypassesQuota, t.path(t.volume(above).Root))
			}
		}
	}
	return all, t.Err()
}

// bypassedAncestor returns the path of a directory above a granted one that excludes users whom the
// granted one admits, or "".
func (qr *querier) bypassedAncestor(v cfs.GrantVolume, root *schema.Inode) string {
	above := qr.ancestorsOf(v)
	i := slices.IndexFunc(above, func(a cfs.GrantAncestor) bool {
		p, _ := qr.permissionsOf(a)
		sameGroup := p.GID == root.GID && p.Mode&0o010 != 0 && root.Flags&schema.HasACL == 0
		return p.Restricts() && (root.Mode&0o001 != 0 || root.Mode&0o010 != 0 && !sameGroup)
	})
	if i < 0 {
		return ""
	}
	return above[i].Path
}

// inodeAt returns the inode at an absolute path, or 0.
func (qr *querier) inodeAt(path string) cfs.Ino {
	i := cfs.RootIno
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		entry, _ := txn.Load(&qr.View, schema.DirentKey(i, name), schema.DecodeDirent)
		i = entry.Ino
	}
	return i
}
