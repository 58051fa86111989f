package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// volume loads a volume that must exist. If it does not, the result is the zero volume.
func (vw *view) volume(id cfs.VolumeID) schema.Volume {
	v, ok := txn.Load(&vw.View, schema.VolumeKey(id), schema.DecodeVolume)
	if !ok {
		vw.Corrupt(schema.VolumeKey(id))
	}
	return v
}

// putVolume stores a volume, or deletes it if it is retired and empty. Every stored volume thus
// counts an inode, which keeps the ones above it too.
func (t *tx) putVolume(v *schema.Volume) {
	if v.State >= cfs.VolumeRemoving && v.Inodes == 0 {
		if t.del(schema.VolumeKey(v.ID)); t.features().policies && v.Parent != 0 {
			t.set(schema.FormerVolumeKey(v.ID), schema.EncodeID(uint64(v.Parent)))
		}
		return
	}
	t.set(schema.VolumeKey(v.ID), t.Encode().Volume(v))
}

// lineage calls fn for a volume and each one above it, until fn returns false.
func (vw *view) lineage(id cfs.VolumeID, fn func(v schema.Volume) bool) {
	for v := vw.volume(id); vw.Err() == nil && fn(v) && v.ID != 0; {
		v = vw.volume(v.Parent)
	}
}

// contains reports whether inner is outer, or is nested in it.
func (t *tx) contains(outer, inner cfs.VolumeID) (found bool) {
	t.lineage(inner, func(v schema.Volume) bool {
		found = v.ID == outer
		return !found
	})
	return found
}

// effective returns a volume, or the one that it returns to if it is being removed.
func (t *tx) effective(id cfs.VolumeID) cfs.VolumeID {
	t.lineage(id, func(v schema.Volume) bool {
		id = v.ID
		return v.State >= cfs.VolumeRemoving
	})
	return id
}

// addVolumeUsage changes the usage of a volume and those above it. A decrease is a two's
// complement.
func (t *tx) addVolumeUsage(id cfs.VolumeID, bytes, inodes uint64) {
	t.lineage(id, func(v schema.Volume) bool {
		v.Bytes, v.Inodes = v.Bytes+bytes, v.Inodes+inodes
		t.putVolume(&v)
		return true
	})
}

// charge brings the volumes' usage up to date with an inode that is about to be stored.
func (t *tx) charge(n *schema.Inode) {
	switch {
	case !n.Extended || n.Volume != n.Was.Volume:
		t.addVolumeUsage(n.Volume, n.Stored, 1)
		t.discharge(n)
		n.Extended = true
	case n.Stored != n.Was.Stored:
		t.addVolumeUsage(n.Volume, n.Stored-n.Was.Stored, 0)
	}
}

// discharge removes the stored state of an inode from the volumes' usage.
func (t *tx) discharge(n *schema.Inode) {
	if n.Extended {
		t.addVolumeUsage(n.Was.Volume, -n.Was.Stored, ^uint64(0))
	}
}

// startVolumes makes the root a volume, and queues the existing entries for linkEntries.
func (t *tx) startVolumes() {
	t.putVolume(&schema.Volume{Root: cfs.RootIno, State: cfs.VolumeReady})
	if root, ok := t.inode(cfs.RootIno); ok {
		root.IsVolumeRoot = true
		t.storeInode(root)
	}
	t.startMigration(schema.Unlinked)
}

// liveDir loads the directory that an administrator's operation names.
func (t *tx) liveDir(i cfs.Ino) (*schema.Inode, cfs.Kind) {
	if k := t.config().Upgraded(); k != cfs.KindOK {
		return nil, k
	}
	return t.dir(i)
}

func (t *tx) setVolume(op *cfs.Op, res *cfs.Result) cfs.Kind {
	asked := ops.AsSetVolume(op)
	n, k := t.liveDir(asked.Root)
	switch {
	case k != cfs.KindOK:
	case asked.Create:
		k = t.createVolume(n, asked.Flags&cfs.VolumeInherits != 0 && t.features().policies)
	case !n.IsVolumeRoot:
		k = cfs.NotFound
	}
	if k != cfs.KindOK {
		return k
	}
	v := t.volume(n.Volume)
	if asked.Flags&cfs.VolumeScratch != 0 && t.features().policies {
		if k := t.makeScratch(n, &v); k != cfs.KindOK {
			return k
		}
	}
	t.setQuota(&v, asked.Quota)
	t.putVolume(&v)
	t.ChangeMap()
	policyWriter{t}.changedQuota(repl.PolicyKey{Dir: n.Ino})
	res.Attr = n.Attr
	return cfs.KindOK
}

func (t *tx) setOwnerQuota(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	asked := ops.AsSetOwnerQuota(op)
	k := t.owners.setQuota(asked)
	if k == cfs.KindOK {
		policyWriter{t}.changedQuota(repl.PolicyKey{Dir: asked.Root, Kind: asked.OwnerKind, ID: uint32(asked.OwnerID)})
	}
	return k
}

func (t *tx) setQuota(v *schema.Volume, q cfs.Quota) {
	switch had, has := v.Quota != (cfs.Quota{}), q != (cfs.Quota{}); {
	case has && !had:
		t.AddCounter(schema.Quotas, 1)
	case had && !has:
		t.AddCounter(schema.Quotas, ^uint64(0))
	}
	v.Quota = q
	t.forgetFeatures()
}

func (t *tx) createVolume(n *schema.Inode, inherits bool) cfs.Kind {
	above := 0
	t.lineage(n.Volume, func(schema.Volume) bool {
		above++
		return true
	})
	empty := t.isEmpty(n.Ino)
	switch {
	case n.IsVolumeRoot:
		return cfs.Exists
	case !empty && t.Counter(schema.Relabelling) != 0:
		return cfs.Busy
	case above > cfs.MaxVolumeDepth:
		return cfs.Loop
	case t.Counter(schema.Volumes) >= cfs.MaxVolumes || t.Counter(schema.LastVolume)+1 >= uint64(cfs.NoVolume):
		return cfs.NoSpace
	}
	t.AddCounter(schema.Volumes, 1)
	v := schema.Volume{ID: cfs.VolumeID(t.AddCounter(schema.LastVolume, 1)), Parent: n.Volume, Root: n.Ino, State: cfs.VolumeReady}
	if !empty {
		v.State = cfs.VolumeConverting
	}
	if inherits {
		parent := t.volume(n.Volume)
		parent.HasHeirs, v.ChargedTo = true, t.accounts(parent.ID)
		t.putVolume(&parent)
	}
	t.putVolume(&v)
	removal := t.xattrRegister(n, repl.VolumeXattr).Version
	n.IsVolumeRoot, n.Volume = true, v.ID
	t.versions.changedXattr(n, repl.VolumeXattr)
	t.putInode(n)
	policyWriter{t}.createdVolume(n.Ino, removal)
	t.changeVolumes()
	if !empty {
		t.startRelabelling(v.ID, n.Ino)
	}
	return cfs.KindOK
}

func (t *tx) removeVolume(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, k := t.liveDir(op.Ino)
	if k == cfs.KindOK && n.IsVolumeRoot && t.config().IsGranted(n.Volume) {
		return cfs.Locked
	}
	if k == cfs.KindOK {
		k = t.dissolveVolume(n)
		res.Attr = n.Attr
	}
	return k
}

// dissolveVolume returns the tree of a volume's root to the volume above it.
func (t *tx) dissolveVolume(n *schema.Inode) cfs.Kind {
	v := t.volume(n.Volume)
	switch {
	case n.Ino == cfs.RootIno:
		return cfs.Invalid
	case !n.IsVolumeRoot:
		return cfs.NotFound
	case v.Snapshots > 0:
		return cfs.NotEmpty
	case t.Counter(schema.Relabelling) != 0:
		return cfs.Busy
	}
	v.ScratchSince, n.Scratch = 0, false
	t.retireVolume(&v, cfs.VolumeRemoving)
	n.IsVolumeRoot, n.Volume = false, v.Parent
	t.versions.changedXattr(n, repl.VolumeXattr)
	t.putInode(n)
	t.changeVolumes()
	t.startRelabelling(v.ID, n.Ino)
	return cfs.KindOK
}

// retireVolume gives a volume one of the states of removal.
func (t *tx) retireVolume(v *schema.Volume, state cfs.VolumeState) {
	t.AddCounter(schema.Volumes, ^uint64(0))
	t.setQuota(v, cfs.Quota{})
	t.owners.retire(v.ID)
	policyWriter{t}.retiredVolume(v)
	v.State = state
	t.putVolume(v)
}

// changeVolumes tells clients that the volume of an inode may have changed.
func (t *tx) changeVolumes() {
	t.SetCounter(schema.VolumesVersion, t.Index)
	t.ChangeMap()
}

func (qr *querier) listVolumes(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if k := qr.config().Upgraded(); k != cfs.KindOK || q.Off >= uint64(schema.AnyVolume) {
		return k
	}
	qr.Scan(schema.VolumeKey(cfs.VolumeID(q.Off)), []byte{schema.PrefixVolume + 1}, func(k, val []byte) bool {
		switch v, ok := schema.DecodeVolume(val); {
		case !ok:
			qr.Corrupt(k)
		case v.State == schema.VolumeRemoved:
		case len(a.Volumes) == listLimit(q.Limit):
			a.More = true
		default:
			a.Volumes = append(a.Volumes, cfs.Volume{
				ID: v.ID, Parent: v.Parent, Root: v.Root, State: v.State, Quota: v.Quota, Bytes: v.Bytes, Inodes: v.Inodes, Snapshots: v.Snapshots,
				ScratchSince: v.ScratchSince, Inherits: len(v.ChargedTo) > 0,
			})
		}
		return !a.More && qr.Err() == nil
	})
	a.Volumes = qr.withPaths(a, a.Volumes, func(v *cfs.Volume) (cfs.Ino, *string) { return v.Root, &v.Path })
	return cfs.KindOK
}

// withPaths fills in the path of each item. It ends the list early if the paths would not fit in a
// message.
func (t *querier) withPaths[T any](a *cfs.Answer, items []T, fields func(*T) (dir cfs.Ino, path *string)) []T {
	size := 0
	for i := range items {
		if size > maxListingInline {
			a.More = true
			return items[:i]
		}
		dir, path := fields(&items[i])
		*path = t.path(dir)
		size += len(*path)
	}
	return items
}
