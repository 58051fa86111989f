package fsm

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

func (vw *view) snapshot(id uint64) (*schema.Snapshot, bool) {
	return txn.Load(&vw.View, schema.SnapshotKey(id), schema.DecodeSnapshot)
}

// snapshotAt loads the snapshot that an index row names.
func (vw *view) snapshotAt(key []byte) (*schema.Snapshot, bool) {
	id, ok := txn.Load(&vw.View, key, schema.DecodeID)
	if !ok {
		return nil, false
	}
	s, ok := vw.snapshot(id)
	if !ok {
		vw.Corrupt(key)
	}
	return s, ok
}

// eachSnapshot calls fn for the snapshots in [from, to), newest first, until it returns false.
func (vw *view) eachSnapshot(from, to uint64, fn func(*schema.Snapshot) bool) {
	if to <= from {
		return
	}
	txn.Each(&vw.View, schema.SnapshotKey(to-1), append(schema.SnapshotKey(from), 0), schema.DecodeSnapshot,
		func(_ []byte, s *schema.Snapshot) bool { return fn(s) })
}

// newestBetween returns the newest snapshot in [from, to) that matches, or 0.
func (vw *view) newestBetween(from, to uint64, matches func(*schema.Snapshot) bool) (found uint64) {
	vw.eachSnapshot(from, to, func(s *schema.Snapshot) bool {
		if matches(s) {
			found = s.ID
		}
		return found == 0
	})
	return found
}

func (t *tx) createSnapshot(op *cfs.Op, res *cfs.Result) cfs.Kind {
	dir, k := t.liveDir(op.Ino)
	if k != cfs.KindOK {
		return k
	}
	_, exists := t.Get(schema.SnapshotNameKey(op.Ino, op.Name))
	ofReplication := t.features().sharing && cfs.IsReplicationSchedule(op.NewName)
	_, shadowed := t.Get(schema.DirentKey(op.Ino, cfs.SnapshotsDirName))
	switch {
	case !cfs.ValidName(op.Name) || len(op.NewName) > cfs.MaxScheduleName || t.features().snapshot == t.Index:
		return cfs.Invalid
	case exists:
		return cfs.Exists
	case shadowed && !ofReplication:
		return cfs.Conflict
	case t.volume(dir.Volume).State != cfs.VolumeReady, t.Counter(schema.Relabelling) == uint64(schema.AnyVolume):
		return cfs.Busy
	case t.Counter(schema.Snapshots) >= cfs.MaxSnapshots:
		return cfs.NoSpace
	}
	dir.HasSnapshots = true
	t.touch(dir)
	s := &schema.Snapshot{ID: t.Index, Dir: op.Ino, Slot: t.nextSlot(), Volume: dir.Volume, CreatedNS: t.Now, Name: op.Name, Schedule: op.NewName}
	t.set(schema.SnapshotKey(s.ID), schema.EncodeSnapshot(s))
	t.set(schema.SnapshotNameKey(s.Dir, s.Name), schema.EncodeID(s.ID))
	t.set(schema.SlotKey(s.Slot), schema.EncodeID(s.ID))
	v := t.volume(s.Volume)
	v.Snapshots, v.Newest = v.Snapshots+1, s.ID
	t.putVolume(&v)
	t.AddCounter(schema.Snapshots, 1)
	t.SetCounter(schema.NewestSnapshot, s.ID)
	if s.IsFull() && t.features().policies {
		t.SetCounter(schema.NewestFull, s.ID)
	}
	t.forgetFeatures()
	res.Attr.Ino = s.Root()
	return cfs.KindOK
}

// nextSlot assigns the slots in turn, so that an old inode number stays stale for as long as
// possible.
func (t *tx) nextSlot() uint16 {
	slot := uint16(t.Counter(schema.LastSlot))
	for taken := true; taken; {
		slot = slot%cfs.MaxSnapshotSlot + 1
		_, taken = t.Get(schema.SlotKey(slot))
	}
	t.SetCounter(schema.LastSlot, uint64(slot))
	return slot
}

func (t *tx) deleteSnapshot(op *cfs.Op, res *cfs.Result) cfs.Kind {
	dir, k := t.liveDir(op.Ino)
	if k != cfs.KindOK {
		return k
	}
	s, ok := t.snapshotAt(schema.SnapshotNameKey(op.Ino, op.Name))
	if !ok {
		return cfs.NotFound
	}
	t.del(schema.SnapshotKey(s.ID))
	t.del(schema.SnapshotNameKey(s.Dir, s.Name))
	t.del(schema.SlotKey(s.Slot))
	t.set(schema.SubKey(schema.PrefixSnapshot, schema.SnapshotDeleted, s.ID), []byte{schema.RecordVersion})
	v := t.volume(s.Volume)
	v.Snapshots, v.Newest = v.Snapshots-1, t.newestBetween(0, schema.Forever, func(other *schema.Snapshot) bool { return other.Volume == s.Volume })
	t.putVolume(&v)
	t.AddCounter(schema.Snapshots, ^uint64(0))
	t.SetCounter(schema.NewestSnapshot, t.newestBetween(0, schema.Forever, func(*schema.Snapshot) bool { return true }))
	if t.Counter(schema.NewestFull) == s.ID {
		t.SetCounter(schema.NewestFull, t.newestBetween(0, schema.Forever, (*schema.Snapshot).IsFull))
	}
	t.forgetFeatures()
	dir.HasSnapshots = t.AnyKey(schema.SnapshotNameKey(s.Dir, ""))
	t.touch(dir)
	res.Attr.Ino = s.Root()
	return cfs.KindOK
}

func (t *tx) markOverdue(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	mark := ops.AsMarkOverdue(op)
	if s, ok := t.snapshotAt(schema.SnapshotNameKey(mark.Dir, mark.Snapshot)); ok { // It may be gone.
		s.OverdueNS = 0
		if mark.Overdue {
			s.OverdueNS = t.Now
		}
		t.set(schema.SnapshotKey(s.ID), schema.EncodeSnapshot(s))
		t.forgetFeatures()
	}
	return cfs.KindOK
}

// hidesSnapshots reports whether a new entry would hide the snapshots of a directory. A write-back
// may do so, because it must not fail.
func hidesSnapshots(dir *schema.Inode, name string, op *cfs.Op) bool {
	_, writeBack := Fenced(op)
	return dir.HasSnapshots && name == cfs.SnapshotsDirName && !writeBack
}

// checkWritable refuses an operation that would change a snapshot.
func (t *tx) checkWritable(op *cfs.Op) cfs.Kind {
	if op.Name == cfs.SnapshotsDirName && (op.Kind == cfs.OpRmdir || op.Kind == cfs.OpRename) {
		_, real := t.Get(schema.DirentKey(op.Dir, op.Name))
		if dir, ok := t.inode(op.Dir); ok && dir.HasSnapshots && !real {
			return cfs.ReadOnly
		}
	}
	if !(op.Ino | op.Dir | op.NewDir).IsSnapshot() || !t.features().volumes {
		return cfs.KindOK
	}
	switch {
	case op.Dir.IsSnapshot() || op.NewDir.IsSnapshot():
		return cfs.ReadOnly
	case op.Kind == cfs.OpLink:
		return cfs.CrossDevice
	case op.Kind.Recalls(cfs.RecallsEntry): // Ino is only compared
	case op.Kind == cfs.OpRelease || op.Kind == cfs.OpSurrender || op.Kind == cfs.OpAcquire || op.Kind == cfs.OpAcquireFile || op.Mask == cfs.SetRelatime:
	default:
		return cfs.ReadOnly
	}
	return cfs.KindOK
}

// listByDir calls add for the rows of a kind whose keys are a directory and a name, as
// cfs.QuerySnapshots describes.
func (qr *querier) listByDir(kind byte, q *cfs.Query, a *cfs.Answer, add func(dir cfs.Ino, name string, val []byte) bool) {
	lo, hi := append(append(schema.SubKey(schema.PrefixSnapshot, kind, uint64(q.Dir)), q.Name...), 0), []byte{schema.PrefixSnapshot, kind + 1}
	if q.Ino != 0 {
		prefix := schema.SubKey(schema.PrefixSnapshot, kind, uint64(q.Ino))
		if hi = schema.After(prefix); q.Dir != q.Ino {
			lo = prefix
		}
	}
	count := 0
	qr.Scan(lo, hi, func(k, v []byte) bool {
		if count++; count > listLimit(q.Limit) {
			a.More = true
		} else if len(k) <= 10 || !add(schema.InoAt(k, 2), string(k[10:]), v) {
			qr.Corrupt(k)
		}
		return !a.More && qr.Err() == nil
	})
}

// namedSnapshots returns the snapshots that a cfs.QuerySnapshots asks for.
func (qr *querier) namedSnapshots(q *cfs.Query, a *cfs.Answer) (all []*schema.Snapshot) {
	var ids []uint64
	qr.listByDir(schema.SnapshotByName, q, a, func(_ cfs.Ino, _ string, val []byte) bool {
		id, ok := schema.DecodeID(val)
		ids = append(ids, id)
		return ok
	})
	for _, id := range ids {
		s, ok := qr.snapshot(id)
		if !ok {
			qr.Corrupt(schema.SnapshotKey(id))
			return nil
		}
		all = append(all, s)
	}
	return all
}

func (qr *querier) listSnapshots(q *cfs.Query, a *cfs.Answer) {
	for _, s := range qr.namedSnapshots(q, a) {
		a.Snapshots = append(a.Snapshots, cfs.Snapshot{
			ID: s.ID, Root: s.Root(), Name: s.Name, Schedule: s.Schedule, CreatedNS: s.CreatedNS, HeldBytes: s.Held, OverdueNS: s.OverdueNS,
		})
	}
	a.Snapshots = qr.withPaths(a, a.Snapshots, func(s *cfs.Snapshot) (cfs.Ino, *string) { return s.Root.Live(), &s.Path })
}

func (t *tx) setSchedule(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	asked := ops.AsSetSchedule(op)
	key := schema.ScheduleKey(asked.Dir, asked.Name)
	_, exists := t.Get(key)
	if asked.Keep == 0 {
		if !exists {
			return cfs.NotFound
		}
		t.del(key)
		return cfs.KindOK
	}
	switch _, k := t.liveDir(asked.Dir); {
	case k != cfs.KindOK:
		return k
	case !cfs.ValidName(asked.Name) || len(asked.Name) > cfs.MaxScheduleName:
		return cfs.Invalid
	case asked.Every < cfs.MinSnapshotInterval || asked.Keep > cfs.MaxSnapshots:
		return cfs.Invalid
	case !exists && t.Count(schema.ScheduleKey(0, ""), []byte{schema.PrefixSnapshot, schema.SnapshotSchedule + 1}) >= cfs.MaxSchedules:
		return cfs.NoSpace
	}
	s := cfs.Schedule{Every: asked.Every, Keep: asked.Keep, Path: t.path(asked.Dir)}
	if t.features().contained {
		s.MountedLimit = time.Duration(min(uint64(asked.MountedLimit), uint64(cfs.MaxSnapshotInterval)))
	}
	t.set(key, t.Encode().Schedule(&s, t.features().sharing))
	return cfs.KindOK
}

func (qr *querier) listSchedules(q *cfs.Query, a *cfs.Answer) {
	qr.listByDir(schema.SnapshotSchedule, q, a, func(dir cfs.Ino, name string, val []byte) bool {
		s, ok := schema.DecodeSchedule(val)
		s.Dir, s.Name = dir, name
		a.Schedules = append(a.Schedules, s)
		return ok
	})
	a.Schedules = qr.withPaths(a, a.Schedules, func(s *cfs.Schedule) (cfs.Ino, *string) { return s.Dir, &s.Path })
}

// UncoveredPath returns the path for which a schedule was set, if its directory has been renamed
// and another one without such a schedule has that path now. Otherwise it returns "".
func UncoveredPath(r Reader, s cfs.Schedule) (string, error) {
	t := inspect(r)
	set, _ := txn.Load(&t.View, schema.ScheduleKey(s.Dir, s.Name), schema.DecodeSchedule)
	dir := t.inodeAt(set.Path)
	if _, covered := t.Get(schema.ScheduleKey(dir, s.Name)); covered || dir == 0 {
		return "", t.Err()
	}
	return set.Path, t.Err()
}
