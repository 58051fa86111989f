package merge

import (
	"bytes"
	"cmp"
	"math"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/conflictname"
	"github.com/claudefs/claudefs/internal/repl"
)

// bySurvival orders two directories of one name. The one that must stay survives, or else a volume,
// or else the older one. The version of a directory's content is that of its creation.
func (a *attempt) bySurvival(x, y *link) (survivor, other *link) {
	var first bool
	switch {
	case a.mustStay(x) != a.mustStay(y):
		first = a.mustStay(x)
	case x.node.isVolume() != y.node.isVolume():
		first = x.node.isVolume()
	default:
		first = cmp.Or(repl.Compare(x.node.content, y.node.content), byIdentity(x, y)) < 0
	}
	if first {
		return x, y
	}
	return y, x
}

func (n *node) isVolume() bool {
	x, known := n.xattr(repl.VolumeXattr)
	return known && !x.Removed
}

// mayMerge reports whether two links are those of directories that can become one.
func (a *attempt) mayMerge(x, y *link) bool {
	// A final view may lack the rename that separates them.
	current := a.set[x.node.ino()] && a.set[y.node.ino()] || x.born() && y.born()
	if !current || !x.node.is(cfs.ModeDir) || !y.node.is(cfs.ModeDir) {
		return false
	}
	to, from := a.bySurvival(x, y)
	return (a.vacant(to) || commonPermissions(to.node, from.node) != nil) && a.mayMove(from.node.ino()) && a.sameGrants(to.node, from.node)
}

// born reports whether a link is that of a directory which no user has renamed or removed. mkdir
// versions the link just before the content.
func (l *link) born() bool { return l.node.is(cfs.ModeDir) && l.Version.Time < l.node.content.Time }

// mayMove reports whether the attempt may still move all entries of a directory.
func (a *attempt) mayMove(dir cfs.Ino) bool {
	return len(a.repairs)+len(a.children(dir, MaxMergedEntries+1)) <= MaxMergedEntries
}

// vacant reports whether the peer has removed a directory, which remains only for this site's
// settings. Its permissions then protect no entry at either site.
func (a *attempt) vacant(l *link) bool {
	theirs := a.peerLink(l)
	_, displaced := conflictname.CutPrefix(theirs.Name)
	removed := !theirs.Live() && theirs.Version != cfs.Version{} || displaced && l.claimed()
	return removed && a.hasSettings(l.node) && len(a.children(l.node.ino(), 1)) == 0
}

// mergeDirectories gives the survivor the entries and attributes of both directories. If the other
// one must stay too, it remains empty under a conflict name.
func (a *attempt) mergeDirectories(x, y *link) {
	to, from := a.bySurvival(x, y)
	if a.vacant(to) {
		a.replaceAttributes(to.node, from.node)
	} else {
		a.setPermissions(to.node, commonPermissions(to.node, from.node))
	}
	a.inheritAttributes(to.node, from.node)
	a.bequeath(from.node, to.node)
	a.defend(to)
	if a.mustStay(from) {
		a.displace(from)
		a.moveInto(to.node.ino(), a.children(from.node.ino(), math.MaxInt))
		return
	}
	a.into[from.node.ino()] = to.node.ino()
	a.move(from, repl.Place{}, conflictOf(repl.ConflictMerge, from, from.Place))
	from.Saw = from.node.accessChanged()
}

func (a *attempt) moveInto(dir cfs.Ino, links []*link) {
	for _, l := range links {
		a.move(l, repl.Place{Dir: dir, Name: l.Name}, nil)
	}
}

// amended is like repaired, but also records the time of the repair for accessChanged.
func (p *Planner) amended(v cfs.Version) cfs.Version {
	v.Seen = p.write(v).Seen
	return p.repaired(v)
}

func (a *attempt) setPermissions(n *node, to *repl.Permissions) {
	if !samePermissions(n.permissions, to) {
		a.enter(n.ino())
		p := *to
		p.Version = a.amended(n.permissions.Version)
		n.permissions, n.hint = &p, true
	}
}

// setXattr gives an extended attribute the value of x, which belongs to another directory.
func (a *attempt) setXattr(n *node, x repl.Xattr) {
	old, known := n.xattr(x.Name)
	if x.Removed == (old.Removed || !known) && (bytes.Equal(x.Value, old.Value) || x.Name == repl.VolumeXattr) {
		return
	}
	if repl.Compare(x.Version, old.Version) < 0 {
		x.Version = old.Version
	}
	a.enter(n.ino())
	x.Version = a.amended(x.Version)
	n.xattrs, n.hint = append(n.xattrs, x), true
}

// replaceAttributes gives a directory the permissions and extended attributes of another one. A
// volume remains one.
func (a *attempt) replaceAttributes(to, from *node) {
	a.setPermissions(to, from.permissions)
	for _, x := range to.sortedXattrs() {
		if _, known := from.xattr(x.Name); !known && x.Name != repl.VolumeXattr {
			a.setXattr(to, repl.Xattr{Name: x.Name, Removed: true})
		}
	}
	for _, x := range from.sortedXattrs() {
		if x.Name != repl.VolumeXattr {
			a.setXattr(to, x)
		}
	}
}

// inheritAttributes gives a directory the modification time and the extended attributes of another
// one, if they were written later and do not control access.
func (a *attempt) inheritAttributes(to, from *node) {
	if t := from.times; repl.Compare(to.times.Version, t.Version) < 0 && to.times.MtimeNS != t.MtimeNS {
		a.enter(to.ino())
		to.times, to.hint = &repl.Times{Version: a.repaired(t.Version), MtimeNS: t.MtimeNS}, true
	}
	for _, x := range from.sortedXattrs() {
		old, _ := to.xattr(x.Name)
		if !x.Removed && !controlsAccess(x.Name) && repl.Compare(old.Version, x.Version) <= 0 {
			a.setXattr(to, x)
		}
	}
}

// mergedAway reports whether a link is the tombstone of a directory that was merged into another.
func (l *link) mergedAway() bool { return l.node.is(cfs.ModeDir) && !l.Live() && l.Version.Repairs > 0 }

// sawAccess reports whether the site that merged a directory away knew its present access rules.
func (l *link) sawAccess() bool { return repl.Join(l.Saw, l.node.accessChanged()) == l.Saw }

// mergeIsStale reports whether the peer has merged a directory whose access rules have changed here
// meanwhile. Release 0.2.0 does not record what it saw.
func (p *Planner) mergeIsStale(l *link) bool {
	return l.mergedAway() && p.was(l).Place != repl.Place{} && l.Saw != [2]uint64{} && !l.sawAccess()
}

// followMerge recognizes a directory that either site has merged into the one that now has its
// name. Its remaining entries then go there too, without asking the peer about each.
func (a *attempt) followMerge(l *link) {
	last, n := a.lastLive(l), l.node
	renamed := last.Version.Time != l.Version.Time
	if _, known := a.into[n.ino()]; known || !l.mergedAway() || !last.Live() || renamed || a.hasSettings(n) {
		return
	}
	heirs := a.at(last.Place)
	if len(heirs) != 1 || !heirs[0].node.is(cfs.ModeDir) || !a.require(heirs...) || !a.mayMove(n.ino()) {
		return
	}
	heir := heirs[0].node
	if !l.sawAccess() {
		p := commonPermissions(heir, n)
		if p == nil {
			return
		}
		a.setPermissions(heir, p)
	}
	a.inheritAttributes(heir, n)
	a.bequeath(n, heir)
	a.into[n.ino()] = heir.ino()
}

// lostName reports whether a repair by the peer gives a conflict name to a directory.
func (p *Planner) lostName(l *link) bool {
	was, v := p.was(l), l.Version
	if v.Repairs == 0 || v.Repairs >= maxRepairs || !l.node.is(cfs.ModeDir) || !was.Live() {
		return false
	}
	_, already := conflictname.CutPrefix(was.Name)
	return !already && was.Name != cfs.SnapshotsDirName && strings.HasPrefix(l.Name, conflictname.Prefix(was.Name))
}

// reclaimName returns a directory to the name that it has lost, if this site may resolve the
// collision differently. If it does not, the link ends where the peer put it, and is not written.
func (a *attempt) reclaimName(l *link) {
	if !a.lostName(l) {
		return
	}
	at := repl.Place{Dir: l.Dir, Name: a.was(l).Name}
	if rivals := a.at(at); a.require(rivals...) && (len(rivals) == 0 || a.hasSettings(l.node) || a.mayMerge(l, rivals[0])) {
		a.move(l, at, nil)
	}
}
