package fsm

import (
	"encoding/binary"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// newDelegations returns an outage at cfs.LevelDelegations in which no session has a lease.
func newDelegations(t *testing.T) *outage {
	o := newOutage(t)
	o.do(o.away, cfs.Op{Kind: cfs.OpSurrender, Ino: o.file}, cfs.Op{Kind: cfs.OpSurrender, Ino: o.dir})
	o.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelDelegations})
	return o
}

func TestContentVersion(t *testing.T) {
	o := newDelegations(t)
	last := o.do(o.other, o.setting(cfs.SetMode, cfs.Attr{Mode: 0o600})).Results[0].Attr
	for k, step := range []struct {
		op      cfs.Op
		changes bool
	}{
		{o.setting(cfs.SetMtime|cfs.SetUID, cfs.Attr{MtimeNS: 5, UID: 3}), false},
		{o.writing(0, "new"), true},
		{cfs.Op{Kind: cfs.OpLink, Ino: o.file, Dir: o.dir, Name: "link"}, false},
		{o.unlinking("link"), false},
		{o.setting(cfs.SetSize, cfs.Attr{Size: 10}), true},
		{cfs.Op{Kind: cfs.OpSetXattr, Ino: o.file, Name: "user.x"}, false},
		{cfs.Op{Kind: cfs.OpWrite, Ino: o.file, KeepSize: true, Extents: []cfs.Extent{{Len: 1, Kind: cfs.ExtentHole}}}, true},
		{cfs.Op{Kind: cfs.OpAcquireFile, Ino: o.file, Exclusive: true}, false},
	} {
		a := o.do(o.other, step.op).Results[0].Attr
		if a.Gen <= last.Gen || (a.ContentVersion() != last.ContentVersion()) != step.changes {
			t.Errorf("step %d leads from version %d to %d, at generation %d", k, last.ContentVersion(), a.ContentVersion(), a.Gen)
		}
		last = a
	}
}

func TestAcquireFile(t *testing.T) {
	o := newDelegations(t)
	acquire := func(s cfs.SessionID, want bool) {
		t.Helper()
		if a := o.do(s, cfs.Op{Kind: cfs.OpAcquireFile, Ino: o.file, Exclusive: true}).Results[0].Attr; (a.Owner == s) != want {
			t.Errorf("session %d has got %+v", s, a)
		}
	}
	o.do(o.other, cfs.Op{Kind: cfs.OpAcquire, Ino: o.dir, Exclusive: true})
	acquire(o.away, false)
	o.do(o.other, cfs.Op{Kind: cfs.OpSurrender, Ino: o.dir})
	acquire(o.away, true)
	acquire(o.other, false)
	o.suspend() // Its replay needs the lease.
	acquire(o.other, false)
}

func TestLockLeases(t *testing.T) {
	o := newDelegations(t)
	lock := func(s cfs.SessionID, typ cfs.LockType, flags uint32, want cfs.Kind) *cfs.Reply {
		t.Helper()
		l := cfs.Lock{Kind: cfs.LockPosix, Type: typ, Owner: 1, Start: uint64(s), End: uint64(s)}
		r := o.apply(&cfs.Command{Session: s, Ops: []cfs.Op{{Kind: cfs.OpLock, Ino: o.file, Flags: flags, Lock: l}}})
		if r.Kind != want {
			t.Fatalf("got %v, want %v", r.Kind, want)
		}
		return r
	}
	for _, s := range []cfs.SessionID{o.away, o.other} {
		if lock(s, cfs.LockRead, cfs.LockKeep, cfs.KindOK).Results[0].Session != s {
			t.Errorf("reader %d has no lease", s)
		}
	}
	lock(o.other, cfs.LockWrite, 0, cfs.NoLease)
	lock(o.other, cfs.LockWrite, cfs.LockUnderLease, cfs.Invalid)
	lock(o.other, cfs.LockNone, cfs.LockReturn, cfs.KindOK)
	lock(o.other, cfs.LockWrite, 0, cfs.Busy)
	lock(o.other, cfs.LockWrite, cfs.LockNoRecall, cfs.Locked)

	breakLease := cfs.Op{Kind: cfs.OpReplay, Sess: o.away, Flags: uint32(cfs.ReplayBreakLease), Ino: o.file, Lock: cfs.Lock{Kind: cfs.LockPosix}}
	o.do(0, breakLease) // The session is not suspended.
	lock(o.other, cfs.LockWrite, 0, cfs.Busy)
	o.suspend()
	o.do(0, breakLease)
	lock(o.other, cfs.LockWrite, 0, cfs.KindOK)
	o.do(0, cfs.Op{Kind: cfs.OpSuspendSession, Sess: o.away})
	inUse := binary.LittleEndian.AppendUint64(nil, cfs.LockClaimID(o.file, cfs.LockPosix))
	if used, idle := o.step(cfs.ReplayAdmit, o.heard, inUse), o.step(cfs.ReplayAdmit, o.heard, nil); used != cfs.Conflict || idle != cfs.KindOK {
		t.Errorf("the admission is %v if the lease was in use, and %v if not", used, idle)
	}
}
