package raftmeta

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/timekeeper"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// manualClock is a wall clock that only the test moves.
type manualClock struct{ ns atomic.Int64 }

func (c *manualClock) Now() time.Time { return time.Unix(0, c.ns.Load()) }

func (c *manualClock) set(hour, minute int) {
	c.ns.Store(time.Date(2030, 1, 2, hour, minute, 0, 0, time.UTC).UnixNano())
}

// newVolumeCluster starts voters at the level of volumes.
func newVolumeCluster(t testing.TB, voters int, adjust func(*Config)) *cluster {
	c := newCluster(t, voters, adjust)
	c.wait("the feature level", func() bool {
		n := c.leader().node
		_, err := n.own(t.Context(), cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel})
		list, _ := volumes.List(n.raftLog)
		return err == nil && len(list) > 0
	})
	return c
}

func (c *cluster) tryVolumeOp(ops ...cfs.Op) (*cfs.Reply, error) {
	var m wirepb.Reply
	if err := c.call(wire.OpVolumes, wire.CommandToPB(&cfs.Command{Ops: ops}), &m); err != nil {
		return nil, err
	}
	return wire.ReplyFromPB(&m)
}

func (c *cluster) volumeOp(op cfs.Op) *cfs.Reply {
	c.t.Helper()
	r, err := c.tryVolumeOp(op)
	if err != nil {
		c.t.Fatalf("%v: %v", op.Kind, err)
	}
	return r
}

// newVolume creates a volume in the root directory.
func (c *cluster) newVolume(name string, quota cfs.Quota) cfs.Ino {
	c.t.Helper()
	c.volumeOp(cfs.Op{Kind: cfs.OpSetVolume, Dir: cfs.RootIno, Name: name, Exclusive: true, Quota: quota})
	return c.mustQuery(cfs.Query{Kind: cfs.QueryLookup, Dir: cfs.RootIno, Name: name}).Attr.Ino
}

func (c *cluster) mustQuery(q cfs.Query) *cfs.Answer {
	c.t.Helper()
	a, err := c.query(&q)
	if err != nil || a.Kind != cfs.KindOK {
		c.t.Fatalf("%v: %v %+v", q.Kind, err, a)
	}
	return a
}

// endSession ends a session of the test, which would not answer the leader.
func (c *cluster) endSession(s cfs.SessionID) {
	c.t.Helper()
	c.wait("the session to end", func() bool {
		_, err := c.leader().node.own(c.t.Context(), cfs.Op{Kind: cfs.OpExpireSession, Sess: s})
		return err == nil
	})
}

func (c *cluster) awaitSnapshots(dir cfs.Ino, want ...string) {
	c.t.Helper()
	c.wait("the snapshots "+strings.Join(want, " "), func() bool {
		got := c.mustQuery(cfs.Query{Kind: cfs.QuerySnapshots, Ino: dir}).Snapshots
		return slices.EqualFunc(got, want, func(s cfs.Snapshot, name string) bool { return s.Name == name })
	})
}

// Otherwise a snapshot of an idle cluster would wait for the lease time after an election.
func TestLeaderWithoutSessionsHasNoGracePeriod(t *testing.T) {
	inBubble(t, testLeaderWithoutSessionsHasNoGracePeriod)
}

func testLeaderWithoutSessionsHasNoGracePeriod(t *testing.T) {
	if !newCluster(t, 1, nil).leader().node.leading.Load().leases.settled.Load() {
		t.Error("the leader waits for leases that no session can have")
	}
}

func TestRepeatedVolumeRequests(t *testing.T) { inBubble(t, testRepeatedVolumeRequests) }

func testRepeatedVolumeRequests(t *testing.T) {
	c := newVolumeCluster(t, 1, nil)
	dir := c.newVolume("v", cfs.Quota{})
	for _, tc := range []struct {
		op    cfs.Op
		again cfs.Kind
	}{
		{cfs.Op{Kind: cfs.OpSetVolume, Dir: dir, Name: "inner", Exclusive: true}, cfs.Exists},
		{cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Quota: cfs.Quota{Bytes: 1}}, cfs.KindOK},
		{cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"}, cfs.Exists},
		{cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: dir, Name: "s"}, cfs.NotFound},
		{cfs.Op{Kind: cfs.OpRemoveVolume, Ino: dir}, cfs.NotFound},
	} {
		if first, second := c.volumeOp(tc.op).Kind, c.volumeOp(tc.op).Kind; first != cfs.KindOK || second != tc.again {
			t.Errorf("%v: %v and then %v, want success and then %v", tc.op.Kind, first, second, tc.again)
		}
	}
	for want, ops := range map[string][]cfs.Op{
		"does not change a volume": {{Kind: cfs.OpReap}},
		"exceed the limit of 1":    {{Kind: cfs.OpRemoveVolume, Ino: dir}, {Kind: cfs.OpReap}},
		"not a volume":             {{Kind: cfs.OpSetVolume, Ino: dir}},
		"has been removed":         {{Kind: cfs.OpCreateSnapshot, Ino: dir + 1000, Name: "s"}},
	} {
		if _, err := c.tryVolumeOp(ops...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", ops[0].Kind, err, want)
		}
	}
	if sessions := c.mustQuery(cfs.Query{Kind: cfs.QuerySessions}).Sessions; len(sessions) != 0 {
		t.Errorf("sessions left behind: %+v", sessions)
	}
}

func TestSchedulesAcrossLeaders(t *testing.T) { inBubble(t, testSchedulesAcrossLeaders) }

func testSchedulesAcrossLeaders(t *testing.T) {
	var clock manualClock
	clock.set(9, 10)
	c := newVolumeCluster(t, 3, func(cfg *Config) { cfg.Clock = &clock })
	dir := c.newVolume("v", cfs.Quota{})
	const manual, day = "h-2029-01-01T00-00-00Z", "h-2030-01-02T"
	c.volumeOp(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: manual, NewName: "h"})
	hourly := cfs.Op{Kind: cfs.OpSetSchedule, Ino: dir, Name: "h", Index: uint64(time.Hour), Flags: 2}
	c.volumeOp(hourly)
	c.awaitSnapshots(dir, manual, day+"09-10-00Z")
	clock.set(10, 0)
	c.awaitSnapshots(dir, manual, day+"09-10-00Z", day+"10-00-00Z")

	c.crash(c.leader())
	clock.set(10, 30)
	next := c.leader().node
	time.Sleep(3 * controlInterval) // The new leader runs the schedules.
	if failures := next.Status().ScheduleFailures; len(failures) > 0 {
		t.Fatal(failures)
	}
	c.awaitSnapshots(dir, manual, day+"09-10-00Z", day+"10-00-00Z")
	clock.set(15, 5) // Missed intervals are not made up.
	c.awaitSnapshots(dir, manual, day+"10-00-00Z", day+"15-05-00Z")
	clock.set(12, 0) // A clock that steps back stops only the deletions, until a reset.
	c.awaitSnapshots(dir, manual, day+"10-00-00Z", day+"12-00-00Z", day+"15-05-00Z")
	if _, err := next.own(t.Context(), cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelSafeguards}); err != nil {
		t.Fatal(err)
	}
	if _, err := timekeeper.Reset(t.Context(), next.raftLog, next.clock); err != nil {
		t.Fatal(err)
	}
	clock.set(12, 1)
	c.awaitSnapshots(dir, manual, day+"12-00-00Z", day+"15-05-00Z")
	hourly.Flags = 1
	c.volumeOp(hourly)
	c.awaitSnapshots(dir, manual, day+"12-00-00Z")
}

func TestScheduleOfRemovedDirectory(t *testing.T) { inBubble(t, testScheduleOfRemovedDirectory) }

func testScheduleOfRemovedDirectory(t *testing.T) {
	var clock manualClock
	clock.set(9, 0)
	c := newVolumeCluster(t, 1, func(cfg *Config) { cfg.Clock = &clock })
	dir := c.newVolume("v", cfs.Quota{})
	const name = "d-2030-01-02T09-00-00Z"
	c.volumeOp(cfs.Op{Kind: cfs.OpSetSchedule, Ino: dir, Name: "d", Index: uint64(24 * time.Hour), Flags: 1})
	c.awaitSnapshots(dir, name)
	s := c.session()
	c.volumeOp(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: dir, Name: name})
	r, err := c.command(&cfs.Command{Session: s, Seq: 1, Ops: []cfs.Op{{Kind: cfs.OpRmdir, Dir: cfs.RootIno, Name: "v"}}})
	if err != nil || r.Kind != cfs.KindOK {
		t.Fatalf("rmdir: %v %+v", err, r)
	}
	c.endSession(s)
	clock.set(9, 1)
	c.wait("the schedule to go", func() bool { return len(c.mustQuery(cfs.Query{Kind: cfs.QuerySchedules}).Schedules) == 0 })
}

// The schedule waits for a dead session, which only the control loop can expire.
func TestScheduleOutwaitsDeadSession(t *testing.T) { inBubble(t, testScheduleOutwaitsDeadSession) }

func testScheduleOutwaitsDeadSession(t *testing.T) {
	var clock manualClock
	clock.set(9, 0)
	c := newVolumeCluster(t, 1, func(cfg *Config) {
		cfg.Clock, cfg.SessionTimeout, cfg.LeaseTime = &clock, time.Second, 500*time.Millisecond
	})
	c.session()
	c.volumeOp(cfs.Op{Kind: cfs.OpSetSchedule, Ino: cfs.RootIno, Name: "h", Index: uint64(time.Hour), Flags: 1})
	c.awaitSnapshots(cfs.RootIno, "h-2030-01-02T09-00-00Z")
}

func TestVolumeMetrics(t *testing.T) { inBubble(t, testVolumeMetrics) }

func testVolumeMetrics(t *testing.T) {
	reg := prometheus.NewRegistry()
	metrics := NewMetrics(reg)
	c := newVolumeCluster(t, 1, func(cfg *Config) { cfg.Metrics = metrics })
	dir := c.newVolume("v", cfs.Quota{Bytes: 5000})
	c.volumeOp(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"})
	families, err := reg.Gather()
	got := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			if len(m.Label) == 1 && m.Label[0].GetName() == "volume" && m.Label[0].GetValue() == "1" {
				got[strings.TrimPrefix(f.GetName(), "claudefs_volume_")] = m.GetGauge().GetValue()
			}
		}
	}
	if err != nil || len(got) != 4 || got["quota_bytes"] != 5000 || got["used_inodes"] != 1 || got["snapshots"] != 1 {
		t.Errorf("metrics = %v, %v", got, err)
	}
}
