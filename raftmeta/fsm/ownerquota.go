package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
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

// accounts returns the volumes whose user and group quotas apply to the files of v, the nearest
// first.
func (vw *view) accounts(v cfs.VolumeID) []cfs.VolumeID {
	if v == 0 || !vw.features().policies {
		return []cfs.VolumeID{v}
	}
	row, _ := txn.Load(&vw.View, schema.VolumeKey(v), schema.DecodeVolume)
	return append([]cfs.VolumeID{v}, row.ChargedTo...)
}

// nearestAccount returns the first of the accounts of v that counts usage, or else v.
func (vw *view) nearestAccount(v cfs.VolumeID) cfs.VolumeID {
	for _, account := range vw.accounts(v) {
		if vw.countedBelow(account) != 0 {
			return account
		}
	}
	return v
}

// ownerRoom returns what the quotas of users and groups leave them in a volume.
func (vw *view) ownerRoom(v cfs.VolumeID, owners ...cfs.OwnerQuota) cfs.Room {
	r := cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit}
	if !vw.features().owners {
		return r
	}
	for _, account := range vw.accounts(v) {
		if vw.countedBelow(account) == 0 {
			continue
		}
		for _, o := range owners {
			o = vw.ownerRow(account, o)
			vw.limit(&r, o.Effective(vw.ownerRow(account, cfs.OwnerQuota{Kind: o.Kind, ID: cfs.DefaultOwner}).Quota), o.Bytes, o.Inodes)
		}
	}
	return r
}

// roomFor returns what all quotas leave for the files of a user and a group in a volume.
func (vw *view) roomFor(v cfs.VolumeID, uid, gid uint32) cfs.Room {
	owners := ownersOf(uid, gid)
	all, own := vw.room(v), vw.ownerRoom(v, owners[:]...)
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
	ot.discharge(n)
	ot.addFile(n.Ino, n.Volume, n.UID, n.GID, n.Stored, 1)
}

// discharge removes the stored state of an inode from the usage.
func (ot ownerTable) discharge(n *schema.Inode) {
	if w := &n.Was; n.Extended {
		ot.addFile(n.Ino, w.Volume, w.UID, w.GID, -w.Stored, ^uint64(0))
	}
}

// addFile is add for each account of a volume whose count has passed an inode.
func (ot ownerTable) addFile(i cfs.Ino, v cfs.VolumeID, uid, gid uint32, bytes, inodes uint64) {
	if !ot.features().owners {
		return
	}
	for _, account := range ot.accounts(v) {
		if uint64(i) < ot.countedBelow(account) {
			ot.add(account, uid, gid, bytes, inodes)
		}
	}
}

func (ot ownerTable) setQuota(asked ops.SetOwnerQuota) cfs.Kind {
	root, ok := ot.inode(asked.Root)
	switch {
	case !ot.features().tenants:
		return cfs.Unsupported
	case !ok || !root.IsVolumeRoot:
		return cfs.NotFound
	case asked.OwnerKind != cfs.OwnerUser && asked.OwnerKind != cfs.OwnerGroup, asked.OwnerID > uint64(cfs.DefaultOwner):
		return cfs.Invalid
	}
	o := ot.ownerRow(root.Volume, cfs.OwnerQuota{Kind: asked.OwnerKind, ID: uint32(asked.OwnerID)})
	o.Quota = asked.Quota
	ot.store(root.Volume, o)
	if ot.ChangeMap(); ot.countedBelow(root.Volume) != 0 {
		return cfs.KindOK
	}
	ot.AddCounter(schema.OwnerVolumes, 1)
	ot.forgetFeatures()
	if v := ot.volume(root.Volume); v.Inodes == 1 && !v.HasHeirs {
		ot.count(root.Volume, []*schema.Inode{root}, schema.AllCounted)
	} else {
		ot.countFrom(root.Volume, cfs.RootIno)
	}
	return cfs.KindOK
}

// recount starts the count of a volume again, if it has one. OpReap first clears the usage.
func (ot ownerTable) recount(v cfs.VolumeID) {
	if ot.countedBelow(v) != 0 {
		ot.count(v, nil, uint64(cfs.RootIno))
	}
}

// clearUsage clears a batch of the usage of a volume, and reports whether there was any.
func (ot ownerTable) clearUsage(v cfs.VolumeID) bool {
	var used []cfs.OwnerQuota
	txn.Each(&ot.View, schema.OwnerKey(v, 0), schema.CountedKey(v+1), schema.DecodeOwner, func(_ []byte, o cfs.OwnerQuota) bool {
		if o.Inodes != 0 {
			used = append(used, cfs.OwnerQuota{Kind: o.Kind, ID: o.ID, Quota: o.Quota})
		}
		return len(used) < ownerBatch
	})
	for _, o := range used {
		ot.store(v, o)
	}
	return len(used) > 0
}

// countFrom counts the next batch of inodes.
func (ot ownerTable) countFrom(v cfs.VolumeID, from cfs.Ino) {
	var found []*schema.Inode
	next, looks, heirs := schema.AllCounted, 0, ot.volume(v).HasHeirs
	txn.Each(&ot.View, schema.InodeKey(from), []byte{schema.PrefixInode + 1}, schema.DecodeInode, func(_ []byte, n *schema.Inode) bool {
		if looks++; looks > ownerBatch {
			next = uint64(n.Ino)
		} else if n.Extended && (n.Volume == v || heirs) {
			found = append(found, n)
		}
		return looks <= ownerBatch
	})
	if heirs {
		found = slices.DeleteFunc(found, func(n *schema.Inode) bool { return !slices.Contains(ot.accounts(n.Volume), v) })
	}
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
		if cfs.Ino(next) != cfs.RootIno || !ot.clearUsage(v) {
			ot.countFrom(v, cfs.Ino(next))
		}
		return
	}
	keys, all := ot.FirstKeys(schema.CountedKey(v), schema.CountedKey(v+1), ownerBatch)
	if all {
		var versions [][]byte
		versions, all = ot.FirstKeys(schema.QuotaVersionsKey(v), schema.QuotaVersionsKey(v+1), ownerBatch)
		keys = append(keys, versions...)
	}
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
	v, account := qr.volume(n.Volume), n.Volume
	a.Volumes = []cfs.Volume{{ID: v.ID, Root: v.Root, State: v.State, Quota: v.Quota, Bytes: v.Bytes, Inodes: v.Inodes}}
	if q.WithAttrs {
		account = qr.nearestAccount(v.ID)
	}
	next := qr.countedBelow(account)
	if next == 0 {
		return cfs.KindOK
	}
	if next != schema.AllCounted {
		a.Volumes[0].State = cfs.VolumeConverting
	}
	txn.Each(&qr.View, schema.OwnerKey(account, q.Off), schema.CountedKey(account+1), schema.DecodeOwner, func(_ []byte, o cfs.OwnerQuota) bool {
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
