package merge

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// contestedRepairs is the repair count from which a directory counts as claimed. A peer of
	// release 0.2.0 makes no claims, but keeps bringing back a directory that has snapshots.
	contestedRepairs = 4
	// maxDefendedRepairs keeps the two repairs that defend adds below maxRepairs.
	maxDefendedRepairs = maxRepairs - 2
)

// hasSettings reports whether this site has snapshots, a schedule or a quota on an inode.
func (p *Planner) hasSettings(n *node) bool {
	return n.is(cfs.ModeDir) && p.local.Settings(n.ino()) != fsm.DirSettings{}
}

// claim returns the version of a directory's link with the mark that this site has settings on it:
// a Seen above the Time, which no other write has. Repairs keep it, and a user's change ends it.
func (p *Planner) claim(v cfs.Version) cfs.Version {
	v.Seen[p.Site] = v.Time + 1
	return v
}

// claimed reports whether either site has claimed a link.
func (l *link) claimed() bool { return max(l.Version.Seen[0], l.Version.Seen[1]) > l.Version.Time }

// mustStay reports whether a link is that of a directory on which either site may have settings.
func (p *Planner) mustStay(l *link) bool {
	return l.node.is(cfs.ModeDir) && (l.claimed() || l.Version.Repairs >= contestedRepairs || p.hasSettings(l.node))
}

// defend rewrites the link that has won a name, if this site has settings on its directory. The
// peer cannot see those, and may have chosen the other link meanwhile.
func (a *attempt) defend(l *link) {
	if l.Version.Repairs < maxDefendedRepairs && a.hasSettings(l.node) {
		a.move(l, l.Place, nil)
		a.repairs[l].defended = true
	}
}

// hidesSnapshots reports whether a link takes the name under which this site's snapshots appear.
func (p *Planner) hidesSnapshots(l *link) bool {
	if l.Name != cfs.SnapshotsDirName || l.Place == l.stored.Place {
		return false
	}
	s := p.local.Settings(l.Dir)
	return s.Snapshots || s.Schedules
}

// repairHiddenSnapshots gives a conflict name to a link that would hide snapshots.
func (a *attempt) repairHiddenSnapshots(l *link) {
	if a.hidesSnapshots(l) && a.require(l) {
		a.displace(l)
	}
}

// losesQuota reports whether the plan dissolves a volume on which this site has a quota or a grant
// that the peer does not know. With shared policies, so does any write that replaces the record of
// that change, because a later removal would meet no conflict.
func (p *Planner) losesQuota(n *node) bool {
	x, _ := n.xattr(repl.VolumeXattr)
	if p.policies.Shared() {
		return p.missedPolicy(n, x)
	}
	return x.Removed && p.local.Settings(n.ino()).Quota
}

// keepVolume undoes the removal of a volume. With shared policies, the register also keeps this
// site's last change, so that a further removal conflicts unless it has seen that.
func (a *attempt) keepVolume(n *node) {
	x, _ := n.xattr(repl.VolumeXattr)
	stored, removed := n.storedXattr(x.Name), x.Removed
	x.Version = a.repaired(x.Version)
	if a.policies.Shared() {
		x.Version.Seen = repl.Join(x.Version.Seen, stored.Version.Seen)
	}
	if removed {
		x.Removed, x.Value = false, stored.Value
	}
	n.xattrs, n.hint = append(n.xattrs, x), true
	if !removed {
		return
	}
	at := n.firstLink()
	a.found = append(a.found, repl.Conflict{
		Kind: repl.ConflictRemovedDirectory, Ino: n.ino(), Time: x.Version.Time, Site: x.Version.Site, Dir: at.Dir, Name: at.Name,
	})
}
