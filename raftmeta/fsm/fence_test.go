package fsm

import (
	"encoding/binary"
	"math"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func newContainedOutage(t *testing.T) *outage {
	o := newOutage(t)
	o.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	return o
}

func (o *outage) locking(owner, at uint64, flags uint32) cfs.Op {
	return cfs.Op{Kind: cfs.OpLock, Ino: o.file, Flags: flags, Lock: cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: owner, Start: at, End: at}}
}

func (o *outage) breakLock(step cfs.ReplayStep, owner uint64) {
	o.do(0, cfs.Op{Kind: cfs.OpReplay, Sess: o.away, Flags: uint32(step), Ino: o.file, Lock: cfs.Lock{Kind: cfs.LockPosix, Owner: owner}})
}

func (o *outage) breaks(fenced uint64, claims ...uint64) Breaks {
	b, err := ReadBreaks(o.kv, BreaksQuery{Session: o.away, Absence: o.absence, Heard: o.heard, Fenced: fenced, Claims: claims})
	if err != nil {
		o.t.Fatal(err)
	}
	return b
}

func (o *outage) wantKind(what string, got, want cfs.Kind) {
	o.t.Helper()
	if got != want {
		o.t.Errorf("%s: %v, want %v", what, got, want)
	}
}

// wantFileFenced acts as a client that has been admitted, but has dropped nothing.
func (o *outage) wantFileFenced() {
	ops := o.lateOperations()
	ops["truncate"] = o.setting(cfs.SetSize, cfs.Attr{})
	for _, name := range []string{"write", "awaited", "append", "ranged", "truncate"} {
		o.wantKind(name, o.late(ops[name]).Kind, cfs.Superseded)
	}
	o.wantKind("another file", o.late(ops["create"]).Kind, cfs.KindOK)
	o.wantKind("the end", o.step(cfs.ReplayEnd, o.absence, nil), cfs.KindOK)
	o.do(o.away, o.writing(0, "new"))
	o.wantConsistent()
	if n := o.rowCount(schema.PrefixBroken) + o.rowCount(schema.PrefixTouched); n != 0 {
		o.t.Errorf("%d rows have outlived the absence", n)
	}
}

func TestBrokenLockFencesItsFileAndSparesOtherOwners(t *testing.T) {
	o := newContainedOutage(t)
	o.do(o.away, o.locking(1, 0, 0), o.locking(1, 5, 0), o.locking(2, 9, 0))
	o.breakLock(cfs.ReplayBreakOwner, 2) // The session is not suspended, so this has no effect.
	o.suspend()
	o.breakLock(cfs.ReplayBreakOwner, 1)
	o.do(o.other, o.locking(7, 0, 0), o.locking(7, 5, 0))
	o.wantKind("the other owner's range", o.apply(&cfs.Command{Session: o.other, Ops: []cfs.Op{o.locking(7, 9, 0)}}).Kind, cfs.Locked)
	o.heard = math.MaxUint64 // as from a process that has just taken the session over
	o.wantKind("a client that has not fenced", o.admit(), cfs.Conflict)
	first := o.breaks(0)

	o.suspend()
	o.breakLock(cfs.ReplayBreakOwner, 2)
	o.wantKind("after a second outage", o.admit(), cfs.Conflict)
	o.wantKind("with an outdated list", o.step(cfs.ReplayAdmitFenced, first.Index, nil), cfs.Busy)
	second := o.breaks(first.Index)
	for i, b := range []Breaks{first, second} {
		if !slices.Equal(b.Claims, []uint64{cfs.OwnerClaimID(o.file, cfs.LockPosix, uint64(i+1))}) || len(b.Users) > 0 {
			t.Errorf("list %d is %+v", i, b)
		}
	}
	o.wantKind("with the current list", o.step(cfs.ReplayAdmitFenced, second.Index, nil), cfs.KindOK)
	o.wantFileFenced()
}

func TestBrokenLeaseFencesItsFileIfItWasInUse(t *testing.T) {
	o := newContainedOutage(t)
	o.do(o.away, o.locking(1, 0, cfs.LockKeep))
	o.suspend()
	o.breakLock(cfs.ReplayBreakLease, 0)
	o.do(0, cfs.Op{Kind: cfs.OpSuspendSession, Sess: o.away})
	id := cfs.LockClaimID(o.file, cfs.LockPosix)
	claims := binary.LittleEndian.AppendUint64(nil, id)
	o.wantKind("the fence", o.step(cfs.ReplayFence, 0, claims), cfs.KindOK)
	b := o.breaks(0, id, id+1)
	if !slices.Equal(b.Claims, []uint64{id}) {
		t.Errorf("got %+v", b)
	}
	o.wantKind("while the client uses the lease", o.step(cfs.ReplayAdmitFenced, b.Index, claims), cfs.Conflict)
	o.wantKind("without it", o.step(cfs.ReplayAdmitFenced, b.Index, nil), cfs.KindOK)
	o.wantFileFenced()
}

func TestBrokenClaimNamesItsUser(t *testing.T) {
	o := newContainedOutage(t)
	for uid, name := range []string{"in contact", "cut off", "back"} {
		op := o.creation(name)
		op.Claim, op.Claimant = true, cfs.UserOf(uint32(uid))
		o.do(o.away, op)
	}
	o.heard = o.do(o.other, o.unlinking("in contact")).Index
	o.do(o.other, o.unlinking("cut off"))
	o.suspend()
	o.wantKind("the first attempt", o.admit(), cfs.Conflict)
	b := o.breaks(0)
	if !slices.Equal(b.Users, []cfs.User{cfs.UserOf(1)}) {
		t.Errorf("got %+v", b)
	}
	o.do(o.other, o.unlinking("back"))
	o.wantKind("the second", o.step(cfs.ReplayAdmitFenced, b.Index, nil), cfs.KindOK)
	o.wantConsistent()
	o.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: o.away})
	if n := o.rowCount(schema.PrefixBroken); n != 0 {
		t.Errorf("%d rows have outlived the session", n)
	}
}

func TestClaimBrokenBeforeTheUpgradeFencesEveryUser(t *testing.T) {
	o := newOutage(t)
	o.heard = o.do(o.away, o.queuedCreation("lock", true)).Index
	o.do(o.other, o.unlinking("lock"))
	o.suspend()
	o.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	o.wantKind("the admission", o.admit(), cfs.Conflict)
	if b := o.breaks(0); !slices.Equal(b.Users, []cfs.User{cfs.AnyUser}) {
		t.Errorf("got %+v", b)
	}
}
