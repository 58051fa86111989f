package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

var claimant = cfs.UserOf(1001)

// newClaimOutage returns an outage in which the session that is cut off has claimed "lock".
func newClaimOutage(t *testing.T) *outage {
	o := newOutage(t)
	o.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelSafeguards})
	o.heard = o.do(o.away, o.claiming(o.dir, "lock")).Index
	return o
}

func (o *outage) claiming(dir cfs.Ino, name string) cfs.Op {
	op := o.creation(name)
	op.Dir, op.Claim, op.Claimant = dir, true, claimant
	return op
}

func (o *outage) makingDir(name string) cfs.Op {
	return cfs.Op{Kind: cfs.OpCreate, Dir: o.dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeDir | 0o755}}
}

// wantFence lets the client return, and checks whether its user is fenced.
func (o *outage) wantFence(what string, want bool) {
	o.t.Helper()
	fenced := o.admit() == cfs.Conflict && slices.Equal(o.breaks(0).Users, []cfs.User{claimant})
	if fenced != want {
		o.t.Errorf("%s: fenced is %t", what, fenced)
	}
	o.wantConsistent()
	o.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: o.away})
	for i := 0; i < cfs.MaxRemovedClaims && o.rowCount(schema.PrefixEnded) > 0; i++ {
		o.do(0, cfs.Op{Kind: cfs.OpReap})
	}
	if n := o.rowCount(schema.PrefixRemoved); n != 0 {
		o.t.Errorf("%s: %d rows have outlived the session", what, n)
	}
	o.wantConsistent()
}

func TestWhatBreaksAClaim(t *testing.T) {
	link := func(o *outage) cfs.Op { return cfs.Op{Kind: cfs.OpLink, Ino: o.file, Dir: o.dir, Name: "lock"} }
	for name, c := range map[string]struct {
		rival  func(*outage) []cfs.Op
		fences bool
	}{
		"removal":            {func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("lock")} }, false},
		"another name":       {func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("lock"), o.creation("other")} }, false},
		"creation":           {func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("lock"), o.creation("lock")} }, true},
		"creation by link":   {func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("lock"), link(o)} }, true},
		"creation by rename": {func(o *outage) []cfs.Op { return []cfs.Op{o.unlinking("lock"), o.renaming("f", "lock")} }, true},
		"taken, then dropped": {func(o *outage) []cfs.Op {
			return []cfs.Op{o.unlinking("lock"), o.creation("lock"), o.unlinking("lock")}
		}, true},
		"replacement": {func(o *outage) []cfs.Op { return []cfs.Op{o.renaming("f", "lock")} }, true},
		"rename away": {func(o *outage) []cfs.Op { return []cfs.Op{o.renaming("lock", "stale")} }, true},
	} {
		// The rival may act before the leader has noticed the silence.
		for before := range 4 {
			o := newClaimOutage(t)
			steps := c.rival(o)
			before = min(before, len(steps))
			for _, op := range steps[:before] {
				o.do(o.other, op)
			}
			o.suspend()
			for _, op := range steps[before:] {
				o.do(o.other, op)
			}
			o.wantFence(fmt.Sprintf("%s, with %d steps before the suspension", name, before), c.fences)
		}
	}
}

func TestNameRemovedInContactIsFree(t *testing.T) {
	o := newClaimOutage(t)
	o.heard = o.do(o.other, o.unlinking("lock")).Index
	o.suspend()
	o.do(o.other, o.creation("lock"))
	o.wantFence("a name that the client has seen removed", false)
}

func TestRemovedDirectoryStandsForItsClaims(t *testing.T) {
	for _, again := range []bool{false, true} {
		o := newClaimOutage(t)
		locks := o.do(o.other, o.makingDir("locks")).Results[0].Attr.Ino
		o.heard = o.do(o.away, o.claiming(locks, "job")).Index
		o.suspend()
		o.do(o.other, cfs.Op{Kind: cfs.OpUnlink, Dir: locks, Name: "job"})
		o.do(o.other, cfs.Op{Kind: cfs.OpRmdir, Dir: o.dir, Name: "locks"})
		if again {
			o.do(o.other, o.makingDir("locks"))
		}
		o.wantFence(fmt.Sprint("created again: ", again), again)
	}
}

func TestRemovalsBeyondTheLimitFence(t *testing.T) {
	for _, names := range []int{cfs.MaxRemovedClaims, cfs.MaxRemovedClaims + 1} {
		o := newClaimOutage(t)
		var claims, removals []cfs.Op
		for i := range names {
			claims, removals = append(claims, o.claiming(o.dir, fmt.Sprint(i))), append(removals, o.unlinking(fmt.Sprint(i)))
		}
		for batch := range slices.Chunk(claims, MaxOps) {
			o.heard = o.do(o.away, batch...).Index
		}
		o.suspend()
		for batch := range slices.Chunk(removals, MaxOps) {
			o.do(o.other, batch...)
		}
		o.wantFence(fmt.Sprint(names, " removals"), names > cfs.MaxRemovedClaims)
	}
}

func TestOldRemovalsAreForgotten(t *testing.T) {
	o := newClaimOutage(t)
	for i := range 100 {
		o.do(o.away, o.claiming(o.dir, fmt.Sprint(i)))
		o.heard = o.do(o.other, o.unlinking(fmt.Sprint(i))).Index
		o.now += int64(keepRemovedFor)
	}
	if n := o.rowCount(schema.PrefixRemoved); n > 10 {
		t.Errorf("%d rows are kept", n)
	}
	o.suspend()
	o.wantFence("removals in contact", false)
}

func TestRemovalsAreRememberedForAWholeAbsence(t *testing.T) {
	o := newClaimOutage(t)
	o.heard = o.do(o.away, o.claiming(o.dir, "second")).Index
	o.suspend()
	o.do(o.other, o.unlinking("lock"))
	o.now += int64(10 * keepRemovedFor)
	o.do(o.other, o.unlinking("second"))
	o.wantFence("removals that are far apart", false)
}

func TestNameTakenDuringTheReplayFences(t *testing.T) {
	o := newClaimOutage(t)
	o.do(o.away, o.claiming(o.dir, "second"), o.claiming(o.dir, "seen"))
	o.heard = o.do(o.other, o.unlinking("seen")).Index
	o.do(o.other, o.unlinking("lock"), o.unlinking("second"))
	o.suspend()
	o.wantKind("the admission", o.admit(), cfs.KindOK)
	o.do(o.other, o.creation("seen"))
	o.wantKind("a late write", o.late(o.writing(0, "first")).Kind, cfs.KindOK)

	o.heard = o.index // The client is in contact again.
	stale := o.index
	o.do(o.other, o.creation("lock"))
	o.wantKind("a write after the rival's claim", o.late(o.writing(0, "second")).Kind, cfs.Absent)
	o.wantKind("the next admission", o.admit(), cfs.Conflict)
	o.wantKind("one with an older list", o.step(cfs.ReplayAdmitFenced, stale, nil), cfs.Conflict)
	b := o.breaks(0)
	if !slices.Equal(b.Users, []cfs.User{claimant}) || len(b.Claims) > 0 {
		t.Errorf("got %+v", b)
	}
	o.do(o.other, o.creation("second")) // The user is fenced already.
	o.wantKind("one with the current list", o.step(cfs.ReplayAdmitFenced, b.Index, nil), cfs.KindOK)
	o.wantKind("the end", o.step(cfs.ReplayEnd, o.absence, nil), cfs.KindOK)
	o.wantConsistent()
}

func TestFinishedReplayEndsAlthoughANameWasTaken(t *testing.T) {
	o := newClaimOutage(t)
	o.do(o.other, o.unlinking("lock"))
	o.suspend()
	o.wantKind("the admission", o.admit(), cfs.KindOK)
	o.do(o.other, o.creation("lock"))
	o.wantKind("the end", o.step(cfs.ReplayEnd, o.absence, nil), cfs.KindOK)
	o.wantConsistent()
}
