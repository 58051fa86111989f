package presence

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestPages(t *testing.T) {
	var table Table
	now := time.Now()
	one := &wirepb.Activity{SpanMs: 500, Users: []*wirepb.UserActivity{{Uid: 7, Ops: 1}}}
	for id := range uint64(pageRows) {
		for _, age := range []time.Duration{3, 1, 0} {
			table.Heartbeat(&wirepb.Heartbeat{Session: id + 1, Activity: one}, &wire.Peer{}, now.Add(-age*time.Second))
		}
	}
	table.Heartbeat(&wirepb.Heartbeat{Session: 1 << 20, Activity: one}, &wire.Peer{Name: cfs.RestriperName + "1"}, now)
	var ops, next, pages uint64
	for ; pages == 0 || next != 0; pages++ {
		page := table.Page(next, 2*time.Second, now)
		for _, c := range page.Clients {
			ops += c.Activity.Users[0].Ops
		}
		next = page.Next
	}
	if ops != 2*pageRows || pages < 2 {
		t.Errorf("%d operations in %d pages", ops, pages)
	}
}

func TestRoster(t *testing.T) {
	var table Table
	var roster Roster
	start := time.Now()
	now := start
	after := func(d time.Duration, vanished int, want ...string) {
		t.Helper()
		var got []string
		now = now.Add(d)
		roster.Update(table.Sightings(now), start, now, func(_, format string, args ...any) { got = append(got, fmt.Sprintf(format, args...)) })
		if slices.Sort(got); !slices.Equal(got, want) || len(roster.Vanished()) != vanished {
			t.Fatalf("got %q and %v, want %q and %d parts", got, roster.Vanished(), want, vanished)
		}
	}
	nfs := &wirepb.Gateway{Protocol: "nfs", Addr: "a:2049"}
	for i, name := range []string{"gateway", "unmounted", "killed"} {
		table.Heartbeat(&wirepb.Heartbeat{Session: uint64(i + 1)}, &wire.Peer{Name: name}, now)
	}
	table.Polled("m", now)
	after(0, 0, "management server m has started")
	table.Heartbeat(&wirepb.Heartbeat{Session: 1, Gateway: nfs}, &wire.Peer{}, now)
	table.Heartbeat(&wirepb.Heartbeat{Session: 2, Last: true}, &wire.Peer{}, now)
	after(silentAfter, 0, "nfs gateway a:2049 has started")
	after(time.Second, 2, "client killed has vanished", "nfs gateway a:2049 has vanished")
	after(clientMemory, 2, "management server m has vanished")
	table.Heartbeat(&wirepb.Heartbeat{Session: 4, Gateway: nfs}, &wire.Peer{}, now)
	after(0, 1, "nfs gateway a:2049 has returned")

	stale := roster.Copy()
	if stale.Version = 100; roster.Forget("a:2049") || !roster.Forget("m") {
		t.Error("Forget must remove exactly the vanished parts")
	}
	if roster.Adopt(stale, true); roster.Version() <= stale.Version {
		t.Error("the leader's roster does not supersede an earlier leader's")
	}
	after(0, 0)
}

func TestRecoveryIsReturnedOncePerSession(t *testing.T) {
	var table Table
	for i, session := range []uint64{1, 1, 2} {
		m := &wirepb.Heartbeat{Session: session, MountRecovery: &wirepb.MountRecovery{LostInodes: 3}}
		table.Heartbeat(m, &wire.Peer{}, time.Now())
		if got := table.Recovery(m); (got == nil) != (i == 1) {
			t.Errorf("heartbeat %d: got %v", i, got)
		}
	}
}
