package merge

import (
	"cmp"
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

const (
	// maxRepairs is how often one write is repaired before its link goes to the root under a unique
	// name. That always succeeds, and so ends the process.
	maxRepairs = 8
	// MaxMergedEntries bounds the entries that one merge of directories moves. A larger directory
	// keeps its entries, and one of the two gets a conflict name.
	MaxMergedEntries = 100_000
	// childBatch is how many entries of a removed directory are asked for at a time.
	childBatch = 256
	// maxMoves bounds how often one attempt moves a link.
	maxMoves = 64
)

// repair is the change of a link that an attempt has made.
type repair struct {
	merged   repl.Place // where the merge had put it
	conflict *repl.Conflict
	moves    int
	defended bool // it must override a concurrent repair by the peer
}

func (a *attempt) enqueue(l *link) {
	for i := range a.queues {
		a.queues[i] = append(a.queues[i], l)
	}
}

// move repairs a link. The conflict is reported if this is its last move, unless it is nil.
func (a *attempt) move(l *link, to repl.Place, conflict *repl.Conflict) {
	if l.Version.Repairs >= maxRepairs && to.Dir != 0 {
		to = a.lastResort(l, to.Name)
	}
	r := a.repairs[l]
	if r == nil {
		r = &repair{merged: l.Place}
		a.repairs[l] = r
	}
	if r.moves++; r.moves > maxMoves {
		a.impossible("inode %d has no valid place", uint64(l.node.ino()))
	}
	if conflict != nil {
		r.conflict = conflict
	}
	moved := l.Link
	moved.Place = to
	a.setLink(l, moved)
	a.enqueue(l)
}

func (a *attempt) lastResort(l *link, name string) repl.Place {
	at := repl.Place{Dir: cfs.RootIno, Name: name}
	at.Name = a.conflictName(at, l.Version.Site, l.node.ino())
	return at
}

func conflictOf(kind repl.ConflictKind, l *link, at repl.Place) *repl.Conflict {
	return &repl.Conflict{Kind: kind, Time: l.Version.Time, Site: l.Version.Site, Dir: at.Dir, Name: at.Name}
}

// repairTree repairs missing parents first, then cycles, then names, until none is left.
func (a *attempt) repairTree() {
	checks := [...]func(*link){a.repairOrphans, a.repairCycle, a.repairHiddenSnapshots, a.repairCollision}
	for kind := 0; kind < len(checks) && !a.stopped(); {
		if len(a.queues[kind]) == 0 {
			kind++
			continue
		}
		l := a.queues[kind][0]
		a.queues[kind] = a.queues[kind][1:]
		checks[kind](l)
		kind = 0
	}
}

// repairOrphans brings back a removed directory that a link is in, or that is the link's own and
// still has entries or settings.
func (a *attempt) repairOrphans(l *link) {
	if l.Live() {
		if dir := a.node(l.Dir); dir.named() && !dir.is(cfs.ModeDir) {
			a.impossible("inode %d is in inode %d, which is not a directory", uint64(l.node.ino()), uint64(l.Dir))
		} else if !dir.named() && a.require(dir.link(0)) {
			a.followMerge(dir.link(0))
			a.adoptOrphans(dir.link(0), []*link{l})
		}
		return
	}
	if a.followMerge(l); a.stopped() || !a.stillInUse(l.node) && !a.mergeIsStale(l) {
		return
	}
	if _, merged := a.into[l.node.ino()]; merged {
		a.adoptOrphans(l, a.children(l.node.ino(), math.MaxInt))
		return
	}
	// The peer has probably moved or removed the entries. One that it has not settles the matter.
	orphans := a.children(l.node.ino(), childBatch)
	settled := slices.ContainsFunc(orphans, func(o *link) bool { return a.set[o.node.ino()] })
	if settled || a.require(orphans...) {
		a.adoptOrphans(l, orphans)
	}
	a.need.Separable = len(a.need.Inodes) > 0
}

// adoptOrphans gives links in a removed directory a parent: the directory that it was merged into,
// or itself.
func (a *attempt) adoptOrphans(dir *link, orphans []*link) {
	if to, merged := a.into[dir.node.ino()]; merged {
		a.moveInto(to, orphans)
		return
	}
	at := a.lastLive(dir).Place
	if at.Dir == 0 || !dir.node.is(cfs.ModeDir) {
		a.impossible("directory %d has entries, but neither site has it", uint64(dir.node.ino()))
		return
	}
	a.move(dir, at, conflictOf(repl.ConflictRemovedDirectory, dir, at))
}

// lastLive returns the value that a removed link had here, or else the one in the view.
func (a *attempt) lastLive(l *link) repl.Link {
	if was := a.was(l); was.Live() {
		return was
	}
	return a.peerLink(l)
}

// peerLink returns the value of a link in the view. It is zero if the view has none.
func (a *attempt) peerLink(l *link) repl.Link {
	if theirs := a.view.Inodes[l.node.ino()]; theirs != nil {
		for _, o := range theirs.Links {
			if o.ID == l.ID {
				return o
			}
		}
	}
	return repl.Link{}
}

// repairCycle undoes the oldest move in a cycle above a link: that directory takes the place that
// the other site has for it.
func (a *attempt) repairCycle(l *link) {
	cycle := a.cycleAbove(l)
	if cycle == nil || !a.require(cycle...) {
		return
	}
	defer a.enqueue(l)
	slices.SortFunc(cycle, func(x, y *link) int { return cmp.Or(repl.Compare(x.Version, y.Version), byIdentity(x, y)) })
	for _, d := range cycle {
		for _, at := range [...]repl.Place{a.was(d).Place, a.peerLink(d).Place} {
			if at.Dir != 0 && at.Dir != d.Dir && !a.flipped[d] {
				a.flipped[d] = true
				a.move(d, at, conflictOf(repl.ConflictCycle, d, at))
				return
			}
		}
	}
	d := cycle[0]
	a.move(d, a.lastResort(d, d.Name), conflictOf(repl.ConflictCycle, d, d.Place))
}

func byIdentity(x, y *link) int {
	return cmp.Or(cmp.Compare(x.node.ino(), y.node.ino()), cmp.Compare(x.ID, y.ID))
}

// repairCollision merges two directories of one name. Otherwise it leaves the name to a directory
// with settings, or else with a grant, or else to the later link.
func (a *attempt) repairCollision(l *link) {
	if !l.Live() || len(a.at(l.Place)) < 2 {
		return
	}
	rivals := slices.Clone(a.at(l.Place))
	if !a.require(rivals...) {
		return
	}
	// The repair count is left out, because it may differ between the sites.
	slices.SortFunc(rivals, func(x, y *link) int {
		return cmp.Or(cmp.Compare(x.Version.Time, y.Version.Time), cmp.Compare(x.Version.Site, y.Version.Site), byIdentity(x, y))
	})
	loser, winner := rivals[0], rivals[1]
	switch a.enqueue(rivals[len(rivals)-1]); {
	case a.mayMerge(loser, winner):
		a.mergeDirectories(loser, winner)
		return
	case a.hasSettings(loser.node) || a.hasSettings(winner.node):
		// A claim alone does not decide, because its site may be able to merge the two.
		winner, loser = a.bySurvival(loser, winner)
	case a.isGranted(loser.node) && !a.isGranted(winner.node):
		winner, loser = loser, winner
	}
	a.defend(winner)
	a.displace(loser)
}

// displace gives a link a conflict name.
func (a *attempt) displace(l *link) {
	aside := repl.Place{Dir: l.Dir, Name: a.conflictName(l.Place, l.Version.Site, l.node.ino())}
	a.move(l, aside, conflictOf(repl.ConflictName, l, l.Place))
}

// repaired returns the version that overrides v.
func (p *Planner) repaired(v cfs.Version) cfs.Version {
	v.Repairs, v.RepairSite = min(v.Repairs, math.MaxUint8-1)+1, p.Site
	return v
}

// versionRepairs makes a write of each link that is defended, or ends elsewhere than the merge had
// put it.
func (a *attempt) versionRepairs() {
	for _, l := range a.touched {
		r := a.repairs[l]
		if r == nil || r.merged == l.Place && !r.defended {
			continue
		}
		l.Version, l.publish = a.repaired(l.Version), true
		if r.defended {
			l.Version = a.repaired(l.Version)
		}
		if a.hasSettings(l.node) {
			l.Version = a.claim(l.Version)
		}
		if c := r.conflict; c != nil {
			if c.Ino = l.node.ino(); l.Live() && l.Place != (repl.Place{Dir: c.Dir, Name: c.Name}) {
				if c.Dir = l.Dir; l.Name != c.Name {
					c.Kept = l.Name
				}
			}
			a.found = append(a.found, *c)
		}
	}
}
