package merge

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// Replay applies the inodes of an outbox entry. If that would need a repair or more of
// the peer's state, it changes nothing and returns false.
func (p *Planner) Replay(changes []repl.Inode) bool {
	p.begin()
	for i := range changes {
		p.mergeLinks(&changes[i])
	}
	ok := true
	for i := 0; ok && i < len(changes); i++ {
		ok = p.replayRegisters(p.node(changes[i].Ino), &changes[i])
	}
	if ok && !slices.ContainsFunc(p.touched, p.needsSlowPath) && !p.losesReplacedName(changes) {
		return true
	}
	p.rollBack()
	return false
}

// losesReplacedName reports whether the changes give a name to another inode, but leave it absent
// here. The slow path has then already merged a later state of that inode.
func (p *Planner) losesReplacedName(changes []repl.Inode) bool {
	for i := range changes {
		for _, to := range changes[i].Links {
			vacated := func(l *link) bool { return l.before.Place == to.Place }
			if to.Live() && len(p.entries[to.Dir][to.Name]) == 0 && slices.ContainsFunc(p.touched, vacated) {
				return true
			}
		}
	}
	return false
}

func (p *Planner) mergeLinks(theirs *repl.Inode) {
	n := p.enter(theirs.Ino)
	for _, to := range theirs.Links {
		if l := n.link(to.ID); !l.known || repl.Compare(l.Version, to.Version) < 0 {
			p.setLink(l, to)
			l.publish = false
		}
	}
}

func (p *Planner) replayRegisters(n *node, theirs *repl.Inode) bool {
	switch {
	case !n.named():
		// If it gets a name again, its registers are fetched as they are then.
		return p.unseenRemoval(n) == nil
	case !n.wasNamed && (theirs.Birth == nil || theirs.Content.Omitted || n.birth != nil || n.hadLinks):
		return false
	case !n.wasNamed:
		p.adopt(n, theirs, Source{Peer: true})
		n.replayed = true
		return n.covered()
	case !theirs.Fits(n.birth.Type):
		return false
	}
	if c := theirs.Content; c != nil && repl.Compare(n.content, c.Version) < 0 {
		if c.Whole || c.Omitted || c.Base != n.content {
			return false
		}
		p.addEdit(n, c, Source{Peer: true})
	}
	n.mergeAttributes(theirs)
	return n.covered() && !p.losesQuota(n)
}

// adopt takes all registers of an inode that does not exist here.
func (p *Planner) adopt(n *node, theirs *repl.Inode, from Source) {
	n.birth, n.permissions, n.times = theirs.Birth, theirs.Permissions, theirs.Times
	p.addEdit(n, theirs.Content, from)
	n.mergeAttributes(theirs)
}

func (p *Planner) addEdit(n *node, c *repl.Content, from Source) {
	e := edit{*c, from}
	if e.Base = n.content; c.Whole {
		if n.edits = nil; n.stored.Birth != nil {
			e.Base = n.stored.Content.Version
		}
		p.dataBytes += c.Size
	}
	n.content, n.edits = c.Version, append(n.edits, e)
}

// mergeAttributes merges the registers that cannot conflict.
func (n *node) mergeAttributes(theirs *repl.Inode) {
	if theirs.Permissions != nil {
		n.permissions = n.permissions.Merged(theirs.Permissions)
	}
	if theirs.Times != nil && repl.Compare(n.times.Version, theirs.Times.Version) < 0 {
		n.times = theirs.Times
	}
	for _, x := range theirs.Xattrs {
		if mine, ok := n.xattr(x.Name); !ok || repl.Compare(mine.Version, x.Version) < 0 {
			n.xattrs = append(n.xattrs, x)
		}
	}
}

// covered reports whether the permissions are safe for the content.
func (n *node) covered() bool { return !n.is(cfs.ModeRegular) || n.permissions.Covers(n.content) }

// hasUnseen reports whether local content has a write that a change of the peer is not based on.
// That is one of this site, or one that the peer lost when it was taken back in time.
func (p *Planner) hasUnseen(content cfs.Version, seen [2]uint64) bool {
	return repl.Includes(content)[p.Site] > seen[p.Site] || content.Seen[1-p.Site] > seen[1-p.Site]
}

// unseenRemoval returns a link whose removal takes the last name of a file, though the remover had
// not seen a write or a rename that was made here. It returns nil if there is none.
func (p *Planner) unseenRemoval(n *node) *link {
	if n.named() || !n.wasNamed || n.is(cfs.ModeDir) {
		return nil
	}
	me := p.Site
	for _, l := range n.links {
		if was := p.was(l); was.Live() && (p.hasUnseen(n.before.content, l.Saw) || was.Version.Seen[me] > l.Version.Seen[me]) {
			return l
		}
	}
	return nil
}

// needsSlowPath reports whether a link that has changed is a part of any fault, or is a repair of
// a directory that this site must check.
func (p *Planner) needsSlowPath(l *link) bool {
	if !l.Live() {
		return p.stillInUse(l.node) || l.mergedAway()
	}
	return !p.isLiveDir(l.Dir) || p.cycleAbove(l) != nil || len(p.at(l.Place)) > 1 || p.hidesSnapshots(l) || p.lostName(l)
}

// stillInUse reports whether a directory that has lost its link must stay.
func (p *Planner) stillInUse(n *node) bool {
	return n.is(cfs.ModeDir) && (p.hasSettings(n) || len(p.children(n.ino(), 1)) > 0)
}

func (p *Planner) isLiveDir(i cfs.Ino) bool {
	n := p.node(i)
	return n.named() && n.is(cfs.ModeDir)
}

// cycleAbove returns the links of a cycle that the path from a directory to the root runs into, or
// nil.
func (p *Planner) cycleAbove(l *link) []*link {
	if !l.node.is(cfs.ModeDir) {
		return nil
	}
	var path []*link
	depth := map[*link]int{}
	for ; l != nil && l.Live(); l = p.parent(l) {
		if at, again := depth[l]; again {
			return path[at:]
		}
		depth[l], path = len(path), append(path, l)
	}
	return nil
}
