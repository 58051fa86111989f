package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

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

// registerWriter maintains the versions and tombstones of replicated registers.
type registerWriter struct {
	*command
	outbox *outboxWriter
}

// advance replaces v with the version of a local change that is based on it.
func (rw *registerWriter) advance(v *cfs.Version) {
	f := rw.features()
	if !f.replicated {
		return
	}
	now := max(rw.Counter(schema.HybridClock)+1, uint64(max(rw.stamp, 0)))
	rw.SetCounter(schema.HybridClock, now)
	*v = cfs.Version{Time: now, Site: f.site, Seen: v.Seen}
	v.Seen[f.site] = now
}

// contentSeen returns the writes that a change or a removal of a file's content supersedes.
func (rw *registerWriter) contentSeen(n *schema.Inode) [2]uint64 {
	f, v := rw.features(), n.Versions.Content
	if !f.sharing || v.Site == f.site && rw.mayHaveLostSuccessor(v) {
		return v.Seen
	}
	return repl.Includes(v)
}

// advanceContent is advance for the content of an existing file. The new version does not claim to
// be based on writes that the site may have lost, so the peer keeps those in a conflict copy.
func (rw *registerWriter) advanceContent(n *schema.Inode) {
	v := &n.Versions.Content
	v.Seen = rw.contentSeen(n)
	old := *v
	if rw.advance(v); rw.mayHaveLostSuccessor(old) {
		v.Seen = old.Seen
	}
}

// advanceChanged advances the versions of the parts in which n differs from its stored row.
func (rw *registerWriter) advanceChanged(n *schema.Inode) {
	was, v := &n.Was, &n.Versions
	if n.IsNew() {
		rw.advance(&v.Content)
	}
	if n.IsNew() || n.Mode != was.Mode || n.UID != was.UID || n.GID != was.GID {
		rw.advance(&v.Permissions)
	}
	if n.IsNew() || n.MtimeNS != was.MtimeNS {
		rw.advance(&v.Times)
	}
	// A write that leaves privileges in place was made by a privileged user.
	if rw.features().registers && n.IsRegular() &&
		(v.Permissions != was.Versions.Permissions || v.Content != was.Versions.Content && rw.privileged(n)) {
		v.Permissions.Seen = repl.Join(v.Permissions.Seen, v.Content.Seen)
		if rw.features().sharing {
			v.Permissions.Seen = repl.Join(v.Permissions.Seen, repl.Includes(v.Content))
		}
	}
}

// privileged reports whether running a regular file grants privileges.
func (vw *view) privileged(n *schema.Inode) bool {
	return n.Mode&(cfs.ModeSetuid|0o111) != 0 && vw.permissions(n).Privileged()
}

// changedXattr advances the register of an extended attribute that has been set or removed.
func (rw *registerWriter) changedXattr(n *schema.Inode, name string) {
	switch {
	case repl.IsPermissionXattr(name):
		rw.advance(&n.Versions.Permissions)
	case rw.features().registers && !rw.merging && name != cfs.XattrDigest:
		x := rw.xattrRegister(n, name)
		rw.advance(&x.Version)
		rw.setXattrVersion(n.Ino, &x)
		if n.Nlink > 0 && rw.outbox.recording() {
			d := rw.outbox.delta(n.Ino)
			d.Xattrs = append(d.Xattrs, x)
		}
	}
}

// observe raises the counters above the numbers and times in an inode of the other site. A site
// that is rebuilt can then continue from its peer's counters.
func (rw *registerWriter) observe(n *repl.Inode) {
	rw.RaiseCounter(schema.HybridClock, n.Latest())
	rw.RaiseCounter(schema.NextIno, n.Ino.Counter()+1)
	for i := range n.Links {
		rw.RaiseCounter(schema.Links, cfs.Ino(n.Links[i].ID).Counter())
	}
}
