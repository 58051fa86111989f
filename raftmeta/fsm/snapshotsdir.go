package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// snapshotsDir is the cfs.SnapshotsDirName of a directory. It has the directory's own snapshots,
// and its copies in those of its ancestors. Of two with one name, it shows the nearer.
type snapshotsDir struct {
	t *querier
	// path is the live directory and its ancestors, and owners are those that have snapshots.
	path, owners []*schema.Inode
}

// snapshotsDir returns that of a directory, if it has any entries.
func (qr *querier) snapshotsDir(i cfs.Ino) (*snapshotsDir, bool) {
	d := &snapshotsDir{t: qr, path: qr.ancestry(i, cfs.RootIno, schema.Forever)}
	for _, n := range d.path {
		if n.HasSnapshots {
			d.owners = append(d.owners, n)
		}
	}
	return d, slices.ContainsFunc(d.owners, func(n *schema.Inode) bool { return len(d.list(n, "", 1)) > 0 })
}

// ancestry returns a directory and its ancestors up to top. It returns nil if the directory is not
// within top, or one of them has changed after a log index.
func (qr *querier) ancestry(dir, top cfs.Ino, index uint64) (path []*schema.Inode) {
	for {
		n, ok := qr.inode(dir)
		if !ok || !n.IsDir() || n.Gen > index || dir == cfs.RootIno && top != dir {
			return nil
		}
		if path = append(path, n); dir == top {
			return path
		}
		if dir = n.Parent; len(path) > maxDepth {
			return path[:schema.FlagIf(index == schema.Forever, 1)] // It still has its own snapshots.
		}
	}
}

// pathIn returns the directory and its ancestors as they are in a snapshot, or nil.
func (d *snapshotsDir) pathIn(s *schema.Snapshot) []*schema.Inode {
	then := d.t.at(s)
	path := then.ancestry(d.path[0].Ino, s.Dir, s.ID)
	d.t.Fail(then.Err())
	if slices.ContainsFunc(path, func(n *schema.Inode) bool { return s.LeavesOut(&n.Attr) }) {
		return nil
	}
	return path
}

// numberIn returns the inode of the entry for a snapshot.
func (d *snapshotsDir) numberIn(s *schema.Snapshot) cfs.Ino {
	if dir := d.path[0].Ino; dir != s.Dir {
		return dir.InSnapshot(s.Slot) | cfs.InheritedBit
	}
	return s.Root()
}

// attr returns the attributes. A link count of 1 says that the number of subdirectories is unknown.
// The times follow all ancestors, so that NFS clients notice each new or deleted snapshot.
func (d *snapshotsDir) attr() cfs.Attr {
	dir := d.path[0]
	a := cfs.Attr{Ino: dir.Ino.SnapshotsDir(), Mode: cfs.ModeDir | 0o555, Nlink: 1, Size: cfs.BlockSize, Map: 1, Volume: dir.Volume, BtimeNS: dir.BtimeNS}
	if !dir.HasSnapshots { // Its users may replace it with a real directory by writing to it.
		a.UID, a.GID, a.Mode = dir.UID, dir.GID, a.Mode|dir.Mode&0o1222
	}
	for _, n := range d.path {
		a.Gen, a.CtimeNS = max(a.Gen, n.Gen), max(a.CtimeNS, n.CtimeNS)
	}
	a.AtimeNS, a.MtimeNS = a.CtimeNS, a.CtimeNS
	return a
}

// list returns the first snapshots of an owner after a name that contain the directory. It returns
// all of them, or at least limit.
func (d *snapshotsDir) list(owner *schema.Inode, after string, limit int) (found []*schema.Snapshot) {
	for a := (cfs.Answer{More: true}); a.More && len(found) < limit && d.t.Err() == nil; {
		a.More = false
		for _, s := range d.t.namedSnapshots(&cfs.Query{Ino: owner.Ino, Dir: owner.Ino, Name: after, Limit: uint32(max(limit, 16))}, &a) {
			if after = s.Name; s.Dir == d.path[0].Ino || s.ID >= d.path[0].Born && d.pathIn(s) != nil {
				found = append(found, s)
			}
		}
	}
	return found
}

// find returns the entry with a name, or nil.
func (d *snapshotsDir) find(name string) *schema.Snapshot {
	for _, owner := range d.owners {
		if s, ok := d.t.snapshotAt(schema.SnapshotNameKey(owner.Ino, name)); ok && d.pathIn(s) != nil {
			return s
		}
	}
	return nil
}

// mayEnter checks that an entry shows nothing that the caller could not reach from the root of its
// snapshot or of its Kubernetes claim, and nothing that was outside the export then.
func (d *snapshotsDir) mayEnter(s *schema.Snapshot, export cfs.Ino) cfs.Kind {
	at := func(path []*schema.Inode, i cfs.Ino) int {
		return slices.IndexFunc(path, func(n *schema.Inode) bool { return n.Ino == i })
	}
	then, past := d.t.at(s), d.pathIn(s)
	defer func() { d.t.Fail(then.Err()) }()
	if len(past) == 1 {
		return cfs.KindOK
	}
	bars := func(n *schema.Inode) bool {
		if then.may(n, mayExec) == cfs.KindOK {
			return false
		}
		// A caller who is inside a closed claim now has come through a pod's bind mount.
		insideClaim := n.IsVolumeRoot && at(d.path, n.Ino) >= 0 && then.xattr(n.Ino, cfs.XattrClaim) != nil
		return !insideClaim
	}
	wasOutsideExport := at(past, export) < 0 && at(d.path, export) < at(d.path, s.Dir)
	if past == nil || wasOutsideExport || slices.ContainsFunc(past[1:], bars) {
		return cfs.Access
	}
	return cfs.KindOK
}

// entries lists a page in name order, without attributes.
func (d *snapshotsDir) entries(q *cfs.Query, a *cfs.Answer) {
	var all []*schema.Snapshot
	if limit := listLimit(q.Limit); len(q.Names) == 0 {
		for _, owner := range d.owners {
			all = append(all, d.list(owner, q.Name, limit+1)...)
		}
		slices.SortStableFunc(all, func(x, y *schema.Snapshot) int { return cmp.Compare(x.Name, y.Name) })
		all = slices.CompactFunc(all, func(x, y *schema.Snapshot) bool { return x.Name == y.Name })
		all, a.More = all[:min(len(all), limit)], len(all) > limit
	}
	for _, name := range q.Names {
		if s := d.find(name); s != nil {
			all = append(all, s)
		}
	}
	for _, s := range all {
		a.Entries = append(a.Entries, cfs.Dirent{Name: s.Name, Ino: d.numberIn(s), Mode: cfs.ModeDir})
	}
}

// readSnapshotsDir answers a query about the cfs.SnapshotsDirName of a directory.
func (qr *querier) readSnapshotsDir(i cfs.Ino, q *cfs.Query, a *cfs.Answer) cfs.Kind {
	d, ok := qr.snapshotsDir(i)
	if !ok {
		return cfs.Stale
	}
	if a.Attr = d.attr(); q.ExportRoot == 0 {
		d.owners = d.path[:1]
	}
	switch q.Kind {
	case cfs.QueryLookup:
		a.Dir, a.Attr = a.Attr, cfs.Attr{}
		s := d.find(q.Name)
		if s == nil {
			return cfs.NotFound
		}
		if k := d.mayEnter(s, q.ExportRoot); k != cfs.KindOK {
			return k
		}
		var root cfs.Answer
		k := qr.readSnapshot(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: d.numberIn(s)}, &root)
		a.Attr = root.Attr
		return k
	case cfs.QueryReadDir:
		a.Dir.Ino = i
		d.entries(q, a)
	case cfs.QueryReadlink:
		return cfs.Invalid
	case cfs.QueryGetXattr:
		return cfs.NoAttr
	}
	return cfs.KindOK
}
