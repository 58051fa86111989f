package fsm

import (
	"encoding/binary"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// The marks of snapshots.
const (
	markSnapshots      = "snapshots"
	markNewestSnapshot = "newest-snapshot" // its ID, or 0
	markLastSlot       = "last-slot"       // the one that was assigned last
)

// The rows under prefixSnapshot, by their second byte.
const (
	snapshotSchedule = 'c' // directory, name
	snapshotByID     = 'i' // the complement of the ID, so that the newest comes first
	snapshotByName   = 'n' // directory, name
	snapshotBySlot   = 's' // slot
	snapshotDeleted  = 'x' // ID; its images are left
)

// snapshot is the record of a snapshot. Its contents are the images in images.go.
type snapshot struct {
	id        uint64
	dir       cfs.Ino
	slot      uint16
	volume    cfs.VolumeID // of dir when it was taken
	createdNS int64
	held      uint64 // bytes of the extents in its images
	name      string
	schedule  string
}

func (s *snapshot) root() cfs.Ino { return s.dir.InSnapshot(s.slot) }

func subKey(prefix, kind byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefix, kind}, n)
}

func snapshotKey(id uint64) []byte { return subKey(prefixSnapshot, snapshotByID, ^id) }
func slotKey(slot uint16) []byte   { return subKey(prefixSnapshot, snapshotBySlot, uint64(slot)) }

func snapshotNameKey(dir cfs.Ino, name string) []byte {
	return append(subKey(prefixSnapshot, snapshotByName, uint64(dir)), name...)
}

func scheduleKey(dir cfs.Ino, name string) []byte {
	return append(subKey(prefixSnapshot, snapshotSchedule, uint64(dir)), name...)
}

func encodeSnapshot(s *snapshot) []byte {
	e := newEnc(46 + len(s.name) + len(s.schedule))
	e.u64(s.id)
	e.u64(uint64(s.dir))
	e.u16(s.slot)
	e.u32(uint32(s.volume))
	e.u64(uint64(s.createdNS))
	e.u64(s.held)
	e.bytes([]byte(s.name))
	e.bytes([]byte(s.schedule))
	return e.b
}

func decodeSnapshot(b []byte) (*snapshot, bool) {
	d := newDec(b)
	s := &snapshot{
		id: d.u64(), dir: cfs.Ino(d.u64()), slot: d.u16(), volume: cfs.VolumeID(d.u32()), createdNS: int64(d.u64()), held: d.u64(),
		name: string(d.bytes()), schedule: string(d.bytes()),
	}
	return s, d.ok() && s.slot != 0 && s.slot <= cfs.MaxSnapshotSlot
}

func encodeID(id uint64) []byte {
	e := newEnc(8)
	e.u64(id)
	return e.b
}

func decodeID(b []byte) (uint64, bool) {
	d := newDec(b)
	id := d.u64()
	return id, d.ok()
}

func (t *tx) snapshot(id uint64) (*snapshot, bool) { return load(t, snapshotKey(id), decodeSnapshot) }

// snapshotAt loads the snapshot that an index row names.
func (t *tx) snapshotAt(key []byte) (*snapshot, bool) {
	id, ok := load(t, key, decodeID)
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
	t.scan(snapshotKey(to-1), append(snapshotKey(from), 0), func(k, v []byte) bool {
		if s, ok := decodeSnapshot(v); !ok {
			t.corrupt(k)
		} else if matches(s.volume) {
			found = s.id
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
	_, exists := t.get(snapshotNameKey(op.Ino, op.Name))
	ofReplication := t.features().sharing && strings.Contains(op.NewName, "/")
	_, shadowed := t.get(direntKey(op.Ino, cfs.SnapshotsDirName))
	switch {
	case !cfs.ValidName(op.Name) || len(op.NewName) > cfs.MaxScheduleName || t.features().snapshot == t.index:
		return cfs.Invalid
	case exists:
		return cfs.Exists
	case shadowed && !ofReplication:
		return cfs.Conflict
	case t.volume(dir.Volume).state != cfs.VolumeReady, t.mark(markRelabelling) == uint64(anyVolume):
		return cfs.Busy
	case t.mark(markSnapshots) >= cfs.MaxSnapshots:
		return cfs.NoSpace
	}
	dir.HasSnapshots = true
	t.touch(dir)
	s := &snapshot{id: t.index, dir: op.Ino, slot: t.nextSlot(), volume: dir.Volume, createdNS: t.now, name: op.Name, schedule: op.NewName}
	t.set(snapshotKey(s.id), encodeSnapshot(s))
	t.set(snapshotNameKey(s.dir, s.name), encodeID(s.id))
	t.set(slotKey(s.slot), encodeID(s.id))
	v := t.volume(s.volume)
	v.snapshots, v.newest = v.snapshots+1, s.id
	t.putVolume(&v)
	t.addMark(markSnapshots, 1)
	t.setMark(markNewestSnapshot, s.id)
	t.forgetFeatures()
	res.Attr.Ino = s.root()
	return cfs.KindOK
}

// nextSlot assigns the slots in turn, so that an old inode number stays stale for as long as
// possible.
func (t *tx) nextSlot() uint16 {
	slot := uint16(t.mark(markLastSlot))
	for taken := true; taken; {
		slot = slot%cfs.MaxSnapshotSlot + 1
		_, taken = t.get(slotKey(slot))
	}
	t.setMark(markLastSlot, uint64(slot))
	return slot
}

func (t *tx) deleteSnapshot(op *cfs.Op, res *cfs.Result) cfs.Kind {
	dir, k := t.liveDir(op.Ino)
	if k != cfs.KindOK {
		return k
	}
	s, ok := t.snapshotAt(snapshotNameKey(op.Ino, op.Name))
	if !ok {
		return cfs.NotFound
	}
	t.del(snapshotKey(s.id))
	t.del(snapshotNameKey(s.dir, s.name))
	t.del(slotKey(s.slot))
	t.set(subKey(prefixSnapshot, snapshotDeleted, s.id), []byte{recordVersion})
	v := t.volume(s.volume)
	v.snapshots, v.newest = v.snapshots-1, t.newestBetween(0, forever, func(id cfs.VolumeID) bool { return id == s.volume })
	t.putVolume(&v)
	t.addMark(markSnapshots, ^uint64(0))
	t.setMark(markNewestSnapshot, t.newestBetween(0, forever, func(cfs.VolumeID) bool { return true }))
	t.forgetFeatures()
	dir.HasSnapshots = t.anyKey(snapshotNameKey(s.dir, ""))
	t.touch(dir)
	res.Attr.Ino = s.root()
	return cfs.KindOK
}

// hidesSnapshots reports whether a new entry would hide the snapshots of a directory. A write-back
// may do so, because it must not fail.
func hidesSnapshots(dir *inode, name string, op *cfs.Op) bool {
	_, writeBack := Fenced(op)
	return dir.HasSnapshots && name == cfs.SnapshotsDirName && !writeBack
}

// checkWritable refuses an operation that would change a snapshot.
func (t *tx) checkWritable(op *cfs.Op) cfs.Kind {
	if op.Name == cfs.SnapshotsDirName && (op.Kind == cfs.OpRmdir || op.Kind == cfs.OpRename) {
		_, real := t.get(direntKey(op.Dir, op.Name))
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
	lo, hi := append(append(subKey(prefixSnapshot, kind, uint64(q.Dir)), q.Name...), 0), []byte{prefixSnapshot, kind + 1}
	if q.Ino != 0 {
		prefix := subKey(prefixSnapshot, kind, uint64(q.Ino))
		if hi = after(prefix); q.Dir != q.Ino {
			lo = prefix
		}
	}
	count := 0
	t.scan(lo, hi, func(k, v []byte) bool {
		if count++; count > listLimit(q.Limit) {
			a.More = true
		} else if len(k) <= 10 || !add(cfs.Ino(u64of(k[2:])), string(k[10:]), v) {
			t.corrupt(k)
		}
		return !a.More && t.err == nil
	})
}

// namedSnapshots returns the snapshots that a cfs.QuerySnapshots asks for.
func (t *tx) namedSnapshots(q *cfs.Query, a *cfs.Answer) (all []*snapshot) {
	var ids []uint64
	t.listByDir(snapshotByName, q, a, func(_ cfs.Ino, _ string, val []byte) bool {
		id, ok := decodeID(val)
		ids = append(ids, id)
		return ok
	})
	for _, id := range ids {
		s, ok := t.snapshot(id)
		if !ok {
			t.corrupt(snapshotKey(id))
			return nil
		}
		all = append(all, s)
	}
	return all
}

func (t *tx) listSnapshots(q *cfs.Query, a *cfs.Answer) {
	for _, s := range t.namedSnapshots(q, a) {
		a.Snapshots = append(a.Snapshots, cfs.Snapshot{
			ID: s.id, Root: s.root(), Name: s.name, Schedule: s.schedule, CreatedNS: s.createdNS, HeldBytes: s.held,
		})
	}
	a.Snapshots = withPaths(t, a, a.Snapshots, func(s *cfs.Snapshot) (cfs.Ino, *string) { return s.Root.Live(), &s.Path })
}

func (t *tx) setSchedule(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	key := scheduleKey(op.Ino, op.Name)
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
	case !exists && t.count(scheduleKey(0, ""), []byte{prefixSnapshot, snapshotSchedule + 1}) >= cfs.MaxSchedules:
		return cfs.NoSpace
	}
	e := t.encode()
	e.u64(op.Index)
	e.u32(op.Flags)
	if t.features().sharing {
		e.bytes([]byte(t.path(op.Ino)))
	}
	t.set(key, e.b)
	return cfs.KindOK
}

// decodeSchedule sets Path to the one that the directory had then, if that was recorded.
func decodeSchedule(b []byte) (cfs.Schedule, bool) {
	d := newDec(b)
	s := cfs.Schedule{Every: time.Duration(d.u64()), Keep: d.u32()}
	if len(d.b) > 0 {
		s.Path = string(d.bytes())
	}
	return s, d.ok() && s.Every > 0 && s.Keep > 0
}

func (t *tx) listSchedules(q *cfs.Query, a *cfs.Answer) {
	t.listByDir(snapshotSchedule, q, a, func(dir cfs.Ino, name string, val []byte) bool {
		s, ok := decodeSchedule(val)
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
	set, _ := load(t, scheduleKey(s.Dir, s.Name), decodeSchedule)
	for name := range strings.FieldsFuncSeq(set.Path, func(r rune) bool { return r == '/' }) {
		entry, _ := load(t, direntKey(dir, name), decodeDirent)
		dir = entry.ino
	}
	if _, covered := t.get(scheduleKey(dir, s.Name)); covered || dir == 0 {
		return "", t.err
	}
	return set.Path, t.err
}
