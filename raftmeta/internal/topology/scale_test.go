package topology

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// countingLog keeps its map in memory, as the real log does, and counts views of the state.
type countingLog struct {
	*controltest.Log
	m     *cfs.Map
	views int
}

func (l *countingLog) Map() *cfs.Map { return l.m }

func (l *countingLog) View(fn func(fsm.Reader) error) error {
	l.views++
	return l.Log.View(fn)
}

func (l *countingLog) Propose(ctx context.Context, ops ...cfs.Op) (*cfs.Reply, error) {
	defer func() { l.m = l.Log.Map() }()
	return l.Log.Propose(ctx, ops...)
}

// farm is a service whose nodes have joined, in up to ten racks.
type farm struct {
	*Service
	t          testing.TB
	state      *countingLog
	heartbeats []*wirepb.Heartbeat
	wakes      int
}

func newFarm(t testing.TB, nodes, devices int) *farm {
	log := controltest.New(t)
	f := &farm{t: t, state: &countingLog{Log: log, m: log.Map()}}
	f.Service = New(f.state, nil, Config{
		NodeID: 1, NodeTimeout: time.Hour, OutAfter: time.Hour, Logger: slog.New(slog.DiscardHandler), Now: time.Now,
		Wake: func() { f.wakes++ }, Applied: log.Applied, Unreachable: func() [][]cfs.NodeID { return nil },
	})
	for i := range nodes {
		id := cfs.NodeID(i + 1)
		m := &wirepb.Heartbeat{Node: wire.NodeToPB(cfs.Node{ID: id, Addr: fmt.Sprint("n", id), State: cfs.StateUp, Domain: fmt.Sprint("rack-", i%10)})}
		for slot := range devices {
			m.Devices = append(m.Devices, wire.DeviceToPB(cfs.Device{
				ID: cfs.MakeDeviceID(id, uint16(slot)), UUID: cfs.UUID{byte(id), byte(slot)}, State: cfs.StateUp, Capacity: 30e12,
			}))
		}
		f.heartbeats = append(f.heartbeats, m)
		f.beat(i)
	}
	for len(f.state.m.Devices) < nodes*devices {
		f.must(f.UpdateNodes(t.Context()))
	}
	return f
}

func (f *farm) must(err error) {
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *farm) beat(i int) {
	f.must(f.Heartbeat(f.heartbeats[i], &wire.Peer{NodeID: cfs.NodeID(i + 1)}))
}

func (f *farm) round() {
	ctx := f.t.Context()
	f.must(errors.Join(f.UpdateNodes(ctx), f.RaiseRedundancy(ctx), f.Maintain(ctx), f.MarkOut(ctx), f.Place(ctx)))
}

// run runs ten rounds a second, with heartbeats.
func (f *farm) run(seconds int) {
	for i := range 10 * seconds {
		time.Sleep(100 * time.Millisecond)
		f.beat(i % len(f.heartbeats))
		f.round()
	}
}

func (f *farm) commit(op cfs.Op) {
	if r, err := f.state.Propose(f.t.Context(), op); err != nil || r.Kind != cfs.KindOK {
		f.t.Fatal(r, err)
	}
}

// allocated returns the bytes that one of 100 calls of fn allocates.
func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 100 {
		fn()
	}
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) / 100
}

func TestRequestAllocationsDoNotGrowWithTheCluster(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	testkit.Bubble(t, func(t *testing.T) {
		small, large := newFarm(t, 1, 6), newFarm(t, 200, 6)
		for name, request := range map[string]func(*farm){
			"heartbeat": func(f *farm) { f.beat(0) },
			"map":       func(f *farm) { f.WithUsage(f.state.m) },
		} {
			cost := func(f *farm) uint64 {
				request(f)
				return allocated(func() { request(f) })
			}
			if a, b := cost(small), cost(large); b > a+a/4+256 {
				t.Errorf("a %s takes %d bytes at 6 devices, and %d at 1,200", name, a, b)
			}
		}
	})
}

func TestHeartbeatWakesOnlyForItsOwnChanges(t *testing.T) {
	f := newFarm(t, 3, 2)
	f.wakes = 0
	f.heartbeats[1].Devices[0].Full = true
	for i, want := range []int{0, 1, 1} {
		if f.beat(i); f.wakes != want {
			t.Errorf("%d wakes after node %d, want %d", f.wakes, i+1, want)
		}
	}
}

func TestCachedUsageFollowsReports(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFarm(t, 3, 2)
		f.WithUsage(f.state.m)
		f.heartbeats[0].Devices[0].Used = 7
		f.beat(0)
		time.Sleep(time.Millisecond)
		if d := f.WithUsage(f.state.m).Devices[0]; d.Used != 7 {
			t.Errorf("device %+v", d)
		}
	})
}

func TestIdlePlanningReadsNothing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFarm(t, 10, 2)
		f.run(2)
		f.state.views = 0
		if f.run(10); f.state.views > 0 || len(f.state.m.Groups) == 0 {
			t.Errorf("%d views of the state, with %d groups", f.state.views, len(f.state.m.Groups))
		}
	})
}

func TestOnlyUrgentChangesArePlannedAtOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFarm(t, 10, 12)
		f.run(3)
		f.state.views = 0
		for range 20 {
			f.commit(cfs.Op{Kind: cfs.OpSetGroups, Groups: f.state.m.Groups[:1], MapVersion: f.state.m.Version})
			f.round()
		}
		if f.state.views > 1 {
			t.Errorf("%d rounds for 20 changes of a group", f.state.views)
		}
		f.heartbeats[0].Devices = f.heartbeats[0].Devices[1:]
		f.beat(0)
		f.round()
		if slices.ContainsFunc(f.state.m.Groups, func(g cfs.PG) bool {
			return g.Writable && slices.Contains(g.Slots, cfs.Slot{Device: cfs.MakeDeviceID(1, 0)})
		}) {
			t.Error("a failed device is still in a writable group")
		}
	})
}

func TestScheduleRepeatsOnlyForNewInputs(t *testing.T) {
	var p planSchedule
	in, usage := planInputs{m: &cfs.Map{}}, []cfs.GroupUsage{{PG: 1}}
	for _, step := range []struct {
		name   string
		change func()
		plan   bool
	}{
		{"first round", func() {}, true},
		{"no change", func() {}, false},
		{"unrelated command", func() { in.applied++ }, false},
		{"write", func() { in.applied, usage = in.applied+1, []cfs.GroupUsage{{PG: 1, Stripes: 1}} }, true},
		{"report", func() { in.reports++ }, true},
		{"partition", func() { in.unreachable = [][]cfs.NodeID{{1}} }, true},
		{"map", func() { in.m = &cfs.Map{Version: 1} }, true},
		{"failed round", p.repeatLater, true},
		{"no change again", func() {}, false},
	} {
		step.change()
		if _, plan, _ := p.begin(in, func() ([]cfs.GroupUsage, error) { return usage, nil }); plan != step.plan {
			t.Errorf("%s: plan = %v", step.name, plan)
		}
	}
}

func BenchmarkIdleCluster(b *testing.B) {
	for _, nodes := range []int{3, 100} {
		f := newFarm(b, nodes, 12)
		f.round()
		for name, fn := range map[string]func(){"heartbeat": func() { f.beat(0) }, "round": f.round, "map": func() { f.WithUsage(f.state.m) }} {
			b.Run(fmt.Sprintf("%s/%dx12", name, nodes), func(b *testing.B) {
				for b.Loop() {
					fn()
				}
			})
		}
	}
}
