package ops

import (
	"encoding/binary"
	"iter"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
)

// Each type here is an operation that borrows fields of cfs.Op. Its method Op encodes it, and the
// function beside that decodes it. These encodings are on the wire and in the Raft log, so they
// never change. A decoder checks neither the kind nor the fields that it does not read, because
// released clients and logs may have set those.

// narrow converts flags to an enumeration that starts at 1. It returns 0, which is invalid, for a
// value that does not fit, so that the high bits cannot be mistaken for a valid one.
func narrow[T ~uint8](flags uint32) T {
	if flags > 0xff {
		return 0
	}
	return T(flags)
}

// Purge is a cfs.OpUnlink that takes effect only if its file is unused; see cfs.UnlinkIfUnused.
type Purge struct {
	Dir, Ino cfs.Ino
	Name     string
	// DirPath is the path of Dir by which the purge has selected the file.
	DirPath []byte
	Volume  cfs.VolumeID
	// CutoffNS is the time that all of the file's times must precede.
	CutoffNS int64
	// OwnCtimeNS is a change time that does not count, because the purge has caused it.
	OwnCtimeNS int64
}

// Op encodes the operation.
func (p Purge) Op() cfs.Op {
	return cfs.Op{
		Kind: cfs.OpUnlink, Flags: cfs.UnlinkIfUnused, Dir: p.Dir, Name: p.Name, Ino: p.Ino, Value: p.DirPath,
		Attr: cfs.Attr{Volume: p.Volume, AtimeNS: p.CutoffNS, CtimeNS: p.OwnCtimeNS},
	}
}

// IsPurge reports whether a cfs.OpUnlink is a Purge.
func IsPurge(op *cfs.Op) bool { return op.Flags == cfs.UnlinkIfUnused }

// AsPurge decodes the operation.
func AsPurge(op *cfs.Op) Purge {
	return Purge{
		Dir: op.Dir, Ino: op.Ino, Name: op.Name, DirPath: op.Value,
		Volume: op.Attr.Volume, CutoffNS: op.Attr.AtimeNS, OwnCtimeNS: op.Attr.CtimeNS,
	}
}

// PruneDir returns a cfs.OpRmdir that is cfs.Conflict if the name does not resolve to target, or
// the directory has an attribute named "user.*".
func PruneDir(dir cfs.Ino, name string, target cfs.Ino) cfs.Op {
	return cfs.Op{Kind: cfs.OpRmdir, Dir: dir, Name: name, Ino: target, Exclusive: true}
}

// IsPruneDir reports whether a cfs.OpRmdir is one of PruneDir.
func IsPruneDir(op *cfs.Op) bool { return op.Exclusive }

// MarkAppend makes a cfs.OpWrite cfs.Conflict unless its first extent begins where the file ends.
func MarkAppend(op *cfs.Op) { op.Exclusive = true }

// IsAppend reports whether MarkAppend has marked a cfs.OpWrite.
func IsAppend(op *cfs.Op) bool { return op.Exclusive }

// LockTakeover returns a cfs.OpLock that takes a lock over from an earlier session of the same key
// and name.
func LockTakeover(i cfs.Ino, l cfs.Lock) cfs.Op {
	return cfs.Op{Kind: cfs.OpLock, Ino: i, Lock: l, Exclusive: true}
}

// IsLockTakeover reports whether a cfs.OpLock is one of LockTakeover.
func IsLockTakeover(op *cfs.Op) bool { return op.Exclusive }

// Acquire is a cfs.OpAcquire, or for a file a cfs.OpAcquireFile.
type Acquire struct {
	Ino  cfs.Ino
	File bool
	// Slice asks for a time slice of a directory that other sessions change too.
	Slice bool
	// Approved is set by the leader once no other session uses the inode. Without it, the operation
	// does nothing.
	Approved bool
}

// Op encodes the operation.
func (a Acquire) Op() cfs.Op {
	op := cfs.Op{Kind: cfs.OpAcquire, Ino: a.Ino, Hold: a.Slice, Exclusive: a.Approved}
	if a.File {
		op.Kind = cfs.OpAcquireFile
	}
	return op
}

// AsAcquire decodes the operation.
func AsAcquire(op *cfs.Op) Acquire {
	return Acquire{Ino: op.Ino, File: op.Kind == cfs.OpAcquireFile, Slice: op.Hold, Approved: op.Exclusive}
}

// SetApproved sets Acquire.Approved in place. The caller must encode the command again.
func SetApproved(op *cfs.Op, approved bool) { op.Exclusive = approved }

// Surrender is a cfs.OpSurrender.
type Surrender struct {
	Ino cfs.Ino
	// FailIfSuperseded makes it cfs.Superseded if another session has changed the content during an
	// absence.
	FailIfSuperseded bool
}

// Op encodes the operation.
func (s Surrender) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpSurrender, Ino: s.Ino, Exclusive: s.FailIfSuperseded}
}

// AsSurrender decodes the operation.
func AsSurrender(op *cfs.Op) Surrender { return Surrender{op.Ino, op.Exclusive} }

// RangeHolder is a cfs.OpSetRangeHolder.
type RangeHolder struct {
	Ino cfs.Ino
	// Holds records that the session may hold range leases. Without it, the session returns them.
	Holds bool
}

// Op encodes the operation.
func (r RangeHolder) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpSetRangeHolder, Ino: r.Ino, Hold: r.Holds}
}

// AsRangeHolder decodes the operation.
func AsRangeHolder(op *cfs.Op) RangeHolder { return RangeHolder{op.Ino, op.Hold} }

// OpenSession is a cfs.OpOpenSession.
type OpenSession struct {
	Name string
	// CanReplay also takes the step cfs.ReplayEnable.
	CanReplay bool
	// Key and Grant are those of the client's certificate. The leader fills them in.
	Key   string
	Grant cfs.GrantID
}

// Op encodes the operation.
func (s OpenSession) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpOpenSession, Name: s.Name, Hold: s.CanReplay, Enrolled: cfs.Enrolled{Key: s.Key, Grant: s.Grant}}
}

// AsOpenSession decodes the operation.
func AsOpenSession(op *cfs.Op) OpenSession {
	return OpenSession{Name: op.Name, CanReplay: op.Hold, Key: op.Enrolled.Key, Grant: op.Enrolled.Grant}
}

// Replay is a cfs.OpReplay. Each cfs.ReplayStep says which fields it reads.
type Replay struct {
	Session cfs.SessionID
	Step    cfs.ReplayStep
	// LogIndex is the last one that the client knows of, or for cfs.ReplayEnd that of the absence.
	LogIndex uint64
	Claims   ClaimList
	// The locks that a step breaks.
	Ino       cfs.Ino
	LockKind  cfs.LockKind
	LockOwner uint64
}

// Op encodes the operation.
func (r Replay) Op() cfs.Op {
	return cfs.Op{
		Kind: cfs.OpReplay, Sess: r.Session, Flags: uint32(r.Step), Index: r.LogIndex, Value: r.Claims,
		Ino: r.Ino, Lock: cfs.Lock{Kind: r.LockKind, Owner: r.LockOwner},
	}
}

// AsReplay decodes the operation.
func AsReplay(op *cfs.Op) Replay {
	return Replay{
		Session: op.Sess, Step: cfs.ReplayStep(op.Flags), LogIndex: op.Index, Claims: op.Value,
		Ino: op.Ino, LockKind: op.Lock.Kind, LockOwner: op.Lock.Owner,
	}
}

// ClaimList is an encoded list of claim IDs.
type ClaimList []byte

const claimBytes = 8

// NewClaimList encodes IDs.
func NewClaimList(ids []uint64) (l ClaimList) {
	for _, id := range ids {
		l = binary.LittleEndian.AppendUint64(l, id)
	}
	return l
}

// Valid reports whether the list has only whole IDs.
func (l ClaimList) Valid() bool { return len(l)%claimBytes == 0 }

// All yields the IDs.
func (l ClaimList) All() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for rest := l; len(rest) >= claimBytes; rest = rest[claimBytes:] {
			if !yield(binary.LittleEndian.Uint64(rest)) {
				return
			}
		}
	}
}

// Service is a cfs.OpService.
type Service struct {
	Name string
	Step cfs.ServiceStep
	// LastHolder, unless it is 0, makes cfs.ServiceTake depend on that session being the last holder.
	LastHolder cfs.SessionID
	// Record is what the other steps add or remove.
	Record string
}

// Op encodes the operation.
func (s Service) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpService, Name: s.Name, Flags: uint32(s.Step), Sess: s.LastHolder, NewName: s.Record}
}

// AsService decodes the operation.
func AsService(op *cfs.Op) Service {
	return Service{Name: op.Name, Step: cfs.ServiceStep(op.Flags), LastHolder: op.Sess, Record: op.NewName}
}

// Relocate is a cfs.OpRelocate.
type Relocate struct {
	Ino cfs.Ino
	// Map is the extent map that has the row.
	Map uint32
	// Rows has exactly one row in a valid operation.
	Rows []cfs.Extent
	// Copy is the copy of the row's stripe, by offset in that stripe.
	Copy   []cfs.Extent
	Epochs []cfs.PGEpoch
	// RowOnly is set if Copy has only the bytes of the row. They then belong to Volume.
	RowOnly bool
	Volume  cfs.VolumeID
}

// Op encodes the operation.
func (r Relocate) Op() cfs.Op {
	return cfs.Op{
		Kind: cfs.OpRelocate, Ino: r.Ino, Flags: r.Map, Expect: r.Rows, Extents: r.Copy, Epochs: r.Epochs,
		Exclusive: r.RowOnly, Attr: cfs.Attr{Volume: r.Volume},
	}
}

// AsRelocate decodes the operation.
func AsRelocate(op *cfs.Op) Relocate {
	return Relocate{
		Ino: op.Ino, Map: op.Flags, Rows: op.Expect, Copy: op.Extents, Epochs: op.Epochs,
		RowOnly: op.Exclusive, Volume: op.Attr.Volume,
	}
}

// SetVolume is a cfs.OpSetVolume.
type SetVolume struct {
	Root  cfs.Ino
	Quota cfs.Quota
	// Create makes the directory a volume. Without it, the directory must be one.
	Create bool
	// Flags has cfs.VolumeScratch and cfs.VolumeInherits.
	Flags uint32
	// An administrator's request to create a volume may name a missing directory instead of Root.
	Parent cfs.Ino
	Name   string
}

// Op encodes the operation.
func (v SetVolume) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpSetVolume, Ino: v.Root, Quota: v.Quota, Exclusive: v.Create, Flags: v.Flags, Dir: v.Parent, Name: v.Name}
}

// AsSetVolume decodes the operation.
func AsSetVolume(op *cfs.Op) SetVolume {
	return SetVolume{Root: op.Ino, Quota: op.Quota, Create: op.Exclusive, Flags: op.Flags, Parent: op.Dir, Name: op.Name}
}

// SetOwnerQuota is a cfs.OpSetOwnerQuota.
type SetOwnerQuota struct {
	Root      cfs.Ino // of the volume
	OwnerKind cfs.OwnerKind
	OwnerID   uint64 // at most cfs.DefaultOwner in a valid operation
	Quota     cfs.Quota
}

// Op encodes the operation.
func (q SetOwnerQuota) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: q.Root, Flags: uint32(q.OwnerKind), Index: q.OwnerID, Quota: q.Quota}
}

// AsSetOwnerQuota decodes the operation.
func AsSetOwnerQuota(op *cfs.Op) SetOwnerQuota {
	return SetOwnerQuota{Root: op.Ino, OwnerKind: narrow[cfs.OwnerKind](op.Flags), OwnerID: op.Index, Quota: op.Quota}
}

// SetSchedule is a cfs.OpSetSchedule; see cfs.Schedule.
type SetSchedule struct {
	Dir   cfs.Ino
	Name  string
	Every time.Duration
	// Keep is the number of snapshots to keep. 0 removes the schedule.
	Keep         uint32
	MountedLimit time.Duration
}

// Op encodes the operation.
func (s SetSchedule) Op() cfs.Op {
	return cfs.Op{
		Kind: cfs.OpSetSchedule, Ino: s.Dir, Name: s.Name, Index: uint64(s.Every), Flags: s.Keep,
		Attr: cfs.Attr{Size: uint64(s.MountedLimit)},
	}
}

// AsSetSchedule decodes the operation.
func AsSetSchedule(op *cfs.Op) SetSchedule {
	return SetSchedule{
		Dir: op.Ino, Name: op.Name, Every: time.Duration(op.Index), Keep: op.Flags,
		MountedLimit: time.Duration(op.Attr.Size),
	}
}

// MarkOverdue is a cfs.OpMarkOverdue.
type MarkOverdue struct {
	Dir      cfs.Ino
	Snapshot string
	// Overdue sets the snapshot's OverdueNS to the command's time. Without it, that is cleared.
	Overdue bool
}

// Op encodes the operation.
func (m MarkOverdue) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpMarkOverdue, Ino: m.Dir, Name: m.Snapshot, Hold: m.Overdue}
}

// AsMarkOverdue decodes the operation.
func AsMarkOverdue(op *cfs.Op) MarkOverdue { return MarkOverdue{op.Ino, op.Name, op.Hold} }

// NoteUseGap is a cfs.OpNoteUseGap.
type NoteUseGap struct {
	Dir    cfs.Ino
	Reason use.Reason
	Client string // one that causes the gap
}

// Op encodes the operation.
func (g NoteUseGap) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpNoteUseGap, Ino: g.Dir, Flags: uint32(g.Reason), Name: g.Client}
}

// AsNoteUseGap decodes the operation.
func AsNoteUseGap(op *cfs.Op) NoteUseGap {
	return NoteUseGap{op.Ino, narrow[use.Reason](op.Flags), op.Name}
}

// SetBackup is a cfs.OpSetBackup.
type SetBackup struct {
	// ID is 0 to start a backup, which has a Name and may be Scheduled.
	ID        uint64
	Name      string
	Scheduled bool
	// State is what the backup with another ID is raised to.
	State cfs.BackupState
}

// Op encodes the operation.
func (b SetBackup) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpSetBackup, Index: b.ID, Name: b.Name, Exclusive: b.Scheduled, Flags: uint32(b.State)}
}

// AsSetBackup decodes the operation.
func AsSetBackup(op *cfs.Op) SetBackup {
	return SetBackup{ID: op.Index, Name: op.Name, Scheduled: op.Exclusive, State: narrow[cfs.BackupState](op.Flags)}
}

// AddDataKey is a cfs.OpAddDataKey.
type AddDataKey struct {
	Secret []byte
	// ReserveBytes is the new cfs.Encryption.ReserveBytes.
	ReserveBytes uint64
	// Replaces, unless it is 0, is the cfs.KeyID whose secret is replaced instead.
	Replaces uint64
}

// Op encodes the operation.
func (k AddDataKey) Op() cfs.Op {
	return cfs.Op{Kind: cfs.OpAddDataKey, Value: k.Secret, Index: k.Replaces, Attr: cfs.Attr{Size: k.ReserveBytes}}
}

// AsAddDataKey decodes the operation.
func AsAddDataKey(op *cfs.Op) AddDataKey {
	return AddDataKey{Secret: op.Value, ReserveBytes: op.Attr.Size, Replaces: op.Index}
}
