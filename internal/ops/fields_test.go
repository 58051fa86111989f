package ops

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
)

// checkEncoding checks both directions against an operation as the releases encode it.
func checkEncoding[T interface{ Op() cfs.Op }](t *testing.T, named T, decode func(*cfs.Op) T, released cfs.Op) {
	t.Helper()
	for field, value := range reflect.ValueOf(named).Fields() {
		if value.IsZero() {
			t.Errorf("the test does not set %T.%s", named, field.Name)
		}
	}
	if got := named.Op(); !reflect.DeepEqual(got, released) {
		t.Errorf("%+v is encoded as %+v, want %+v", named, got, released)
	}
	if got := decode(&released); !reflect.DeepEqual(got, named) {
		t.Errorf("%+v is decoded as %+v", named, got)
	}
}

func TestEncodings(t *testing.T) {
	rows, copied, epochs := []cfs.Extent{{Len: 1}}, []cfs.Extent{{Len: 2}}, []cfs.PGEpoch{{PG: 3, Epoch: 4}}
	quota := cfs.Quota{Bytes: 8, Inodes: 9}

	checkEncoding(t, Purge{Dir: 1, Ino: 2, Name: "a", DirPath: []byte("/d"), Volume: 3, CutoffNS: 4, OwnCtimeNS: 5}, AsPurge,
		cfs.Op{Kind: cfs.OpUnlink, Flags: 1, Dir: 1, Ino: 2, Name: "a", Value: []byte("/d"), Attr: cfs.Attr{Volume: 3, AtimeNS: 4, CtimeNS: 5}})
	checkEncoding(t, Acquire{Ino: 1, File: true, Slice: true, Approved: true}, AsAcquire,
		cfs.Op{Kind: cfs.OpAcquireFile, Ino: 1, Hold: true, Exclusive: true})
	checkEncoding(t, Surrender{Ino: 1, FailIfSuperseded: true}, AsSurrender, cfs.Op{Kind: cfs.OpSurrender, Ino: 1, Exclusive: true})
	checkEncoding(t, RangeHolder{Ino: 1, Holds: true}, AsRangeHolder, cfs.Op{Kind: cfs.OpSetRangeHolder, Ino: 1, Hold: true})
	checkEncoding(t, OpenSession{Name: "a", CanReplay: true, Key: "k", Grant: 1}, AsOpenSession,
		cfs.Op{Kind: cfs.OpOpenSession, Name: "a", Hold: true, Enrolled: cfs.Enrolled{Key: "k", Grant: 1}})
	checkEncoding(t, Replay{Session: 1, Step: cfs.ReplayAdmit, LogIndex: 2, Claims: NewClaimList([]uint64{0x0201}), Ino: 4, LockKind: cfs.LockFlock, LockOwner: 5}, AsReplay,
		cfs.Op{Kind: cfs.OpReplay, Sess: 1, Flags: 3, Index: 2, Value: []byte{1, 2, 0, 0, 0, 0, 0, 0}, Ino: 4, Lock: cfs.Lock{Kind: cfs.LockFlock, Owner: 5}})
	checkEncoding(t, Service{Name: "a", Step: cfs.ServiceAdd, LastHolder: 1, Record: "b"}, AsService,
		cfs.Op{Kind: cfs.OpService, Name: "a", Flags: 2, Sess: 1, NewName: "b"})
	checkEncoding(t, Relocate{Ino: 1, Map: 2, Rows: rows, Copy: copied, Epochs: epochs, RowOnly: true, Volume: 3}, AsRelocate,
		cfs.Op{Kind: cfs.OpRelocate, Ino: 1, Flags: 2, Expect: rows, Extents: copied, Epochs: epochs, Exclusive: true, Attr: cfs.Attr{Volume: 3}})
	checkEncoding(t, SetVolume{Root: 1, Quota: quota, Create: true, Flags: 2, Parent: 3, Name: "a"}, AsSetVolume,
		cfs.Op{Kind: cfs.OpSetVolume, Ino: 1, Quota: quota, Exclusive: true, Flags: 2, Dir: 3, Name: "a"})
	checkEncoding(t, SetOwnerQuota{Root: 1, OwnerKind: cfs.OwnerGroup, OwnerID: 3, Quota: quota}, AsSetOwnerQuota,
		cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: 1, Flags: 2, Index: 3, Quota: quota})
	checkEncoding(t, SetSchedule{Dir: 1, Name: "a", Every: time.Second, Keep: 2, MountedLimit: time.Microsecond}, AsSetSchedule,
		cfs.Op{Kind: cfs.OpSetSchedule, Ino: 1, Name: "a", Index: 1e9, Flags: 2, Attr: cfs.Attr{Size: 1000}})
	checkEncoding(t, MarkOverdue{Dir: 1, Snapshot: "a", Overdue: true}, AsMarkOverdue, cfs.Op{Kind: cfs.OpMarkOverdue, Ino: 1, Name: "a", Hold: true})
	checkEncoding(t, NoteUseGap{Dir: 1, Reason: use.Upgrade, Client: "a"}, AsNoteUseGap, cfs.Op{Kind: cfs.OpNoteUseGap, Ino: 1, Flags: 2, Name: "a"})
	checkEncoding(t, SetBackup{ID: 1, Name: "a", Scheduled: true, State: cfs.BackupSealed}, AsSetBackup,
		cfs.Op{Kind: cfs.OpSetBackup, Index: 1, Name: "a", Exclusive: true, Flags: 2})
	checkEncoding(t, AddDataKey{Secret: []byte("s"), ReserveBytes: 1, Replaces: 2}, AsAddDataKey,
		cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("s"), Index: 2, Attr: cfs.Attr{Size: 1}})
}

// The leader must not take a request for a time slice for its own approval.
func TestAcquireKeepsItsFlagsApart(t *testing.T) {
	op := Acquire{Ino: 1, Slice: true}.Op()
	if want := (cfs.Op{Kind: cfs.OpAcquire, Ino: 1, Hold: true}); !reflect.DeepEqual(op, want) || AsAcquire(&op).Approved {
		t.Errorf("a request for a slice is %+v", op)
	}
	SetApproved(&op, true)
	if !op.Exclusive {
		t.Error("the approval is not encoded")
	}
}

func TestMarks(t *testing.T) {
	prune, takeover, write := PruneDir(1, "a", 2), LockTakeover(1, cfs.Lock{Owner: 2}), cfs.Op{Kind: cfs.OpWrite}
	MarkAppend(&write)
	got := []cfs.Op{prune, takeover, write}
	want := []cfs.Op{
		{Kind: cfs.OpRmdir, Dir: 1, Name: "a", Ino: 2, Exclusive: true},
		{Kind: cfs.OpLock, Ino: 1, Lock: cfs.Lock{Owner: 2}, Exclusive: true},
		{Kind: cfs.OpWrite, Exclusive: true},
	}
	if !reflect.DeepEqual(got, want) || !IsPruneDir(&prune) || !IsLockTakeover(&takeover) || !IsAppend(&write) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestHighFlagsAreNotMistakenForValidOnes(t *testing.T) {
	op := &cfs.Op{Flags: 0x102}
	if AsNoteUseGap(op).Reason.Valid() || AsSetBackup(op).State != 0 || AsSetOwnerQuota(op).OwnerKind != 0 {
		t.Error("flags 0x102 are decoded as 2")
	}
}

func TestClaimList(t *testing.T) {
	ids := []uint64{1, 1 << 63}
	l := NewClaimList(ids)
	if got := slices.Collect(l.All()); !l.Valid() || !slices.Equal(got, ids) {
		t.Errorf("got %v, want %v", got, ids)
	}
	if cut := l[:len(l)-1]; cut.Valid() || len(slices.Collect(cut.All())) != 1 {
		t.Error("a partial ID counts")
	}
}
