package fsm

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// A volume counts usage by user and group from its first such quota on. OpReap counts the existing
// inodes in the order of their numbers, and a change is charged only if the count has passed its
// inode.

// ownerBatch is the number of rows that one command counts or deletes.
const ownerBatch = 2048

// ownerTable keeps the usage and the quotas of users and groups.
type ownerTable struct{ *command }

func ownersOf(uid, gid uint32) [2]cfs.OwnerQuota {
	return [2]cfs.OwnerQuota{{Kind: cfs.OwnerUser, ID: uid}, {Kind: cfs.OwnerGroup, ID: gid}}
}

// ownerRow returns the row of the owner that o names, or o if there is none.
func (vw *view) ownerRow(v cfs.VolumeID, o cfs.OwnerQuota) cfs.OwnerQuota {
	row, _ := txn.Load(&vw.View, schema.OwnerKey(v, o.Position()), schema.DecodeOwner)
	return cmp.Or(row, o)
}

// countedBelow returns the inode number that a volume's count has reached, or 0 if it has none.
func (vw *view) countedBelow(v cfs.VolumeID) (next uint64) {
	if vw.features().owners {
		next, _ = txn.Load(&vw.View, schema.CountedKey(v), schema.DecodeID)
	}
	return next
}

// ownerRoom returns what the quotas of a user and a group leave in a volume.
func (vw *view) ownerRoom(v cfs.VolumeID, uid, gid uint32) cfs.Room {
	r := cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit}
	if vw.countedBelow(v) == 0 {
		return r
	}
	for _, o := range ownersOf(uid, gid) {
		o = vw.ownerRow(v, o)
		q := o.Effective(vw.ownerRow(v, cfs.OwnerQuota{Kind: o.Kind, ID: cfs.DefaultOwner}).Quota)
		r.Bytes, r.Inodes = min(r.Bytes, left(q.Bytes, o.Bytes)), min(r.Inodes, left(q.Inodes, o.Inodes))
	}
	return r
}

// roomFor returns what all quotas leave for the files of a user and a group in a volume.
func (vw *view) roomFor(v cfs.VolumeID, uid, gid uint32) cfs.Room {
	all, own := vw.room(v), vw.ownerRoom(v, uid, gid)
	return cfs.Room{Bytes: min(all.Bytes, own.Bytes), Inodes: min(all.Inodes, own.Inodes)}
}

func (ot ownerTable) store(v cfs.VolumeID, o cfs.OwnerQuota) {
	if key := schema.OwnerKey(v, o.Position()); o == (cfs.OwnerQuota{Kind: o.Kind, ID: o.ID}) {
		ot.Delete(key)
	} else {
		ot.Put(key, schema.EncodeOwner(o))
	}
}

// add changes the usage of a user and a group. A decrease is a two's complement.
func (ot ownerTable) add(v cfs.VolumeID, uid, gid uint32, bytes, inodes uint64) {
	for _, o := range ownersOf(uid, gid) {
		o = ot.ownerRow(v, o)
		o.Bytes, o.Inodes = o.Bytes+bytes, o.Inodes+inodes
		ot.store(v, o)
	}
}

// charge brings the usage up to date with an inode that is about to be stored.
func (ot ownerTable) charge(n *schema.Inode) {
	if w := &n.Was; n.Extended && w.Volume == n.Volume && w.UID == n.UID && w.GID == n.GID && w.Stored == n.Stored {
		return
	}
	if ot.discharge(n); uint64(n.Ino) < ot.countedBelow(n.Volume) {
		ot.add(n.Volume, n.UID, n.GID, n.Stored, 1)
	}
}

// discharge removes the stored state of an inode from the usage.
func (ot ownerTable) discharge(n *schema.Inode) {
	if w := &n.Was; n.Extended && uint64(n.Ino) < ot.countedBelow(w.Volume) {
		ot.add(w.Volume, w.UID, w.GID, -w.Stored, ^uint64(0))
	}
}

func (ot ownerTable) setQuota(op *cfs.Op) cfs.Kind {
	root, ok := ot.inode(op.Ino)
	switch {
	case !ot.features().tenants:
		return cfs.Unsupported
	case !ok || !root.IsVolumeRoot:
		return cfs.NotFound
	case op.Flags != uint32(cfs.OwnerUser) && op.Flags != uint32(cfs.OwnerGroup) || op.Index > uint64(cfs.DefaultOwner):
		return cfs.Invalid
	}
	o := ot.ownerRow(root.Volume, cfs.OwnerQuota{Kind: cfs.OwnerKind(op.Flags), ID: uint32(op.Index)})
	o.Quota = op.Quota
	ot.store(root.Volume, o)
	if ot.ChangeMap(); ot.countedBelow(root.Volume) != 0 {
		return cfs.KindOK
	}
	ot.AddCounter(schema.OwnerVolumes, 1)
	ot.forgetFeatures()
	if ot.volume(root.Volume).Inodes == 1 {
		ot.count(root.Volume, []*schema.Inode{root}, schema.AllCounted)
	} else {
		ot.countFrom(root.Volume, cfs.RootIno)
	}
	return cfs.KindOK
}

// countFrom counts the next batch of inodes.
func (ot ownerTable) countFrom(v cfs.VolumeID, from cfs.Ino) {
	var found []*schema.Inode
	next, looks := schema.AllCounted, 0
	txn.Each(&ot.View, schema.InodeKey(from), []byte{schema.PrefixInode + 1}, schema.DecodeInode, func(_ []byte, n *schema.Inode) bool {
		if looks++; looks > ownerBatch {
			next = uint64(n.Ino)
		} else if n.Extended && n.Volume == v {
			found = append(found, n)
		}
		return looks <= ownerBatch
	})
	ot.count(v, found, next)
}

// count charges inodes, and records the number at which the count continues.
func (ot ownerTable) count(v cfs.VolumeID, inodes []*schema.Inode, next uint64) {
	for _, n := range inodes {
		ot.add(v, n.UID, n.GID, n.Stored, 1)
	}
	if ot.Put(schema.CountedKey(v), schema.EncodeID(next)); next == schema.AllCounted {
		ot.Delete(schema.OwnerQueueKey(v))
	} else {
		ot.Put(schema.OwnerQueueKey(v), []byte{schema.RecordVersion})
	}
}

// retire queues the rows of a volume that is being removed for deletion.
func (ot ownerTable) retire(v cfs.VolumeID) {
	if ot.countedBelow(v) != 0 {
		ot.Delete(schema.CountedKey(v))
		ot.Put(schema.OwnerQueueKey(v), []byte{schema.RecordVersion})
		ot.AddCounter(schema.OwnerVolumes, ^uint64(0))
		ot.forgetFeatures()
		ot.ChangeMap()
	}
}

// reap counts or deletes a batch for the first queued volume.
func (ot ownerTable) reap() {
	queue, _ := ot.FirstKeys([]byte{schema.PrefixOwnerQueue}, []byte{schema.PrefixOwnerQueue + 1}, 1)
	if len(queue) == 0 {
		return
	}
	if len(queue[0]) != 9 {
		ot.Corrupt(queue[0])
		return
	}
	v := cfs.VolumeID(schema.Uint64(queue[0][1:]))
	if next := ot.countedBelow(v); next != 0 {
		ot.countFrom(v, cfs.Ino(next))
		return
	}
	keys, all := ot.FirstKeys(schema.CountedKey(v), schema.CountedKey(v+1), ownerBatch)
	if all {
		keys = append(keys, queue[0])
	}
	for _, key := range keys {
		ot.Delete(key)
	}
}

// listOwners answers cfs.QueryOwnerQuotas.
func (qr *querier) listOwners(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	n, ok := qr.inode(q.Ino)
	if k := qr.config().Upgraded(); k != cfs.KindOK || !ok {
		return cmp.Or(k, cfs.Stale)
	}
	v, next := qr.volume(n.Volume), qr.countedBelow(n.Volume)
	a.Volumes = []cfs.Volume{{ID: v.ID, Root: v.Root, State: v.State, Quota: v.Quota, Bytes: v.Bytes, Inodes: v.Inodes}}
	if next == 0 {
		return cfs.KindOK
	}
	if next != schema.AllCounted {
		a.Volumes[0].State = cfs.VolumeConverting
	}
	txn.Each(&qr.View, schema.OwnerKey(v.ID, q.Off), schema.CountedKey(v.ID+1), schema.DecodeOwner, func(_ []byte, o cfs.OwnerQuota) bool {
		if a.More = len(a.OwnerQuotas) == listLimit(q.Limit); !a.More {
			a.OwnerQuotas = append(a.OwnerQuotas, o)
		}
		return !a.More
	})
	return cfs.KindOK
}

// FullOwners returns, for each volume with user or group quotas, the number of owners that have at
// most a tenth of one left.
func FullOwners(r Reader) (map[cfs.VolumeID]int, error) {
	t, full := inspect(r), map[cfs.VolumeID]int{}
	var owners []cfs.OwnerQuota // of one volume and kind
	var volume cfs.VolumeID
	count := func(defaults cfs.Quota) {
		for _, o := range owners {
			if q := o.Effective(defaults); left(q.Bytes, o.Bytes) <= q.Bytes/10 || left(q.Inodes, o.Inodes) <= q.Inodes/10 {
				full[volume]++
			}
		}
		owners = owners[:0]
	}
	t.Scan([]byte{schema.PrefixOwner}, []byte{schema.PrefixOwner + 1}, func(k, v []byte) bool {
		o, isOwner := schema.DecodeOwner(v)
		if len(owners) > 0 && (!isOwner || o.Kind != owners[0].Kind) {
			count(cfs.Quota{})
		}
		switch id := cfs.VolumeID(schema.Uint64(k[1:])); {
		case !isOwner:
			volume, full[id] = id, 0
		case id != volume: // It awaits deletion.
		case o.ID == cfs.DefaultOwner:
			count(o.Quota)
		default:
			owners = append(owners, o)
		}
		return true
	})
	count(cfs.Quota{})
	return full, t.Err()
}
