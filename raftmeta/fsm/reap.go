package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// What a command deletes is bounded; OpReap does the rest. There are three queues: of the
// rows of inodes (Q), of locks (l) and of what else sessions leave (q).
const (
	// xattrLookahead is how many following inodes the search for a removed inode's extended attributes
	// covers. rm removes files in inode order.
	xattrLookahead = 256
	// reapLooks bounds the places of a queue that one OpReap looks at.
	reapLooks = 64
)

// destroy removes an inode and all that belongs to it; many rows are left to OpReap.
func (t *tx) destroy(n *schema.Inode) {
	t.images.dying.ino, t.images.dying.cover = n.Ino, n.Cover()
	t.images.preserveInode(n)
	if n.IsDir() {
		t.absences.touch(n, "", 0)
	}
	if n.IsVolumeRoot {
		v := t.volume(n.Volume)
		t.retireVolume(&v, schema.VolumeRemoved)
		t.versions.dropXattrVersion(schema.XattrKey(n.Ino, repl.VolumeXattr))
	}
	t.owners.discharge(n)
	t.discharge(n)
	t.del(schema.InodeKey(n.Ino))
	if n.Mode&cfs.ModeType == cfs.ModeSymlink {
		t.del(schema.TargetKey(n.Ino))
	}
	t.AddCounter(schema.Inodes, ^uint64(0))
	t.locks.releaseAll(schema.LocksOfInode, uint64(n.Ino))
	if t.inodeHasXattrs(n, n.Ino+xattrLookahead) && !t.dropXattrs(n.Ino, t.reapableOf(reapAtOnce)) {
		t.queueMap(n.Ino, schema.XattrMap)
	}
	if n.Cut == 0 && t.dropSoleRow(n) {
		return
	}
	t.dropMap(n.Ino, n.Map)
	if n.Cut > 0 {
		t.dropMap(n.Ino, n.HighMap)
	}
}

// dropSoleRow deletes the extent of a file that has just one, if that is known or ends at its size.
// It reports whether the file has no extent left. A point lookup is cheaper than a scan, and most
// files are small.
func (t *tx) dropSoleRow(n *schema.Inode) bool {
	if n.Stored == 0 {
		return true
	}
	x := cfs.Extent{Len: n.Stored, Kind: cfs.ExtentInline}
	if n.Hints&schema.SoleInline == 0 {
		var ok bool
		x, ok = txn.Load(&t.View, schema.ExtentKey(n.Ino, n.Map, n.Size), func(v []byte) (cfs.Extent, bool) { return schema.DecodeExtent(n.Size, v) })
		if !ok || x.Len != n.Stored {
			return false
		}
	}
	t.del(schema.ExtentKey(n.Ino, n.Map, x.End())) // Snapshots and the outbox read it, if they need it.
	t.stripes.unref(&x)
	t.reaped++
	return true
}

// dropXattrs deletes extended attributes of an inode that is gone, and says whether none is left.
func (t *tx) dropXattrs(i cfs.Ino, limit int) bool {
	prefix := schema.Key(schema.PrefixXattr, uint64(i))
	keys, all := t.FirstKeys(prefix, schema.After(prefix), limit)
	for _, k := range keys {
		t.del(k)
		t.versions.dropXattrVersion(k)
	}
	t.reaped += len(keys)
	return all
}

func (t *tx) queueMap(i cfs.Ino, m uint32) {
	var c schema.Cover
	if t.features().snapshot != 0 {
		c = t.images.coverOf(i)
		c.Died = t.Index // Later snapshots cannot see the queued rows.
	}
	t.set(schema.MapKey(schema.PrefixQueue, i, m), t.Encode().Cover(c))
}

// dropMap deletes the extent rows of a map that no inode uses any more.
func (t *tx) dropMap(i cfs.Ino, m uint32) {
	if !t.dropRows(i, m, t.reapableOf(reapAtOnce)) {
		t.queueMap(i, m)
	}
}

// dropRows deletes rows of a map, and says whether none is left.
func (t *tx) dropRows(i cfs.Ino, m uint32, limit int) bool {
	rows, more := t.rows(i, m, 0, ^uint64(0), limit)
	for j := range rows {
		t.del(schema.ExtentKey(i, m, rows[j].End()))
		t.stripes.unref(&rows[j])
	}
	t.reaped += len(rows)
	return !more
}

// reap deletes a command's worth of what is queued for deletion.
func (t *tx) reap() cfs.Kind {
	t.reaped += t.journal.trim(t.reapable() / 2)
	t.locks.reap()
	t.finishTruncations()
	t.indexEntries()
	t.linkEntries()
	t.relabelNext()
	t.owners.reap()
	t.images.reap()
	t.stripes.reapParked()
	t.outbox.trim(t.reapable() / 2)
	t.versions.sweepTombstones()
	maps, _ := t.FirstKeys([]byte{schema.PrefixQueue}, []byte{schema.PrefixQueue + 1}, reapLooks)
	for _, k := range maps {
		if len(k) != 13 {
			t.Corrupt(k)
			break
		}
		if !t.reapMap(schema.InoAt(k, 1), binary.BigEndian.Uint32(k[9:])) {
			return cfs.KindOK
		}
		t.del(k)
	}
	ended, _ := t.FirstKeys([]byte{schema.PrefixEnded}, []byte{schema.PrefixEnded + 1}, reapLooks)
	for _, k := range ended {
		if len(k) != 9 {
			t.Corrupt(k)
			break
		}
		id := cfs.SessionID(binary.BigEndian.Uint64(k[1:]))
		if sess, open := txn.Load(&t.View, schema.SessionKey(id), schema.DecodeSession); open {
			if !t.stripes.freeBelow(id, sess.Floor) || !t.absences.clearTouched(id) {
				return cfs.KindOK
			}
		} else if !t.clearSession(id) {
			return cfs.KindOK
		}
		t.del(k)
	}
	return cfs.KindOK
}

// finishTruncations heals the files that are cut. They go ahead of removed files and snapshots,
// because a user is waiting: the dead rows count against the quota, and block a further truncation.
func (t *tx) finishTruncations() {
	queue, _ := t.FirstKeys([]byte{schema.PrefixCutQueue}, []byte{schema.PrefixCutQueue + 1}, reapLooks)
	for _, k := range queue {
		if len(k) != len(schema.CutQueueKey(0)) {
			t.Corrupt(k)
			return
		}
		// The file may have been emptied or removed since it was queued.
		if n, ok := t.inode(schema.InoAt(k, 1)); ok && n.Cut > 0 {
			if !t.heal(n) {
				return
			}
			t.del(schema.MapKey(schema.PrefixQueue, n.Ino, n.Map))
		}
		t.del(k)
	}
}

// reapMap works off a place in the queue of maps, and says whether it is done.
func (t *tx) reapMap(i cfs.Ino, m uint32) bool {
	if n, ok := t.inode(i); ok && n.Cut > 0 && n.Map == m {
		return t.heal(n)
	}
	t.images.dying.ino = i
	t.images.dying.cover, _ = txn.Load(&t.View, schema.MapKey(schema.PrefixQueue, i, m), schema.DecodeCover)
	defer func() { t.images.dying.ino = 0 }()
	if m == schema.XattrMap {
		return t.dropXattrs(i, t.reapable())
	}
	return t.dropRows(i, m, t.reapable())
}

// sever makes a file with many rows at and above size end there. Those of its map which lie above the cut are dead
// from now on, and what is written there goes to a second map, so that it never shows old
// bytes. The queue has the file until heal has made one map of the two. A file that is cut already can be
// cut further down only, and only where little has been written above; Busy is until it has healed.
func (t *tx) sever(n *schema.Inode, size uint64) cfs.Kind {
	if n.Cut > 0 {
		above, more := t.rows(n.Ino, n.HighMap, n.Cut, ^uint64(0), MaxReplaced-t.replaced)
		if more || size > n.Cut {
			return cfs.Busy
		}
		t.replaced += len(above)
		for i := range above {
			t.trimRow(n, &above[i], 0, ^uint64(0))
		}
	} else {
		n.HighMap = t.nextMap(n)
	}
	n.Cut = size
	across, _ := t.rows(n.Ino, n.Map, size, size+1, 1)
	for i := range across {
		if across[i].Off < size {
			t.trimRow(n, &across[i], size, ^uint64(0))
		}
	}
	t.queueMap(n.Ino, n.Map)
	if t.features().contained {
		t.set(schema.CutQueueKey(n.Ino), []byte{schema.RecordVersion})
	}
	return cfs.KindOK
}

// heal deletes rows above a file's cut, then moves those of the second map down and the
// cut up, as many as a command may. It reports that the file has one map again. What the file says does
// not change but for the blocks that it takes, so its generation stays.
func (t *tx) heal(n *schema.Inode) (done bool) {
	dead, more := t.rows(n.Ino, n.Map, n.Cut, ^uint64(0), t.reapable())
	for i := range dead {
		t.del(schema.ExtentKey(n.Ino, n.Map, dead[i].End()))
		t.stripes.unref(&dead[i])
		n.Stored -= dead[i].Len
	}
	t.reaped += len(dead)
	if !more {
		var rows []cfs.Extent
		rows, more = t.rows(n.Ino, n.HighMap, n.Cut, ^uint64(0), t.reapable())
		for i := range rows {
			x := &rows[i]
			t.del(schema.ExtentKey(n.Ino, n.HighMap, x.End()))
			t.set(schema.ExtentKey(n.Ino, n.Map, x.End()), schema.EncodeExtent(x))
			n.Cut = x.End()
		}
		t.reaped += len(rows)
		if !more {
			n.Cut, n.HighMap = 0, 0
		}
	}
	t.storeInode(n)
	return !more
}

// expireSession ends a session; one that is gone already is no error.
func (t *tx) expireSession(id cfs.SessionID) cfs.Kind {
	if _, ok := t.Get(schema.SessionKey(id)); !ok {
		return cfs.KindOK
	}
	t.del(schema.SessionKey(id))
	t.del(schema.InosKey(id))
	if _, ok := t.Get(schema.SuspensionKey(id)); ok {
		t.del(schema.SuspensionKey(id))
	}
	t.absences.remove(id)
	for _, i := range t.rangedFiles(id) {
		t.del(schema.RangeHolderKey(id, i))
	}
	t.AddCounter(schema.Sessions, ^uint64(0))
	t.locks.releaseAll(schema.LocksOfSession, uint64(id))
	if t.clearSession(id) {
		t.del(schema.EndedKey(id))
	} else {
		t.set(schema.EndedKey(id), []byte{schema.RecordVersion})
	}
	return cfs.KindOK
}

// clearSession deletes what a session that is gone has left, and says whether that is all.
func (t *tx) clearSession(id cfs.SessionID) bool {
	replies, all := t.FirstKeys(schema.ReplyKey(id, 0), schema.ReplyKey(id+1, 0), t.reapable())
	for _, k := range replies {
		t.del(k)
	}
	if t.reaped += len(replies); !all {
		return false
	}
	return t.releaseHolds(id) && t.absences.clearTouched(id) && t.stripes.freeBelow(id, ^uint64(0))
}

// releaseHolds ends as many of a session's holds as a command may, and reports whether that is all.
func (t *tx) releaseHolds(id cfs.SessionID) bool {
	held, all := t.FirstKeys(schema.HeldByKey(id, 0), schema.HeldByKey(id+1, 0), t.reapable())
	for _, k := range held {
		if t.reapable() == 0 {
			return false
		}
		t.reaped++
		t.release(schema.InoAt(k, 9), id)
	}
	return all
}
