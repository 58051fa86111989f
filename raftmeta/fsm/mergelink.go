package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The functions here leave the mtime of a directory alone, because that is a register of its own.

// mergeLink adds or moves a link. The caller stores the inode.
func (t *tx) mergeLink(n *schema.Inode, op *cfs.Op, s *repl.Step) cfs.Kind {
	l := &s.Links[0]
	var from *schema.Inode
	if op.Dir != 0 {
		var k cfs.Kind
		if from, k = t.detach(n, op, s); k != cfs.KindOK {
			return k
		}
	} else if n.IsDir() && !n.IsNew() {
		return cfs.Conflict
	}
	to, k := t.dir(l.Dir)
	if k != cfs.KindOK {
		return k
	}
	if _, taken := t.get(schema.DirentKey(l.Dir, l.Name)); taken {
		return cfs.Exists
	}
	if from == nil {
		t.countLink(n, to)
		t.dropTombstone(schema.LinkTombstoneKey(n.Ino, l.ID))
	} else if from.Ino != to.Ino {
		if k := t.mergeMove(n, from, to); k != cfs.KindOK {
			return k
		}
	}
	if n.IsDir() {
		n.Parent, to.Nlink = to.Ino, to.Nlink+1
	}
	t.setEntry(l.Dir, l.Name, n)
	t.storeLink(n, cfs.Link{Dir: l.Dir, Name: l.Name, ID: l.ID, Version: l.Version})
	t.touch(to)
	return cfs.KindOK
}

// detach removes the link from its place if it is what the step expects, and returns its directory.
func (t *tx) detach(n *schema.Inode, op *cfs.Op, s *repl.Step) (*schema.Inode, cfs.Kind) {
	old, ok := t.removeLink(n, op.Dir, op.Name)
	if !ok || old.ID != s.Links[0].ID || old.Version != s.Was {
		return nil, cfs.Conflict
	}
	from, k := t.dir(op.Dir)
	if k != cfs.KindOK {
		return nil, k
	}
	if t.deleteEntry(op.Dir, op.Name); n.IsDir() {
		from.Nlink--
	}
	t.touch(from)
	return from, cfs.KindOK
}

// countLink counts a further name of an inode, in the directory to.
func (t *tx) countLink(n, to *schema.Inode) {
	switch {
	case n.IsNew() && n.IsDir():
		n.Volume, n.Nlink = to.Volume, 1
	case n.IsNew():
		n.Volume = to.Volume
	case n.Nlink == 0: // A client here still has it open.
		n.Flags &^= schema.Linkable
		t.dropHolds(n.Ino)
		n.IsShared = true
		t.relabel(n, to.Volume)
	case n.Volume != to.Volume:
		n.IsShared = true
	}
	n.Nlink++
}

// mergeMove checks and relabels an inode that moves to another directory. Unlike a rename, it may
// cross volumes, because the sites can create those concurrently.
func (t *tx) mergeMove(n, from, to *schema.Inode) cfs.Kind {
	if k := t.within(to.Ino, n, cfs.Conflict); k != cfs.KindOK {
		return k
	}
	if n.IsDir() && !t.sameVolume(from.Volume, to.Volume) {
		switch walking := cfs.VolumeID(t.mark(schema.Relabelling)); {
		case walking != 0 && walking != schema.AnyVolume:
			return cfs.Busy
		case t.mayLeaveSnapshots(from.Volume, to.Volume):
			return cfs.CrossDevice
		}
		t.setMark(schema.Relabelling, uint64(schema.AnyVolume))
	}
	t.moved(n, from.Volume, to)
	return cfs.KindOK
}

// mayLeaveSnapshots reports whether a tree that moves between two volumes may take a nested volume
// out of the snapshots that contain it. They would no longer preserve its files.
func (t *tx) mayLeaveSnapshots(from, to cfs.VolumeID) (may bool) {
	t.lineage(from, func(v schema.Volume) bool {
		may = v.Snapshots > 0 && !t.contains(v.ID, to)
		return !may
	})
	nested := false
	if may {
		list(t, schema.PrefixVolume, schema.DecodeVolume, func(v schema.Volume) { nested = nested || v.Parent == from })
	}
	return nested
}

// mergeRemoval removes a link, or only updates its tombstone. n is nil if the inode does not exist.
func (t *tx) mergeRemoval(n *schema.Inode, op *cfs.Op, s *repl.Step) cfs.Kind {
	t.setLinkTombstone(op.Ino, &s.Links[0])
	t.publishStep(n, s)
	switch {
	case op.Dir == 0:
		return cfs.KindOK
	case n == nil, !n.IsDir() && n.Nlink == 1 && n.Versions.Content != s.Guard:
		return cfs.Conflict
	case n.IsDir() && (n.HasSnapshots || !t.isEmpty(n.Ino) || t.features().sharing && Replica{t}.Settings(n.Ino) != DirSettings{}):
		return cfs.NotEmpty
	}
	before := n.Attr
	if _, k := t.detach(n, op, s); k != cfs.KindOK {
		return k
	}
	if n.IsDir() {
		t.destroy(n)
		n.Nlink = 0
	} else {
		t.dropLink(n, op)
	}
	t.journalStep(n, &before, op, s)
	return cfs.KindOK
}
