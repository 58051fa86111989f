package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// When a tree becomes a volume or stops being one, OpReap walks it and gives each inode the volume
// of its directory. A queue holds the directories that are left, each with the name to resume at.
// Meanwhile names may move between the two volumes, and whatever moves is relabelled at once.
const (
	// relabelBatch is the number of names and directories after which a command stops.
	relabelBatch = 512
)

// ConvertingVolume returns the volume that is being converted or removed, or 0. There is at most
// one at a time.
func ConvertingVolume(r Reader) (cfs.VolumeID, error) {
	t := inspect(r)
	id := cfs.VolumeID(t.Counter(schema.Relabelling))
	if id == schema.AnyVolume {
		id = 0
	}
	return id, t.Err()
}

func (t *tx) startRelabelling(id cfs.VolumeID, root cfs.Ino) {
	t.SetCounter(schema.Relabelling, uint64(id))
	t.set(schema.WalkKey(root), schema.EncodeBytes(nil))
	t.relabelNext()
}

// relabelNext continues the walk, and finishes it if nothing is left.
func (t *tx) relabelNext() {
	id := cfs.VolumeID(t.Counter(schema.Relabelling))
	if id == 0 {
		return
	}
	for budget := t.batch(relabelBatch); budget > 0 && t.Err() == nil; budget-- {
		queue, _ := t.FirstKeys([]byte{schema.PrefixWalk}, []byte{schema.PrefixWalk + 1}, 1)
		if len(queue) == 0 {
			t.finishRelabelling(id)
			return
		}
		if len(queue[0]) != 9 {
			t.Corrupt(queue[0])
			return
		}
		budget -= t.relabelDir(schema.InoAt(queue[0], 1), budget)
	}
}

// relabelDir visits entries of a queued directory until it has read limit names, and returns how
// many it read.
func (t *tx) relabelDir(i cfs.Ino, limit int) (read int) {
	from, _ := txn.Load(&t.View, schema.WalkKey(i), schema.DecodeBytes)
	t.del(schema.WalkKey(i))
	dir, ok := t.inode(i)
	if !ok {
		return 0
	}
	entries, next := t.entriesFrom(schema.DirentKey(i, string(from)), schema.After(schema.DirentKey(i, "")), limit)
	if next != nil {
		t.set(schema.WalkKey(i), schema.EncodeBytes(next[9:]))
	}
	for _, e := range entries {
		if read >= limit {
			t.set(schema.WalkKey(i), schema.EncodeBytes([]byte(e.name)))
			break
		}
		n, ok := t.inode(e.ino)
		if !ok {
			t.Corrupt(schema.InodeKey(e.ino))
			break
		}
		outside, names := t.staysOutside(n, dir.Volume)
		read += max(names, 1)
		if outside {
			n.IsShared = true
		}
		if outside || t.relabel(n, dir.Volume) {
			t.putInode(n)
		}
	}
	return read
}

// staysOutside reports whether a file has a name outside a new volume, and must not enter it. The
// other site may have granted the volume, and could not see that name when it checked for such
// files. It also returns the number of names that it read.
func (t *tx) staysOutside(n *schema.Inode, to cfs.VolumeID) (outside bool, read int) {
	if n.IsDir() || n.Nlink < 2 || n.Volume == to || !t.features().policyEpoch.Shared() {
		return false, 0
	}
	v := t.volume(to)
	root, ok := t.inode(v.Root)
	if !ok || v.State != cfs.VolumeConverting {
		return false, 0
	}
	for l := range t.linksOf(n) {
		if read++; t.within(l.Dir, root, cfs.Exists) != cfs.Exists {
			return true, read
		}
	}
	return false, read
}

func (t *tx) finishRelabelling(id cfs.VolumeID) {
	t.del(schema.CounterKey(schema.Relabelling))
	t.changeVolumes()
	v, ok := txn.Load(&t.View, schema.VolumeKey(id), schema.DecodeVolume)
	switch {
	case !ok:
		return
	case v.State == cfs.VolumeConverting:
		v.State = cfs.VolumeReady
	default:
		v.State = schema.VolumeRemoved
	}
	t.putVolume(&v)
}

// relabel puts an inode into the volume of a directory that has a name of it. It reports whether
// the caller must store the inode.
func (t *tx) relabel(n *schema.Inode, to cfs.VolumeID) bool {
	switch {
	case n.IsVolumeRoot:
		t.reparent(n.Volume, to)
		return false
	case n.Volume == to:
		return false
	case n.Nlink > 0 && !t.coveredBy(t.effective(n.Volume), to):
		// The volume that it leaves may have snapshots of it, or another of its names.
		n.IsShared = true
	}
	if n.Volume = to; n.IsDir() {
		t.set(schema.WalkKey(n.Ino), schema.EncodeBytes(nil))
	}
	return true
}

// reparent nests a volume in another, and moves its usage.
func (t *tx) reparent(id, parent cfs.VolumeID) {
	v := t.volume(id)
	// A directory that the walk has yet to reach may still carry the ID of the volume itself.
	if v.Parent == parent || t.contains(id, parent) {
		return
	}
	t.keepCovered(id, parent)
	t.addVolumeUsage(parent, v.Bytes, v.Inodes)
	t.addVolumeUsage(v.Parent, -v.Bytes, -v.Inodes)
	v.Parent = parent
	t.putVolume(&v)
}

// sameVolume reports whether names may move between two volumes.
func (t *tx) sameVolume(a, b cfs.VolumeID) bool {
	if a == b {
		return true
	}
	if a, b = t.effective(a), t.effective(b); a == b {
		return true
	}
	converting := func(inner, outer cfs.VolumeID) bool {
		v := t.volume(inner)
		return v.State == cfs.VolumeConverting && v.Parent == outer
	}
	return converting(a, b) || converting(b, a)
}

// mayCross returns CrossDevice for a rename between volumes. It allows the write-back of a file's
// rename, which the application has already seen succeed.
func (t *tx) mayCross(op *cfs.Op, mv move) cfs.Kind {
	writeBack := op.Lease && !mv.src.IsDir() && op.Flags != cfs.RenameExchange
	if writeBack || t.sameVolume(mv.from.Volume, mv.to.Volume) {
		return cfs.KindOK
	}
	return cfs.CrossDevice
}

// moved relabels an inode that has a new name in a directory, if it came from another volume or a
// walk could miss it.
func (t *tx) moved(n *schema.Inode, from cfs.VolumeID, to *schema.Inode) {
	if from != to.Volume || t.features().volumes && t.Counter(schema.Relabelling) != 0 {
		t.relabel(n, to.Volume)
	}
	t.movedAncestor(n, to)
}

// maxLinkLooks bounds the names of a file that are examined for their volumes.
const maxLinkLooks = 16

// linkVolumes returns the volumes of the directories of n's names, up to the first that is stop. It
// may omit some.
func (t *tx) linkVolumes(n *schema.Inode, stop cfs.VolumeID) (ids []cfs.VolumeID) {
	visit := func(i cfs.Ino) (found bool) {
		dir, ok := t.inode(i)
		if ok {
			ids = append(ids, dir.Volume)
		}
		return ok && dir.Volume == stop
	}
	if n.Link.Dir != 0 && visit(n.Link.Dir) {
		return ids
	}
	prefix := schema.Key(schema.PrefixLink, uint64(n.Ino))
	keys, _ := t.FirstKeys(prefix, schema.After(prefix), maxLinkLooks)
	for _, k := range keys {
		if len(k) <= schema.LinkKeyPrefix || visit(schema.InoAt(k, 9)) {
			break
		}
	}
	return ids
}

// followLinks relabels a file that has lost its last name in its volume, but has others. Such files
// exist where a tree with hard links to the outside has become a volume.
func (t *tx) followLinks(n *schema.Inode) {
	if n.Nlink == 0 || n.Nlink > maxLinkLooks || !t.features().volumes || t.Counter(schema.LastVolume) == 0 {
		return
	}
	if ids := t.linkVolumes(n, n.Volume); len(ids) > 0 && !slices.Contains(ids, n.Volume) {
		t.relabel(n, ids[0])
	}
}
