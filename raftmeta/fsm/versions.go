package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

const (
	// markSite is the site number plus one, and absent unless the cluster is replicated.
	markSite = "site"
	// markHybridClock is the Time of the last version. It is apart from markStamp, which sets ctimes
	// and expires tokens, so that another site's clock cannot affect those.
	markHybridClock = "hybrid-clock"
)

func (t *tx) site() (replicated bool, site uint8) {
	v := t.mark(markSite)
	return v != 0, uint8(max(v, 1) - 1)
}

// setSite applies the replication settings.
func (t *tx) setSite(s cfs.Settings) cfs.Kind {
	replicated, site := t.site()
	switch {
	case s.Replicated == replicated && s.Site == site:
		return cfs.KindOK
	case replicated:
		return cfs.Conflict
	case !s.Replicated || s.Site > 1:
		return cfs.Invalid
	}
	if k := t.upgraded(); k != cfs.KindOK {
		return k
	}
	t.setMark(markSite, uint64(s.Site)+1)
	t.forgetFeatures()
	return cfs.KindOK
}

// newIno returns the number of a new inode in dir.
func (t *tx) newIno(dir cfs.Ino, counter uint64) cfs.Ino {
	if f := t.features(); f.replicated {
		return cfs.MakeIno(f.site, 0, counter)
	}
	return cfs.MakeIno(dir.Site(), dir.Partition(), counter)
}

// mayNumber reports whether a new inode in dir may have a number that its session was granted.
func (t *tx) mayNumber(i, dir cfs.Ino) bool {
	return i.Partition() == dir.Partition() && (i.Site() == dir.Site() || t.features().replicated && i.Site() <= 1)
}

// advance replaces v with the version of a local change that is based on it.
func (t *tx) advance(v *cfs.Version) {
	f := t.features()
	if !f.replicated {
		return
	}
	now := max(t.mark(markHybridClock)+1, uint64(max(t.stamp, 0)))
	t.setMark(markHybridClock, now)
	*v = cfs.Version{Time: now, Site: f.site, Seen: v.Seen}
	v.Seen[f.site] = now
}

// contentSeen returns the writes that a change or a removal of a file's content supersedes.
func (t *tx) contentSeen(n *inode) [2]uint64 {
	f, v := t.features(), n.versions.Content
	if !f.sharing || v.Site == f.site && t.mayHaveLostSuccessor(v) {
		return v.Seen
	}
	return repl.Includes(v)
}

// advanceContent is advance for the content of an existing file. The new version does not claim to
// be based on writes that the site may have lost, so the peer keeps those in a conflict copy.
func (t *tx) advanceContent(n *inode) {
	v := &n.versions.Content
	v.Seen = t.contentSeen(n)
	old := *v
	if t.advance(v); t.mayHaveLostSuccessor(old) {
		v.Seen = old.Seen
	}
}

// advanceChanged advances the versions of the parts in which n differs from its stored row.
func (t *tx) advanceChanged(n *inode) {
	was, v := &n.was, &n.versions
	if n.isNew() {
		t.advance(&v.Content)
	}
	if n.isNew() || n.Mode != was.mode || n.UID != was.uid || n.GID != was.gid {
		t.advance(&v.Permissions)
	}
	if n.isNew() || n.MtimeNS != was.mtimeNS {
		t.advance(&v.Times)
	}
	// A write that leaves privileges in place was made by a privileged user.
	if t.features().registers && n.IsRegular() &&
		(v.Permissions != was.versions.Permissions || v.Content != was.versions.Content && t.privileged(n)) {
		v.Permissions.Seen = repl.Join(v.Permissions.Seen, v.Content.Seen)
		if t.features().sharing {
			v.Permissions.Seen = repl.Join(v.Permissions.Seen, repl.Includes(v.Content))
		}
	}
}

// privileged reports whether running a regular file grants privileges.
func (t *tx) privileged(n *inode) bool {
	return n.Mode&(cfs.ModeSetuid|0o111) != 0 && t.permissions(n).Privileged()
}

// changedXattr advances the register of an extended attribute that has been set or removed.
func (t *tx) changedXattr(n *inode, name string) {
	switch {
	case repl.IsPermissionXattr(name):
		t.advance(&n.versions.Permissions)
	case t.features().registers && !t.out.merging && name != cfs.XattrDigest:
		x := t.xattrRegister(n, name)
		t.advance(&x.Version)
		t.setXattrVersion(n.Ino, &x)
		if n.Nlink > 0 && t.recording() {
			d := t.delta(n.Ino)
			d.Xattrs = append(d.Xattrs, x)
		}
	}
}

// observe raises the counters above the numbers and times in an inode of the other site. A site
// that is rebuilt can then continue from its peer's counters.
func (t *tx) observe(n *repl.Inode) {
	t.raiseMark(markHybridClock, n.Latest())
	t.raiseMark(markNextIno, n.Ino.Counter()+1)
	for i := range n.Links {
		t.raiseMark(markLinks, cfs.Ino(n.Links[i].ID).Counter())
	}
}

func (t *tx) raiseMark(name string, least uint64) {
	if t.mark(name) < least {
		t.setMark(name, least)
	}
}

// version appends a presence byte and, unless it is zero, the version.
func (e *enc) version(v *cfs.Version) {
	if e.bool(*v != cfs.Version{}); *v == (cfs.Version{}) {
		return
	}
	e.u64(v.Time)
	e.u8(v.Site)
	e.u8(v.Repairs)
	e.u8(v.RepairSite)
	e.u64(v.Seen[0])
	e.u64(v.Seen[1])
}

func (d *dec) version() (v cfs.Version) {
	if d.bool() {
		v = cfs.Version{Time: d.u64(), Site: d.u8(), Repairs: d.u8(), RepairSite: d.u8(), Seen: [2]uint64{d.u64(), d.u64()}}
		d.bad = d.bad || v == cfs.Version{}
	}
	return v
}
