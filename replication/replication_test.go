package replication

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/replication/conduit"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/replication/internal/stream"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// joined returns the settings of site east, whose peer is west.
func joined(t testing.TB) *settings {
	trust := func(site string) link.Trust {
		token, err := conduit.Token(strings.Repeat("s", 32), site)
		own, errTrust := link.Trust{}.WithConduit(site, token)
		if err = errors.Join(err, errTrust); err != nil {
			t.Fatal(err)
		}
		return own
	}
	_, token, err := trust("west").Invite(time.Now().Add(time.Hour))
	east, errJoin := trust("east").Join(token, time.Now())
	if err = errors.Join(err, errJoin); err != nil {
		t.Fatal(err)
	}
	return &settings{Config: repl.Config{Pairing: 7}, trust: east}
}

// idle returns the report of a site that has applied the 10 entries of its peer.
func idle(site uint8) *report {
	return &report{pairing: 7, site: site, level: cfs.LevelReplication, nowNS: int64(time.Hour), status: repl.Status{
		Inodes: 1, Outbox: repl.Outbox{Stream: 7, First: 10, Next: 10}, Inbox: repl.Inbox{Stream: 7, Position: 10, Syncs: 1},
	}}
}

func TestCheckPeer(t *testing.T) {
	for _, c := range []struct {
		step link.Step
		edit func(*report)
		want string
	}{
		{link.Established, func(*report) {}, ""},
		{link.Established, func(r *report) { r.nowNS = 1 << 62 }, ""}, // an alarm, not a refusal
		{link.Established, func(r *report) { r.level = cfs.LevelVolumes }, "west is at level 7"},
		{link.Established, func(r *report) { r.idHash = "abc" }, "the ID maps differ: east has none and west has abc"},
		{link.Established, func(r *report) { r.pairing = 8 }, "different pairings"},
		{link.Established, func(r *report) { r.site = 0 }, "different pairings"},
		{link.Admit, func(r *report) { r.pairing, r.site = 0, 0 }, ""},
		{link.Admit, func(r *report) { r.status.Inodes = 2 }, "west has files"},
		{link.Admitted, func(r *report) { r.pairing = 0 }, "different pairings"},
	} {
		peer := idle(1)
		c.edit(peer)
		err := joined(t).checkPeer(link.Peer{Site: "west", Pairing: c.step}, peer)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("step %d, %+v: got %v, want %q", c.step, peer, err, c.want)
		}
	}
}

func TestCheckEqual(t *testing.T) {
	s, behind, setAside := joined(t), idle(1), idle(1)
	behind.status.Inbox.Position--
	setAside.status.SetAside = 1
	for name, sites := range map[string][2]*report{
		"disconnected": {idle(0), nil}, "peer behind": {idle(0), behind}, "behind": {behind, idle(0)},
		"set aside at the peer": {idle(0), setAside}, "set aside": {setAside, idle(0)},
	} {
		if err := s.checkEqual(sites[0], sites[1]); !errors.Is(err, cfs.Busy) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if err := s.checkEqual(idle(0), idle(1)); err != nil {
		t.Error(err)
	}
}

func TestStatus(t *testing.T) {
	disconnect := func(d time.Duration) func(*situation) {
		return func(x *situation) { x.peer, x.link = nil, link.Status{Since: time.Now().Add(-d)} }
	}
	for _, c := range []struct {
		name                 string
		edit                 func(*situation)
		state, out, in, text string // text is a part of the alarm
	}{
		{"idle", func(*situation) {}, stateStreaming, flowCurrent, flowCurrent, ""},
		{"unacknowledged", func(x *situation) { x.own.status.Outbox.First = 5 }, stateStreaming, flowCurrent, flowCurrent, ""},
		{"behind", func(x *situation) { x.peer.status.Outbox.Next++ }, stateStreaming, flowCurrent, flowBehind, ""},
		{"overflow", func(x *situation) { x.own.status.Outbox.Stopped = true }, stateSyncing, flowSyncPending, flowCurrent, ""},
		{"recovered", func(x *situation) { x.peer.status.Outbox.Stream++ }, stateSyncing, flowCurrent, flowSyncPending, ""},
		{"sync", func(x *situation) { x.own.status.Inbox.Sync = &repl.Sync{} }, stateSyncing, flowCurrent, flowSyncing, ""},
		{"first sync catching up", func(x *situation) { x.own.status.Inbox.Syncs, x.peer.status.Outbox.Next = 0, 11 }, stateSyncing, flowCurrent, flowSyncing, ""},
		{"short outage", disconnect(0), stateDisconnected, flowCurrent, flowUnknown, ""},
		{"long outage", disconnect(time.Hour), stateDisconnected, flowCurrent, flowUnknown, "not connected to west for 1h"},
		{"refused", func(x *situation) { x.peer, x.link = nil, link.Status{Refused: true, Err: errors.New("why\x1b")} },
			stateRefused, flowCurrent, flowUnknown, `why\x1b`},
		{"peer paused", func(x *situation) { x.peer.paused = true }, statePaused, flowCurrent, flowCurrent, ""},
		{"own clock", func(x *situation) { x.peer.clockLead = int64(time.Hour) }, stateClockAlarm, flowCurrent, flowCurrent, "clock of east is 1h"},
		{"set aside", func(x *situation) { x.peer.status.SetAside = 2 }, stateStreaming, flowCurrent, flowCurrent, "west has set aside 2 inodes"},
		{"one failure", func(x *situation) { x.peer.failure = "full" }, stateStreaming, flowCurrent, flowCurrent, ""},
		{"stuck", func(x *situation) { x.peer.failure, x.peer.stuck = "full", true }, stateStreaming, flowCurrent, flowCurrent, "at west: full"},
	} {
		x := situation{settings: joined(t), link: link.Status{State: link.Connected}, own: idle(0), peer: idle(1)}
		c.edit(&x)
		s := x.status(&meter{}, &meter{})
		if s.State != c.state || s.Outgoing.State != c.out || s.Incoming.State != c.in ||
			(s.Alarm == "") != (c.text == "") || !strings.Contains(s.Alarm, c.text) || s.Alarm != "" && s.NextStep == "" {
			t.Errorf("%s: got %v", c.name, s)
		}
	}
}

func TestPromotionWaitsForTheFirstSyncToCatchUp(t *testing.T) {
	r := idle(0)
	if why := r.unfinishedSync("west"); why != "" {
		t.Errorf("an idle site: %s", why)
	}
	if r.status.Inbox.Syncs = 0; r.unfinishedSync("west") == "" || hasApplied(r, idle(1)) {
		t.Error("the site counts as complete")
	}
}

func TestLagAndEstimate(t *testing.T) {
	from, to := idle(0), idle(1)
	from.status.Outbox = repl.Outbox{Stream: 7, First: 10, Next: 13, Bytes: 100, DataBytes: 900, OldestNS: from.nowNS - int64(time.Minute)}
	f := newFlow(from, to, &meter{average: 100})
	if f.LagNs != int64(time.Minute) || f.LagBytes != 1000 || f.LagEntries != 3 || f.EtaNs != int64(10*time.Second) {
		t.Errorf("behind: %v", f)
	}
	to.status.Inbox.Sync = &repl.Sync{StartedNS: to.nowNS - int64(2*time.Minute), Done: 25, Total: 100}
	if f = newFlow(from, to, &meter{average: 100}); f.LagNs != int64(2*time.Minute) || f.EtaNs != int64(6*time.Minute+10*time.Second) {
		t.Errorf("syncing: %v", f)
	}
}

func TestClockLead(t *testing.T) {
	now := time.Unix(1e9, 0)
	at := func(d time.Duration) uint64 { return uint64(now.Add(d).UnixNano()) }
	for _, c := range []struct{ wall, refused, hybrid, want time.Duration }{
		{wall: -time.Hour},
		{wall: stream.MaxClockLead},
		{wall: time.Hour, want: time.Hour},
		{wall: time.Hour, hybrid: time.Hour},
		{refused: time.Hour, want: time.Hour},
		{refused: time.Hour, hybrid: time.Hour},
		{refused: time.Hour, hybrid: time.Hour - time.Second, want: time.Hour},
	} {
		var o observations
		o.setPeer(&report{nowNS: int64(at(c.wall))}, now, true)
		o.setRefused(&stream.ClockError{Time: at(c.refused)})
		if got := o.clockLead(now, at(c.hybrid)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestRepeatedFailuresAreStuck(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var o observations
		o.fail(cfs.NoSpace)
		time.Sleep(alarmAfter)
		if _, stuck := o.failure(); stuck {
			t.Error("stuck after a single failure")
		}
		o.fail(cfs.NoSpace)
		if text, stuck := o.failure(); !stuck || text != cfs.NoSpace.Error() {
			t.Errorf("got %q, stuck %v", text, stuck)
		}
		o.succeed()
		if failing, isNew := o.fail(cfs.NoSpace); failing != 0 || !isNew {
			t.Errorf("after a success: failing for %v, new %v", failing, isNew)
		}
	})
}

func TestThrottle(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var limit throttle
		var sent meter
		limit.setRate(100_000)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 50)
		for range cap(done) {
			go func() { done <- limit.wait(ctx, true, 1_000_000, &sent) }()
		}
		time.Sleep(25 * time.Second)
		if n := sent.total.Load(); n < 2_490_000 || n > 2_510_000 || len(done) != 2 {
			t.Errorf("sent %d bytes and %d responses in 25 s", n, len(done))
		}
		start := time.Now()
		if err := limit.wait(ctx, false, 1000, &sent); err != nil || time.Since(start) > time.Second/5 {
			t.Errorf("a small response waited %v for bulk data: %v", time.Since(start), err)
		}
		limit.setRate(0)
		time.Sleep(time.Second / 5)
		if len(done) != cap(done) {
			t.Errorf("%d responses were sent after the limit was lifted", len(done))
		}
	})
}

func TestTraceLogKeepsTheNewestAndTheSlowest(t *testing.T) {
	var log traceLog
	now := time.Unix(1e9, 0)
	add := func(ino cfs.Ino, took time.Duration) {
		now = now.Add(100 * time.Millisecond)
		log.add("west", "east", stream.Event{Ino: ino, Committed: now.Add(-took), Received: now, Copied: now, Applied: now})
	}
	add(1, time.Minute)
	const last = 3 * newestEvents
	for ino := cfs.Ino(2); ino <= last; ino++ {
		add(ino, time.Microsecond)
	}
	find := func(within time.Duration, newest bool) []*event {
		return log.find(&wirepb.ReplicationTraceFilter{WithinMs: uint64(within.Milliseconds()), Limit: 2, Newest: newest}, now)
	}
	if got := find(time.Hour, true); len(got) != 2 || got[0].Ino != last || got[1].Ino != last-1 {
		t.Errorf("newest: %v", got)
	}
	slowest := find(time.Hour, false)[0]
	if slowest.Ino != 1 || find(time.Minute, false)[0].Ino == 1 {
		t.Errorf("slowest: %v", slowest)
	}
	if got := log.find(&wirepb.ReplicationTraceFilter{Id: slowest.id, Limit: 2}, now); len(got) != 1 || got[0] != slowest {
		t.Errorf("by ID: %v", got)
	}
	kept := len(log.newest)
	for _, w := range log.windows {
		kept += len(w.slowest)
	}
	if kept > newestEvents+traceWindows*slowestEvents {
		t.Errorf("%d events are kept", kept)
	}
}

// FuzzPeerMessages checks that nothing that the peer reports can crash the status.
func FuzzPeerMessages(f *testing.F) {
	syncing := idle(1)
	syncing.status.Inbox.Sync, syncing.failure = &repl.Sync{Done: 1}, "\x1b[2J"
	f.Add(repl.Encode(idle(1)))
	f.Add(repl.Encode(syncing))
	s := joined(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodeTrace(b)
		peer, err := decodeReport(b)
		if err != nil {
			return
		}
		var o observations
		o.setPeer(peer, time.Now(), true)
		if lead := o.clockLead(time.Now(), 0); lead < 0 {
			t.Errorf("clock lead %v", lead)
		}
		_ = s.checkPeer(link.Peer{Site: "west"}, peer)
		status := situation{settings: s, own: idle(0), peer: peer}.status(&meter{average: 1}, &meter{average: 1})
		if text := status.Alarm + status.LastError; printable.Escape(text) != text {
			t.Errorf("unsafe text %q", text)
		}
	})
}
