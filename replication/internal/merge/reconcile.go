package merge

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/conflictname"
	"github.com/claudefs/claudefs/internal/repl"
)

// ErrNoNumber means that Options.NewIno had no number for a conflict copy.
var ErrNoNumber = errors.New("no inode number is reserved for a conflict copy")

// Discarded is the version of content that a full site has dropped to make room for the peer's.
var Discarded = cfs.Version{Repairs: 1}

// View is a part of the peer's state at one moment.
type View struct {
	Inodes map[cfs.Ino]*repl.Inode
	// Entries has the inode that each name resolves to, or 0.
	Entries map[repl.Place]cfs.Ino
	// Final means that the view cannot grow by inodes that this site has. A fault that involves one is
	// then repaired, though a later change of the peer might have resolved it.
	Final bool
	// Mirror means that the view replaces the local state. The steps then need Force.
	Mirror bool
}

// Need is what a View lacks.
type Need struct {
	Inodes  []cfs.Ino
	Entries []repl.Place
	// Separable is set if merging Inodes by themselves first makes progress too. They are then some of
	// the entries of a removed directory, or many directories that this site lacks.
	Separable bool
}

// Empty reports whether nothing is needed.
func (n *Need) Empty() bool { return len(n.Inodes)+len(n.Entries) == 0 }

// attempt is one run of the slow path, over a set of inodes.
type attempt struct {
	*Planner
	view *View
	set  map[cfs.Ino]bool
	// order is the set as a list. The inodes from merged on were added during the attempt.
	order  []cfs.Ino
	merged int
	need   Need
	err    error

	queues  [4][]*link // for each check of repairTree
	repairs map[*link]*repair
	flipped map[*link]bool
	into    map[cfs.Ino]cfs.Ino // directories that were merged into others
	found   []repl.Conflict
}

// Reconcile merges the peer's state of an inode, and of all that it turns out to meet. If the view
// lacks some of those, it changes nothing and returns what it needs. A cfs.Invalid error means that
// no site can have had that state.
func (p *Planner) Reconcile(view *View, i cfs.Ino) (Need, error) {
	order, set := []cfs.Ino{i}, map[cfs.Ino]bool{i: true}
	if view.Inodes[i] == nil {
		return Need{Inodes: order}, nil
	}
	for {
		p.begin()
		a := &attempt{
			Planner: p, view: view, set: set, order: order,
			repairs: map[*link]*repair{}, flipped: map[*link]bool{}, into: map[cfs.Ino]cfs.Ino{},
		}
		if a.run(); !a.stopped() {
			p.conflicts = append(p.conflicts, a.found...)
			return Need{}, nil
		}
		if p.rollBack(); a.err != nil || !a.need.Empty() {
			// The caller asks again for one consistent view, so it needs the whole set.
			if !a.need.Separable {
				a.need.Inodes = append(a.need.Inodes, a.order...)
			}
			return a.need, a.err
		}
		order = a.order
	}
}

func (a *attempt) stopped() bool { return a.err != nil || !a.need.Empty() || len(a.order) > a.merged }

func (a *attempt) impossible(format string, args ...any) {
	a.err = cfs.Errorf("", cfs.Invalid, format, args...)
}

// require reports whether the peer's state of the links' inodes is merged. If not, the attempt
// stops, and the next one includes them.
func (a *attempt) require(links ...*link) bool {
	for _, l := range links {
		a.requireInode(l.node.ino())
	}
	return !a.stopped()
}

func (a *attempt) requireInode(i cfs.Ino) {
	switch {
	case a.set[i]:
	case a.view.Inodes[i] != nil:
		a.set[i], a.order = true, append(a.order, i)
	case !a.view.Final || !a.node(i).named():
		a.need.Inodes = append(a.need.Inodes, i)
	}
}

func (a *attempt) run() {
	if a.mergeSet(); a.stopped() {
		return
	}
	for _, l := range a.touched {
		a.enqueue(l)
	}
	nodes := make([]*node, len(a.order))
	for k, i := range a.order {
		n := a.node(i)
		nodes[k] = n
		a.unpark(n)
		a.keepUnseen(n)
		a.mergeRegisters(n, a.view.Inodes[n.ino()])
	}
	for _, l := range a.touched {
		a.reclaimName(l)
	}
	if a.repairTree(); a.stopped() {
		return
	}
	a.versionRepairs()
	for _, n := range nodes {
		if n.named() {
			a.finish(n, a.view.Inodes[n.ino()])
		}
	}
	for _, c := range slices.Clone(a.found) {
		if c.Kept != "" && !a.stopped() {
			a.boundCopies(c)
		}
	}
}

// mergeSet merges the links of the set, and adds all inodes that the changed links meet. Finding
// those one at a time would take a round trip for each.
func (a *attempt) mergeSet() {
	missing := map[cfs.Ino]bool{} // directories
	for checked := 0; a.merged < len(a.order); {
		for ; a.merged < len(a.order); a.merged++ {
			if theirs := a.view.Inodes[a.order[a.merged]]; a.view.Mirror {
				a.mirrorLinks(theirs)
			} else {
				a.mergeLinks(theirs)
			}
		}
		for ; checked < len(a.touched); checked++ {
			l := a.touched[checked]
			if a.requireSuccessor(l); !l.Live() {
				continue
			}
			if rivals := a.at(l.Place); len(rivals) > 1 {
				a.require(rivals...)
			}
			if l.Version.Repairs > 0 && l.Dir != l.before.Dir {
				a.requireInode(l.Dir) // A merge may have narrowed its permissions.
			}
			if !a.node(l.Dir).named() {
				if a.requireInode(l.Dir); !a.set[l.Dir] {
					missing[l.Dir] = true
				}
			}
		}
	}
	if len(missing) > childBatch {
		a.need = Need{Inodes: slices.Sorted(maps.Keys(missing)), Separable: true}
	}
}

// requireSuccessor adds the inode that has, at the peer, the name that a link vacates. A name that
// is being replaced is then never absent.
func (a *attempt) requireSuccessor(l *link) {
	if !l.before.Live() || l.before.Place == l.Place || a.view.Final {
		return
	}
	if next, known := a.view.Entries[l.before.Place]; !known {
		a.need.Entries = append(a.need.Entries, l.before.Place)
	} else if next != 0 {
		a.requireInode(next)
	}
}

// unpark repairs the links that an interrupted plan has left parked, and that the peer has not
// moved since. They return to their place if the peer knows it.
func (a *attempt) unpark(n *node) {
	for _, l := range n.links {
		if !IsParked(l.Name) || l.Link != l.stored || !strings.HasPrefix(l.Name, parkedPrefix(l)) {
			continue
		}
		switch theirs := a.peerLink(l); {
		case theirs.Version != l.Version || !theirs.Live():
			aside := repl.Place{Dir: l.Dir, Name: a.conflictName(repl.Place{Dir: l.Dir, Name: conflictname.LostName}, l.Version.Site, n.ino())}
			a.move(l, aside, conflictOf(repl.ConflictName, l, l.Place))
		case theirs.Place != l.Place:
			a.move(l, theirs.Place, nil)
		}
	}
}

// keepUnseen undoes the removal of a file that was written or renamed here meanwhile. A write that
// is later than the removal brings the name back.
func (a *attempt) keepUnseen(n *node) {
	l := a.unseenRemoval(n)
	if l == nil || a.view.Mirror {
		return
	}
	at, wrote := l.before.Place, n.before.content
	conflict := repl.Conflict{Kind: repl.ConflictRemovedFile, Time: l.Version.Time, Site: l.Version.Site, Dir: at.Dir, Name: at.Name}
	if repl.Compare(l.Version, wrote) < 0 {
		later := l.Link
		later.Version.Time, later.Version.Site = wrote.Time, wrote.Site
		a.setLink(l, later)
	} else {
		at.Name = a.conflictName(at, a.Site, n.ino())
	}
	a.move(l, at, &conflict)
}

func (a *attempt) mergeRegisters(n *node, theirs *repl.Inode) {
	switch {
	case theirs.Birth == nil && n.birth == nil:
	case n.birth == nil:
		a.adopt(n, theirs, Source{Peer: true})
	case !theirs.Fits(n.birth.Type):
		a.impossible("inode %d has another type at the other site", uint64(n.ino()))
	case theirs.Birth == nil:
		// The inode may outlive its removal here, and the peer then collects the tombstones of its
		// attributes before it sends them again.
		n.mergeAttributes(&repl.Inode{Xattrs: theirs.Xattrs})
	case a.view.Mirror:
		a.mirrorRegisters(n, theirs)
	default:
		if v := theirs.Content.Version; n.is(cfs.ModeRegular) && v != Discarded && (n.content == Discarded || repl.Compare(n.content, v) < 0) {
			a.addEdit(n, theirs.Content, Source{Peer: true})
		}
		n.mergeAttributes(theirs)
	}
}

// finish resolves the conflicts in the registers of an inode that has a name.
func (a *attempt) finish(n *node, theirs *repl.Inode) {
	if n.birth == nil || n.is(cfs.ModeDir) && n.ino() != cfs.RootIno && (n.live != 1 || !n.link(0).Live()) {
		a.impossible("inode %d has a name, but the other site does not have it", uint64(n.ino()))
		return
	}
	// While an inode has no name here, changes to it are dropped. So the peer may lack newer values
	// that this site once had, and the other way around.
	if !n.wasNamed && n.hadLinks || theirs.Birth != nil && a.peerIsBehind(n, theirs) {
		n.hint = true
	}
	if mine := n.before.content; n.before.birth != nil && n.content != mine && !a.view.Mirror && a.hasUnseen(mine, n.content.Seen) {
		a.keepContent(n)
	}
	if !n.covered() {
		a.revokePrivileges(n)
	}
	if a.losesQuota(n) {
		a.keepVolume(n)
	}
}

// peerIsBehind reports whether the peer lacks a value that it wrote itself.
func (a *attempt) peerIsBehind(n *node, theirs *repl.Inode) bool {
	behind := func(mine, theirs cfs.Version) bool {
		author := mine.Site
		if mine.Repairs > 0 {
			author = mine.RepairSite
		}
		return author != a.Site && repl.Compare(theirs, mine) < 0
	}
	if n.is(cfs.ModeRegular) && behind(n.content, theirs.Content.Version) ||
		behind(n.permissions.Version, theirs.Permissions.Version) || behind(n.times.Version, theirs.Times.Version) {
		return true
	}
	mine := n.allXattrs()
	for _, x := range theirs.Xattrs {
		if behind(mine[x.Name].Version, x.Version) {
			return true
		}
		delete(mine, x.Name)
	}
	for _, x := range mine {
		if !x.Removed && behind(x.Version, cfs.Version{}) {
			return true
		}
	}
	return false
}

// revokePrivileges clears the set-ID bits and the capability of a file whose content was replaced
// while they were granted.
func (a *attempt) revokePrivileges(n *node) {
	p := *n.permissions
	if p.Mode &^= cfs.ModeSetuid; p.Mode&0o010 != 0 {
		p.Mode &^= cfs.ModeSetgid
	}
	p.Capability, p.Version = nil, a.repaired(p.Version)
	n.permissions, n.publishPermissions = &p, true
	at := n.firstLink()
	a.found = append(a.found, repl.Conflict{Kind: repl.ConflictPrivilege, Ino: n.ino(), Time: p.Version.Time, Site: p.Version.Site, Dir: at.Dir, Name: at.Name})
}

func (n *node) firstLink() *link { return n.links[slices.IndexFunc(n.links, (*link).Live)] }
