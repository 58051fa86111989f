package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// The functions here leave the mtime of a directory alone, because that is a register of its own.

// mergeLink adds or moves a link. The caller stores the inode.
func (mg *merger) mergeLink(n *schema.Inode) cfs.Kind {
	op, s := mg.op, &mg.step
	l := &s.Links[0]
	var from *schema.Inode
	if op.Dir != 0 {
		var k cfs.Kind
		if from, k = mg.detach(n); k != cfs.KindOK {
			return k
		}
	} else if n.IsDir() && !n.IsNew() {
		return cfs.Conflict
	}
	to, k := mg.dir(l.Dir)
	if k != cfs.KindOK {
		return k
	}
	if _, taken := mg.Get(schema.DirentKey(l.Dir, l.Name)); taken {
		return cfs.Exists
	}
	if from == nil {
		mg.countLink(n, to)
		mg.versions.dropTombstone(schema.LinkTombstoneKey(n.Ino, l.ID))
	} else if from.Ino != to.Ino {
		if k := mg.mergeMove(n, from, to); k != cfs.KindOK {
			return k
		}
	}
	if n.IsDir() {
		n.Parent, to.Nlink = to.Ino, to.Nlink+1
	}
	mg.setEntry(to, l.Name, n, schema.Claimant{})
	mg.storeLink(n, cfs.Link{Dir: l.Dir, Name: l.Name, ID: l.ID, Version: l.Version})
	mg.touch(to)
	return cfs.KindOK
}

// detach removes the link from its place if it is what the step expects, and returns its directory.
func (mg *merger) detach(n *schema.Inode) (*schema.Inode, cfs.Kind) {
	op, s := mg.op, &mg.step
	old, ok := mg.removeLink(n, op.Dir, op.Name)
	if !ok || old.ID != s.Links[0].ID || old.Version != s.Was {
		return nil, cfs.Conflict
	}
	from, k := mg.dir(op.Dir)
	if k != cfs.KindOK {
		return nil, k
	}
	entry, _ := txn.Load(&mg.View, schema.DirentKey(op.Dir, op.Name), schema.DecodeDirent)
	// A lock file excludes no other site, so a move there counts as no more than a removal.
	mg.deleteEntry(from, op.Name, entryRemoved, entry.Claimant)
	if n.IsDir() {
		from.Nlink--
	}
	mg.touch(from)
	return from, cfs.KindOK
}

// countLink counts a further name of an inode, in the directory to.
func (mg *merger) countLink(n, to *schema.Inode) {
	switch {
	case n.IsNew() && n.IsDir():
		n.Volume, n.Nlink = to.Volume, 1
	case n.IsNew():
		n.Volume = to.Volume
	case n.Nlink == 0: // A client here still has it open.
		n.Flags &^= schema.Linkable
		mg.dropHolds(n.Ino)
		n.IsShared = true
		mg.relabel(n, to.Volume)
	case n.Volume != to.Volume:
		n.IsShared = true
	}
	n.Nlink++
}

// mergeMove checks and relabels an inode that moves to another directory. Unlike a rename, it may
// cross volumes, because the sites can create those concurrently.
func (mg *merger) mergeMove(n, from, to *schema.Inode) cfs.Kind {
	if k := mg.within(to.Ino, n, cfs.Conflict); k != cfs.KindOK {
		return k
	}
	if n.IsDir() && !mg.sameVolume(from.Volume, to.Volume) {
		switch walking := cfs.VolumeID(mg.Counter(schema.Relabelling)); {
		case walking != 0 && walking != schema.AnyVolume:
			return cfs.Busy
		case mg.mayLeaveSnapshots(from.Volume, to.Volume):
			return cfs.CrossDevice
		}
		mg.SetCounter(schema.Relabelling, uint64(schema.AnyVolume))
	}
	mg.moved(n, from.Volume, to)
	return cfs.KindOK
}

// mayLeaveSnapshots reports whether a tree that moves between two volumes may take a nested volume
// out of the snapshots that contain it. They would no longer preserve its files.
func (mg *merger) mayLeaveSnapshots(from, to cfs.VolumeID) (may bool) {
	mg.lineage(from, func(v schema.Volume) bool {
		may = v.Snapshots > 0 && !mg.contains(v.ID, to)
		return !may
	})
	nested := false
	if may {
		txn.List(&mg.View, schema.PrefixVolume, schema.DecodeVolume, func(v schema.Volume) { nested = nested || v.Parent == from })
	}
	return nested
}

// mergeRemoval removes a link, or only updates its tombstone. n is nil if the inode does not exist.
func (mg *merger) mergeRemoval(n *schema.Inode) cfs.Kind {
	op, s := mg.op, &mg.step
	mg.versions.setLinkTombstone(op.Ino, &s.Links[0])
	mg.outbox.publishStep(n, s)
	switch {
	case op.Dir == 0:
		return cfs.KindOK
	case n == nil, !n.IsDir() && n.Nlink == 1 && n.Versions.Content != s.Guard:
		return cfs.Conflict
	case n.IsDir() && (n.HasSnapshots || !mg.isEmpty(n.Ino) || mg.features().sharing && mg.dirSettings(n.Ino) != DirSettings{}):
		return cfs.NotEmpty
	}
	before := n.Attr
	if _, k := mg.detach(n); k != cfs.KindOK {
		return k
	}
	if n.IsDir() {
		mg.destroy(n)
		n.Nlink = 0
	} else {
		mg.dropLink(n, op)
	}
	mg.journal.recordStep(n, &before, op, s)
	return cfs.KindOK
}
