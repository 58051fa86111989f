package fsm

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

const dayNS = int64(24 * time.Hour)

// newTimeHarness returns a cluster with a CA, on its thousandth day.
func newTimeHarness(t *testing.T) (*harness, cfs.SessionID) {
	h, s := newVolumesHarness(t)
	h.now = 1000 * dayNS
	h.do(0, cfs.Op{Kind: cfs.OpSetCA, CA: cfs.CA{Cert: []byte("cert"), Key: []byte("key")}})
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelSafeguards})
	return h, s
}

func TestResetTimeClampsFutureDates(t *testing.T) {
	h, s := newTimeHarness(t)
	file, right := h.create(s, "f"), h.now
	h.now += 365 * dayNS
	h.do(0, cfs.Op{Kind: cfs.OpAddToken, Token: token("a", 1, h.now+dayNS)}, NoteGapOp(use.NoAtime, cfs.RootIno, ""))
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	h.do(0, cfs.Op{Kind: cfs.OpSetBackup, Name: "b"})
	var ctimes []int64
	chmod := func() {
		h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
		ctimes = append(ctimes, h.attr(file).CtimeNS)
	}
	chmod()
	h.now = right
	chmod()
	chmod()
	h.do(0, cfs.Op{Kind: cfs.OpResetTime})
	reset := h.now
	chmod()
	if len(slices.Compact(slices.Clone(ctimes))) != len(ctimes) || ctimes[3] != h.now {
		t.Errorf("the ctimes are %v at %d", ctimes, h.now)
	}
	state := inspect(h.kv)
	snapshot, _ := state.snapshotAt(schema.SnapshotNameKey(cfs.RootIno, "s"))
	gaps := state.useGaps()
	gap := gaps[slices.IndexFunc(gaps, func(g use.Gap) bool { return g.Reason == use.NoAtime })]
	for name, got := range map[string]int64{
		"snapshot": snapshot.CreatedNS, "backup": state.backups()[0].CreatedNS, "gap": gap.TimeNS,
		"token": h.read(&cfs.Query{Kind: cfs.QueryTokens}).Tokens[0].ExpiresNS - dayNS,
	} {
		if got > reset || got < reset-int64(time.Second) {
			t.Errorf("the %s is dated %v from the reset", name, time.Duration(got-reset))
		}
	}
	h.wantSound()
}

func TestNoJumpOrResetRevivesARevokedKey(t *testing.T) {
	h, _ := newTimeHarness(t)
	revoke := func(n int) { h.do(0, cfs.Op{Kind: cfs.OpRevoke, Name: enrolled(n).Key}) }
	want := func(n int, want bool) {
		t.Helper()
		if _, revoked := inspect(h.kv).config().KeyStatus(enrolled(n).Key); revoked != want {
			t.Errorf("key %d on day %d: revoked is %v", n, h.now/dayNS, revoked)
		}
	}
	run := func(days int) {
		for range days * 12 {
			h.now += int64(use.MinDowntime) - 100
			h.do(0)
		}
	}
	revoke(1)
	right := h.now
	h.now += 365 * dayNS
	revoke(2)
	want(1, true)
	h.now = right
	h.do(0, cfs.Op{Kind: cfs.OpResetTime})
	revoke(3) // Its certificate may have been renewed during the jump.
	run(101)
	revoke(4)
	want(1, false)
	want(2, true)
	want(3, true)
	h.wantSound()
}

func TestFailedResetLeavesTheTime(t *testing.T) {
	h, _ := newTimeHarness(t)
	ahead := h.now
	h.now -= dayNS
	reply := h.apply(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpResetTime}, {Kind: cfs.OpCreateSnapshot, Ino: 12345, Name: "s"}}})
	if now, err := TimeNS(h.kv); reply.Kind == cfs.KindOK || reply.Failed != 1 || err != nil || now < ahead {
		t.Errorf("the time has moved by %v after %+v: %v", time.Duration(now-ahead), reply, err)
	}
}
