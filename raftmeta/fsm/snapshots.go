package fsm

import (
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (t *tx) snapshot(id uint64) (*schema.Snapshot, bool) {
	return load(t, schema.SnapshotKey(id), schema.DecodeSnapshot)
}

// snapshotAt loads the snapshot that an index row names.
func (t *tx) snapshotAt(key []byte) (*schema.Snapshot, bool) {
	id, ok := load(t, key, schema.DecodeID)
	if !ok {
		return nil, false
	}
	s, ok := t.snapshot(id)
	if !ok {
		t.corrupt(key)
	}
	return s, ok
}

// newestBetween returns the newest snapshot in [from, to) whose volume matches, or 0.
func (t *tx) newestBetween(from, to uint64, matches func(cfs.VolumeID) bool) (found uint64) {
	if to <= from {
		return 0
	}
	t.scan(schema.SnapshotKey(to-1), append(schema.SnapshotKey(from), 0), func(k, v []byte) bool {
		if s, ok := schema.DecodeSnapshot(v); !ok {
			t.corrupt(k)
		} else if matches(s.Volume) {
			found = s.ID
		}
		return found == 0 && t.err == nil
	})
	return found
}

func (t *tx) createSnapshot(op *cfs.Op, res *cfs.Result) cfs.Kind {
	dir, k := t.liveDir(op.Ino)
	if k != cfs.KindOK {
		return k
	}
	_, exists := t.get(schema.SnapshotNameKey(op.Ino, op.Name))
	ofReplication := t.features().sharing && strings.Contains(op.NewName, "/")
	_, shadowed := t.get(schema.DirentKey(op.Ino, cfs.SnapshotsDirName))
	switch {
	case !cfs.ValidName(op.Name) || len(op.NewName) > cfs.MaxScheduleName || t.features().snapshot == t.index:
		return cfs.Invalid
	case exists:
		return cfs.Exists
	case shadowed && !ofReplication:
		return cfs.Conflict
	case t.volume(dir.Volume).State != cfs.VolumeReady, t.mark(schema.Relabelling) == uint64(schema.AnyVolume):
		return cfs.Busy
	case t.mark(schema.Snapshots) >= cfs.MaxSnapshots:
		return cfs.NoSpace
	}
	dir.HasSnapshots = true
	t.touch(dir)
	s := &schema.Snapshot{ID: t.index, Dir: op.Ino, Slot: t.nextSlot(), Volume: dir.Volume, CreatedNS: t.now, Name: op.Name, Schedule: op.NewName}
	t.set(schema.SnapshotKey(s.ID), schema.EncodeSnapshot(s))
	t.set(schema.SnapshotNameKey(s.Dir, s.Name), schema.EncodeID(s.ID))
	t.set(schema.SlotKey(s.Slot), schema.EncodeID(s.ID))
	v := t.volume(s.Volume)
	v.Snapshots, v.Newest = v.Snapshots+1, s.ID
	t.putVolume(&v)
	t.addMark(schema.Snapshots, 1)
	t.setMark(schema.NewestSnapshot, s.ID)
	t.forgetFeatures()
	res.Attr.Ino = s.Root()
	return cfs.KindOK
}

// nextSlot assigns the slots in turn, so that an old inode number stays stale for as long as
// possible.
func (t *tx) nextSlot() uint16 {
	slot := uint16(t.mark(schema.LastSlot))
	for taken := true; taken; {
		slot = slot%cfs.MaxSnapshotSlot + 1
		_, taken = t.get(schema.SlotKey(slot))
	}
	t.setMark(schema.LastSlot, uint64(slot))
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
	v.Snapshots, v.Newest = v.Snapshots-1, t.newestBetween(0, schema.Forever, func(id cfs.VolumeID) bool { return id == s.Volume })
	t.putVolume(&v)
	t.addMark(schema.Snapshots, ^uint64(0))
	t.setMark(schema.NewestSnapshot, t.newestBetween(0, schema.Forever, func(cfs.VolumeID) bool { return true }))
	t.forgetFeatures()
	dir.HasSnapshots = t.anyKey(schema.SnapshotNameKey(s.Dir, ""))
	t.touch(dir)
	res.Attr.Ino = s.Root()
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
		_, real := t.get(schema.DirentKey(op.Dir, op.Name))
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
	case op.Kind == cfs.OpRelease || op.Kind == cfs.OpSurrender || op.Kind == cfs.OpAcquire || op.Mask == cfs.SetRelatime:
	default:
		return cfs.ReadOnly
	}
	return cfs.KindOK
}

// listByDir calls add for the rows of a kind whose keys are a directory and a name, as
// cfs.QuerySnapshots describes.
func (t *tx) listByDir(kind byte, q *cfs.Query, a *cfs.Answer, add func(dir cfs.Ino, name string, val []byte) bool) {
	lo, hi := append(append(schema.SubKey(schema.PrefixSnapshot, kind, uint64(q.Dir)), q.Name...), 0), []byte{schema.PrefixSnapshot, kind + 1}
	if q.Ino != 0 {
		prefix := schema.SubKey(schema.PrefixSnapshot, kind, uint64(q.Ino))
		if hi = schema.After(prefix); q.Dir != q.Ino {
			lo = prefix
		}
	}
	count := 0
	t.scan(lo, hi, func(k, v []byte) bool {
		if count++; count > listLimit(q.Limit) {
			a.More = true
		} else if len(k) <= 10 || !add(schema.InoAt(k, 2), string(k[10:]), v) {
			t.corrupt(k)
		}
		return !a.More && t.err == nil
	})
}

// namedSnapshots returns the snapshots that a cfs.QuerySnapshots asks for.
func (t *tx) namedSnapshots(q *cfs.Query, a *cfs.Answer) (all []*schema.Snapshot) {
	var ids []uint64
	t.listByDir(schema.SnapshotByName, q, a, func(_ cfs.Ino, _ string, val []byte) bool {
		id, ok := schema.DecodeID(val)
		ids = append(ids, id)
		return ok
	})
	for _, id := range ids {
		s, ok := t.snapshot(id)
		if !ok {
			t.corrupt(schema.SnapshotKey(id))
			return nil
		}
		all = append(all, s)
	}
	return all
}

func (t *tx) listSnapshots(q *cfs.Query, a *cfs.Answer) {
	for _, s := range t.namedSnapshots(q, a) {
		a.Snapshots = append(a.Snapshots, cfs.Snapshot{
			ID: s.ID, Root: s.Root(), Name: s.Name, Schedule: s.Schedule, CreatedNS: s.CreatedNS, HeldBytes: s.Held,
		})
	}
	a.Snapshots = withPaths(t, a, a.Snapshots, func(s *cfs.Snapshot) (cfs.Ino, *string) { return s.Root.Live(), &s.Path })
}

func (t *tx) setSchedule(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	key := schema.ScheduleKey(op.Ino, op.Name)
	_, exists := t.get(key)
	if op.Flags == 0 {
		if !exists {
			return cfs.NotFound
		}
		t.del(key)
		return cfs.KindOK
	}
	switch _, k := t.liveDir(op.Ino); {
	case k != cfs.KindOK:
		return k
	case !cfs.ValidName(op.Name) || len(op.Name) > cfs.MaxScheduleName:
		return cfs.Invalid
	case time.Duration(op.Index) < cfs.MinSnapshotInterval || op.Flags > cfs.MaxSnapshots:
		return cfs.Invalid
	case !exists && t.count(schema.ScheduleKey(0, ""), []byte{schema.PrefixSnapshot, schema.SnapshotSchedule + 1}) >= cfs.MaxSchedules:
		return cfs.NoSpace
	}
	s := cfs.Schedule{Every: time.Duration(op.Index), Keep: op.Flags, Path: t.path(op.Ino)}
	t.set(key, t.encode().Schedule(&s, t.features().sharing))
	return cfs.KindOK
}

func (t *tx) listSchedules(q *cfs.Query, a *cfs.Answer) {
	t.listByDir(schema.SnapshotSchedule, q, a, func(dir cfs.Ino, name string, val []byte) bool {
		s, ok := schema.DecodeSchedule(val)
		s.Dir, s.Name = dir, name
		a.Schedules = append(a.Schedules, s)
		return ok
	})
	a.Schedules = withPaths(t, a, a.Schedules, func(s *cfs.Schedule) (cfs.Ino, *string) { return s.Dir, &s.Path })
}

// UncoveredPath returns the path for which a schedule was set, if its directory has been renamed
// and another one without such a schedule has that path now. Otherwise it returns "".
func UncoveredPath(r Reader, s cfs.Schedule) (string, error) {
	t, dir := &tx{kv: r}, cfs.RootIno
	set, _ := load(t, schema.ScheduleKey(s.Dir, s.Name), schema.DecodeSchedule)
	for name := range strings.FieldsFuncSeq(set.Path, func(r rune) bool { return r == '/' }) {
		entry, _ := load(t, schema.DirentKey(dir, name), schema.DecodeDirent)
		dir = entry.Ino
	}
	if _, covered := t.get(schema.ScheduleKey(dir, s.Name)); covered || dir == 0 {
		return "", t.err
	}
	return set.Path, t.err
}
