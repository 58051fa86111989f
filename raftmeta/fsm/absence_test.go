package fsm

import (
	"encoding/binary"
	"fmt"
	"math"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// outage has a session that holds the exclusive leases of a directory and of a file in it, and
// another session.
type outage struct {
	*harness
	away, other cfs.SessionID
	dir, file   cfs.Ino
	nextIno     cfs.Ino
	heard       uint64
	absence     uint64
}

func newOutage(t *testing.T) *outage {
	o := &outage{harness: newHarness(t)}
	o.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelReplay})
	o.away = o.do(0, cfs.Op{Kind: cfs.OpOpenSession, Hold: true}).Results[0].Session
	o.other = o.open("other")
	o.dir = o.do(o.away, cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "d", Lease: true, Attr: cfs.Attr{Mode: cfs.ModeDir | 0o755}}).Results[0].Attr.Ino
	create := o.creation("f")
	create.Lease = true
	o.file = o.do(o.away, create).Results[0].Attr.Ino
	o.do(o.away, o.writing(0, "old"))
	o.nextIno = o.do(o.away, cfs.Op{Kind: cfs.OpGrantInos, Dir: cfs.RootIno, Index: 100}).Results[0].Attr.Ino
	o.heard = o.index
	return o
}

func (o *outage) creation(name string) cfs.Op {
	return cfs.Op{Kind: cfs.OpCreate, Dir: o.dir, Name: name, Exclusive: true, Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o644}}
}

func (o *outage) queuedCreation(name string, claim bool) cfs.Op {
	op := o.creation(name)
	op.Ino, op.Lease, op.AtNS, op.Claim = o.nextIno, true, 1, claim
	return op
}

func (o *outage) writing(off uint64, data string) cfs.Op {
	return cfs.Op{Kind: cfs.OpWrite, Ino: o.file, Extents: []cfs.Extent{inline(off, data)}, Attr: cfs.Attr{MtimeNS: o.now}}
}

func (o *outage) setting(mask cfs.SetMask, a cfs.Attr) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetAttr, Ino: o.file, Mask: mask, Attr: a}
}

func (o *outage) renaming(from, to string) cfs.Op {
	return cfs.Op{Kind: cfs.OpRename, Dir: o.dir, Name: from, NewDir: o.dir, NewName: to}
}

func (o *outage) unlinking(name string) cfs.Op {
	return cfs.Op{Kind: cfs.OpUnlink, Dir: o.dir, Name: name}
}

func (o *outage) suspend() {
	o.absence = o.do(0, cfs.Op{Kind: cfs.OpSuspendSession, Sess: o.away, Value: Suspension{}.Encode()}).Index
}

func (o *outage) step(step cfs.ReplayStep, index uint64, value []byte) cfs.Kind {
	return o.apply(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpReplay, Sess: o.away, Flags: uint32(step), Index: index, Value: value}}}).Kind
}

// admit resumes the session, whose client has the given operations queued.
func (o *outage) admit(queued ...cfs.Op) cfs.Kind {
	o.do(0, cfs.Op{Kind: cfs.OpSuspendSession, Sess: o.away})
	var claims []byte
	for _, op := range queued {
		for _, id := range op.ClaimIDs() {
			claims = binary.LittleEndian.AppendUint64(claims, id)
		}
	}
	return o.step(cfs.ReplayAdmit, o.heard, claims)
}

func (o *outage) late(op cfs.Op) *cfs.Reply {
	return o.apply(&cfs.Command{Session: o.away, Absence: o.absence, Ops: []cfs.Op{op}})
}

// lateOperations returns what the absent client may have buffered.
func (o *outage) lateOperations() map[string]cfs.Op {
	with := func(op cfs.Op, change func(*cfs.Op)) cfs.Op {
		change(&op)
		return op
	}
	leased := func(op *cfs.Op) { op.Lease, op.AtNS = true, 1 }
	return map[string]cfs.Op{
		"write":   o.writing(0, "late"),
		"awaited": with(o.writing(0, "late"), func(op *cfs.Op) { op.Flags = cfs.WriteAwaited }),
		"append":  with(o.writing(3, "late"), func(op *cfs.Op) { op.Exclusive = true }),
		"ranged":  with(o.writing(100, "late"), func(op *cfs.Op) { op.Flags = cfs.WriteRanged }),
		"chmod":   with(o.setting(cfs.SetMode, cfs.Attr{Mode: 0o600}), leased),
		"setuid":  with(o.setting(cfs.SetMode, cfs.Attr{Mode: 0o4755}), leased),
		"utimes":  with(o.setting(cfs.SetMtime, cfs.Attr{MtimeNS: 5}), leased),
		"create":  o.queuedCreation("g", false),
		"unlink":  with(with(o.unlinking("f"), leased), func(op *cfs.Op) { op.Ino = o.file }),
		"rename":  with(with(o.renaming("f", "g"), leased), func(op *cfs.Op) { op.Attr.Ino = o.file }),
	}
}

func TestLateOperations(t *testing.T) {
	const lost = cfs.Superseded
	type refusals = map[string]cfs.Kind
	for _, c := range []struct {
		name  string
		other func(*outage) []cfs.Op
		want  refusals // The other late operations succeed.
	}{
		{"nothing", func(*outage) []cfs.Op { return nil }, nil},
		{"other name", func(o *outage) []cfs.Op { return []cfs.Op{o.creation("x"), o.unlinking("x")} }, nil},
		{"read", func(o *outage) []cfs.Op { return []cfs.Op{o.setting(cfs.SetRelatime, cfs.Attr{AtimeNS: 1e6})} }, nil},
		{"same name", func(o *outage) []cfs.Op { return []cfs.Op{o.creation("g")} }, refusals{"create": lost, "rename": lost}},
		{"touch", func(o *outage) []cfs.Op { return []cfs.Op{o.setting(cfs.SetMtimeNow, cfs.Attr{})} }, refusals{"unlink": lost}},
		{"overwrite", func(o *outage) []cfs.Op { return []cfs.Op{o.writing(0, "new")} }, refusals{"write": lost, "setuid": lost, "unlink": lost}},
		{"write in the range", func(o *outage) []cfs.Op { return []cfs.Op{o.writing(102, "new")} },
			refusals{"write": lost, "ranged": lost, "append": cfs.Conflict, "setuid": lost, "unlink": lost}},
		{"truncate", func(o *outage) []cfs.Op { return []cfs.Op{o.setting(cfs.SetSize, cfs.Attr{Size: 3})} },
			refusals{"write": lost, "ranged": lost, "append": lost, "setuid": lost, "unlink": lost}},
		{"chmod", func(o *outage) []cfs.Op { return []cfs.Op{o.setting(cfs.SetMode, cfs.Attr{Mode: 0o640})} },
			refusals{"chmod": lost, "setuid": lost, "unlink": lost}},
		{"setuid", func(o *outage) []cfs.Op { return []cfs.Op{o.setting(cfs.SetMode, cfs.Attr{Mode: 0o4755})} },
			refusals{"write": lost, "ranged": lost, "append": lost, "chmod": lost, "setuid": lost, "unlink": lost}},
		{"replace the name", func(o *outage) []cfs.Op { return []cfs.Op{o.renaming("f", "x"), o.creation("f")} }, refusals{"unlink": lost, "rename": lost}},
		{"unlink", func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("f")} }, refusals{"write": lost, "ranged": lost, "append": lost,
			"awaited": cfs.Stale, "chmod": lost, "setuid": lost, "utimes": lost, "unlink": cfs.Stale, "rename": lost}},
	} {
		for name := range newOutage(t).lateOperations() {
			o := newOutage(t)
			op := o.lateOperations()[name]
			o.suspend()
			o.do(o.other, c.other(o)...)
			file, _ := Inode(o.kv, o.file)
			dir, _ := Inode(o.kv, o.dir)
			if k := o.admit(op); k != cfs.KindOK {
				t.Fatalf("admission after %s: %v", c.name, k)
			}
			if got := o.late(op).Kind; got != c.want[name] {
				t.Errorf("late %s after %s: %s, want %s", name, c.name, got.Name(), c.want[name].Name())
			}
			fileNow, _ := Inode(o.kv, o.file)
			dirNow, _ := Inode(o.kv, o.dir)
			if c.name == "touch" && name != "awaited" && fileNow.MtimeNS < file.MtimeNS || c.name == "other name" && dirNow.MtimeNS < dir.MtimeNS {
				t.Errorf("late %s after %s has lowered an mtime", name, c.name)
			}
			o.wantConsistent()
		}
	}
}

func TestAbsentSessionMustBeAdmitted(t *testing.T) {
	o := newOutage(t)
	owner := func() cfs.SessionID {
		a, _ := Inode(o.kv, o.file)
		id, _ := Owner(o.kv, &a)
		return id
	}
	write := &cfs.Command{Session: o.away, Ops: []cfs.Op{o.writing(0, "late")}}
	want := func(when string, k cfs.Kind) {
		t.Helper()
		if got := o.apply(write).Kind; got != k {
			t.Errorf("%s: %v, want %v", when, got, k)
		}
	}
	if o.suspend(); owner() != 0 {
		t.Error("the lease of an absent session binds others")
	}
	want("while suspended", cfs.Absent)
	o.admit()
	want("without the absence", cfs.Absent)
	first := o.absence
	o.do(o.other, o.writing(0, "new"))
	o.suspend()
	o.admit()
	write.Absence = first
	want("with an earlier absence", cfs.Absent)
	write.Absence = o.absence
	want("after a change between two suspensions", cfs.Superseded)
	if k := o.step(cfs.ReplayEnd, first, nil); k != cfs.Conflict {
		t.Errorf("the end of an earlier absence: %v", k)
	}
	if k := o.step(cfs.ReplayEnd, o.absence, nil); k != cfs.KindOK || owner() != o.away {
		t.Errorf("the end of the absence: %v, owner %d", k, owner())
	}
	o.do(o.away, o.writing(0, "later"))
	if n, _ := inspect(o.kv).inode(o.file); n.Changes != nil {
		t.Error("changes are recorded although no session is absent")
	}
	o.wantConsistent()
}

func TestBrokenClaims(t *testing.T) {
	for name, c := range map[string]struct {
		queued bool
		other  func(*outage) []cfs.Op
		want   cfs.Kind
	}{
		"other name":        {false, func(o *outage) []cfs.Op { return []cfs.Op{o.creation("x"), o.unlinking("f")} }, cfs.KindOK},
		"removed":           {false, func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("lock")} }, cfs.Conflict},
		"renamed":           {false, func(o *outage) []cfs.Op { return []cfs.Op{o.renaming("lock", "x")} }, cfs.Conflict},
		"replaced":          {false, func(o *outage) []cfs.Op { return []cfs.Op{o.renaming("f", "lock")} }, cfs.Conflict},
		"queued, untouched": {true, func(o *outage) []cfs.Op { return []cfs.Op{o.creation("x"), o.unlinking("x")} }, cfs.KindOK},
		"queued, created":   {true, func(o *outage) []cfs.Op { return []cfs.Op{o.creation("lock")} }, cfs.Conflict},
		"queued, used":      {true, func(o *outage) []cfs.Op { return []cfs.Op{o.creation("lock"), o.unlinking("lock")} }, cfs.Conflict},
		"queued, no parent": {true, func(o *outage) []cfs.Op {
			return []cfs.Op{o.unlinking("f"), {Kind: cfs.OpRmdir, Dir: cfs.RootIno, Name: "d"}}
		}, cfs.Conflict},
	} {
		o := newOutage(t)
		claim := o.queuedCreation("lock", true)
		if c.queued {
			o.suspend()
			o.do(o.other, c.other(o)...)
		} else { // Breaking a committed claim needs no lease, and so may precede the suspension.
			o.heard = o.do(o.away, claim).Index
			o.do(o.other, c.other(o)...)
			o.suspend()
			claim = cfs.Op{}
		}
		if got := o.admit(claim); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
		o.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: o.away})
		if o.wantConsistent(); o.rowCount(schema.PrefixReplay)+o.rowCount(schema.PrefixTouched) != 0 {
			t.Errorf("%s: rows have outlived the session", name)
		}
	}
}

func TestClaimBrokenBeforeTheOutageDoesNotFence(t *testing.T) {
	o := newOutage(t)
	o.do(o.away, o.queuedCreation("result", true))
	o.heard = o.do(o.other, o.unlinking("result")).Index
	if o.suspend(); o.admit() != cfs.KindOK {
		t.Error("the session was not admitted")
	}
}

func TestClaimBrokenDuringTheReplay(t *testing.T) {
	o := newOutage(t)
	claim := o.queuedCreation("lock", true)
	o.suspend()
	o.admit(claim)
	o.do(o.other, o.creation("lock"), o.unlinking("lock"))
	if late, again := o.late(claim).Kind, o.admit(claim); late != cfs.Absent || again != cfs.Conflict {
		t.Errorf("the claim got %v, and the next admission %v", late, again)
	}
}

func TestTouchedEntriesAreReaped(t *testing.T) {
	o := newOutage(t)
	o.suspend()
	for i := range maxReaped + 10 {
		o.do(o.other, o.creation(fmt.Sprint(i)))
	}
	o.admit()
	o.step(cfs.ReplayEnd, o.absence, nil)
	o.suspend()
	o.do(o.other, o.creation("x"))
	o.wantConsistent()
	if o.do(0, cfs.Op{Kind: cfs.OpReap}); o.rowCount(schema.PrefixTouched) != 1 {
		t.Errorf("%d rows are left, want that of the second absence", o.rowCount(schema.PrefixTouched))
	}
}

func TestDirectoryOfAbsentSessionCanBeAcquired(t *testing.T) {
	o := newOutage(t)
	claim := o.queuedCreation("lock", true)
	acquire := func(s cfs.SessionID) cfs.SessionID {
		return o.do(s, cfs.Op{Kind: cfs.OpAcquire, Ino: o.dir, Exclusive: true}).Results[0].Attr.Owner
	}
	o.suspend()
	second := o.do(0, cfs.Op{Kind: cfs.OpOpenSession, Hold: true}).Results[0].Session
	if acquire(second) != second {
		t.Error("the second session has not got the lease")
	}
	o.do(0, cfs.Op{Kind: cfs.OpSuspendSession, Sess: second, Value: Suspension{}.Encode()})
	if acquire(o.other) == o.other {
		t.Error("the directory has forgotten one of two absent holders")
	}
	o.do(o.other, o.creation("lock"), o.unlinking("lock"))
	if k := o.admit(claim); k != cfs.Conflict {
		t.Errorf("admission with a broken claim: %v", k)
	}
	if o.admit(); o.late(o.queuedCreation("g", false)).Kind != cfs.KindOK {
		t.Error("the first holder cannot replay")
	}
	o.wantConsistent()
}

func TestAcquireNamesRecentRival(t *testing.T) {
	o := newOutage(t)
	rival := func() cfs.SessionID {
		return o.do(o.away, cfs.Op{Kind: cfs.OpAcquire, Ino: o.dir, Exclusive: true}).Results[0].Session
	}
	if got := rival(); got != 0 {
		t.Errorf("the rival of the only writer is %d", got)
	}
	o.do(o.other, o.creation("x"))
	o.now += int64(cfs.ContestTime) - 1e9
	if o.do(o.away, o.creation("y"), o.creation("z")); rival() != o.other {
		t.Error("the session's own changes hide the rival")
	}
	if o.now += 3e9; rival() != 0 {
		t.Error("the rival is never forgotten")
	}
}

func TestLateWriteAtExtremeTimes(t *testing.T) {
	o := newOutage(t)
	write := o.writing(0, "late")
	o.suspend()
	o.do(o.other, o.setting(cfs.SetMtime, cfs.Attr{MtimeNS: math.MaxInt64}))
	if o.admit(); o.late(write).Results[0].Attr.MtimeNS != math.MaxInt64 {
		t.Error("the mtime has wrapped around")
	}
}
