package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (t *tx) site() (replicated bool, site uint8) {
	v := t.mark(schema.Site)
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
	t.setMark(schema.Site, uint64(s.Site)+1)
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
	now := max(t.mark(schema.HybridClock)+1, uint64(max(t.stamp, 0)))
	t.setMark(schema.HybridClock, now)
	*v = cfs.Version{Time: now, Site: f.site, Seen: v.Seen}
	v.Seen[f.site] = now
}

// contentSeen returns the writes that a change or a removal of a file's content supersedes.
func (t *tx) contentSeen(n *schema.Inode) [2]uint64 {
	f, v := t.features(), n.Versions.Content
	if !f.sharing || v.Site == f.site && t.mayHaveLostSuccessor(v) {
		return v.Seen
	}
	return repl.Includes(v)
}

// advanceContent is advance for the content of an existing file. The new version does not claim to
// be based on writes that the site may have lost, so the peer keeps those in a conflict copy.
func (t *tx) advanceContent(n *schema.Inode) {
	v := &n.Versions.Content
	v.Seen = t.contentSeen(n)
	old := *v
	if t.advance(v); t.mayHaveLostSuccessor(old) {
		v.Seen = old.Seen
	}
}

// advanceChanged advances the versions of the parts in which n differs from its stored row.
func (t *tx) advanceChanged(n *schema.Inode) {
	was, v := &n.Was, &n.Versions
	if n.IsNew() {
		t.advance(&v.Content)
	}
	if n.IsNew() || n.Mode != was.Mode || n.UID != was.UID || n.GID != was.GID {
		t.advance(&v.Permissions)
	}
	if n.IsNew() || n.MtimeNS != was.MtimeNS {
		t.advance(&v.Times)
	}
	// A write that leaves privileges in place was made by a privileged user.
	if t.features().registers && n.IsRegular() &&
		(v.Permissions != was.Versions.Permissions || v.Content != was.Versions.Content && t.privileged(n)) {
		v.Permissions.Seen = repl.Join(v.Permissions.Seen, v.Content.Seen)
		if t.features().sharing {
			v.Permissions.Seen = repl.Join(v.Permissions.Seen, repl.Includes(v.Content))
		}
	}
}

// privileged reports whether running a regular file grants privileges.
func (t *tx) privileged(n *schema.Inode) bool {
	return n.Mode&(cfs.ModeSetuid|0o111) != 0 && t.permissions(n).Privileged()
}

// changedXattr advances the register of an extended attribute that has been set or removed.
func (t *tx) changedXattr(n *schema.Inode, name string) {
	switch {
	case repl.IsPermissionXattr(name):
		t.advance(&n.Versions.Permissions)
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
	t.raiseMark(schema.HybridClock, n.Latest())
	t.raiseMark(schema.NextIno, n.Ino.Counter()+1)
	for i := range n.Links {
		t.raiseMark(schema.Links, cfs.Ino(n.Links[i].ID).Counter())
	}
}

func (t *tx) raiseMark(name string, least uint64) {
	if t.mark(name) < least {
		t.setMark(name, least)
	}
}
