package merge

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// A site that mirrors its peer takes each register as the peer has it, whichever is newer, and
// removes those that the peer lacks. Its own values make no conflicts.

func (a *attempt) mirrorLinks(theirs *repl.Inode) {
	n, kept := a.enter(theirs.Ino), map[uint64]bool{}
	for _, to := range theirs.Links {
		if kept[to.ID] = true; n.link(to.ID).Link != to {
			a.setLink(n.link(to.ID), to)
		}
	}
	for _, l := range n.links {
		if l.Live() && !kept[l.ID] {
			gone := repl.Link{ID: l.ID, Version: l.Version}
			gone.Version.Repairs, gone.Version.RepairSite = 0, 0 // It was not merged into another.
			a.setLink(l, gone)
		}
	}
}

// mirrorRegisters handles an inode that both sites have.
func (a *attempt) mirrorRegisters(n *node, theirs *repl.Inode) {
	if v := theirs.Content.Version; n.is(cfs.ModeRegular) && v != n.content && v != Discarded {
		a.addEdit(n, theirs.Content, Source{Peer: true})
	}
	if n.permissions.Version != theirs.Permissions.Version {
		n.permissions = theirs.Permissions
	}
	if *n.times != *theirs.Times {
		n.times = theirs.Times
	}
	mine := n.allXattrs()
	for _, x := range theirs.Xattrs {
		if old, ok := mine[x.Name]; !ok || old.Version != x.Version {
			n.xattrs = append(n.xattrs, x)
		}
		delete(mine, x.Name)
	}
	for _, x := range mine {
		if !x.Removed {
			n.xattrs = append(n.xattrs, repl.Xattr{Name: x.Name, Removed: true})
		}
	}
}
