package topology

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestStateAfterSilence(t *testing.T) {
	const timeout = time.Minute
	const up, suspect, down, out = cfs.StateUp, cfs.StateSuspect, cfs.StateDown, cfs.StateOut
	for _, test := range []struct {
		name      string
		current   cfs.State
		received  time.Duration // ago; 0: never
		listening time.Duration
		node      cfs.State
		device    cfs.State
	}{
		{"heard just now", up, 1, time.Hour, up, up},
		{"suspect and heard", suspect, 1, time.Hour, up, up},
		{"down and heard", down, 1, time.Hour, up, up},
		{"out and heard", out, 1, time.Hour, out, up}, // only a device returns by itself
		{"silent for a while", up, 40 * time.Second, time.Hour, suspect, suspect},
		{"still silent", suspect, 50 * time.Second, time.Hour, suspect, suspect},
		{"silent too long", suspect, 2 * timeout, time.Hour, down, down},
		{"silent too long at once", up, 2 * timeout, time.Hour, down, down},
		{"down and silent for a while", down, 40 * time.Second, time.Hour, down, down},
		{"out and silent", out, 2 * timeout, time.Hour, out, out},
		{"new leader", up, 0, time.Second, up, up},
		{"new leader, suspect before", suspect, 0, time.Second, suspect, suspect},
		{"new leader, not heard for a while", up, 0, 40 * time.Second, suspect, suspect},
		{"new leader, not heard too long", up, 0, 2 * timeout, down, down},
		{"leader stalled", up, 2 * timeout, time.Second, up, up},
		{"leader stalled, and a while more", up, 2 * timeout, 40 * time.Second, suspect, suspect},
	} {
		id := cfs.MakeDeviceID(1, 0)
		now := time.Now()
		s := New(nil, nil, Config{NodeTimeout: timeout})
		s.listeningSince = now.Add(-test.listening)
		if test.received > 0 {
			s.heartbeats[1] = &heartbeat{received: now.Add(-test.received), node: cfs.Node{ID: 1, State: up}, devices: []cfs.Device{{ID: id, State: up}}}
		}
		m := &cfs.Map{Nodes: []cfs.Node{{ID: 1, State: test.current}}, Devices: []cfs.Device{{ID: id, State: test.current}}}
		node, device := test.current, test.current
		for _, op := range s.mapChanges(m) {
			if op.Kind == cfs.OpSetNode {
				node = op.Node.State
			} else {
				device = op.Device.State
			}
		}
		if node != test.node || device != test.device {
			t.Errorf("%s: node %v, device %v, want %v and %v", test.name, node, device, test.node, test.device)
		}
	}
	// A device that its node reports down stays so while the node is silent for a while.
	id := cfs.MakeDeviceID(1, 0)
	s := New(nil, nil, Config{NodeTimeout: timeout})
	s.listeningSince = time.Now().Add(-40 * time.Second)
	m := &cfs.Map{Nodes: []cfs.Node{{ID: 1, State: up}}, Devices: []cfs.Device{{ID: id, State: down}}}
	if ops := s.mapChanges(m); len(ops) != 1 || ops[0].Kind != cfs.OpSetNode {
		t.Errorf("a device that was down: %+v", ops)
	}
}

func TestStallDoesNotCountAsDownTime(t *testing.T) {
	s := New(nil, nil, Config{NodeTimeout: time.Minute})
	id, since := cfs.MakeDeviceID(1, 0), time.Now().Add(-time.Hour)
	s.downSince[id] = since
	s.DiscountStall(10 * time.Minute)
	if got := s.downSince[id].Sub(since); got != 10*time.Minute {
		t.Errorf("down for %v less", got)
	}
	if time.Since(s.listeningSince) > time.Minute {
		t.Error("the timers did not restart")
	}
}

// A reported queue position never replaces a higher replicated one.
func TestWithUsage(t *testing.T) {
	s := New(nil, nil, Config{NodeTimeout: time.Minute})
	first, second := cfs.MakeDeviceID(1, 0), cfs.MakeDeviceID(1, 1)
	s.heartbeats[1] = &heartbeat{devices: []cfs.Device{{ID: first, Used: 5, FeedPos: 9}, {ID: second, FeedPos: 2}}}
	m := &cfs.Map{Devices: []cfs.Device{{ID: first, FeedPos: 1}, {ID: second, FeedPos: 3}}}
	out := s.WithUsage(m)
	if x, y := out.Devices[0], out.Devices[1]; x.Used != 5 || x.FeedPos != 9 || y.FeedPos != 3 || m.Devices[0].FeedPos != 1 {
		t.Errorf("%+v from %+v", out.Devices, m.Devices)
	}
}

func TestFailureDomainWaitsForItsLevel(t *testing.T) {
	s := New(nil, nil, Config{NodeTimeout: time.Minute})
	for _, id := range []cfs.NodeID{1, 2} {
		s.heartbeats[id] = &heartbeat{received: time.Now(), node: cfs.Node{ID: id, Domain: "rack-1"}}
	}
	for level, want := range map[cfs.Level]int{cfs.LevelScale - 1: 0, cfs.LevelScale: 2} {
		ops := s.mapChanges(&cfs.Map{Level: level, Nodes: []cfs.Node{{ID: 1, State: cfs.StateUp}}})
		labelled := slices.DeleteFunc(ops, func(op cfs.Op) bool { return op.Node.Domain != "rack-1" })
		if len(labelled) != want {
			t.Errorf("at level %d, %d nodes are labelled, want %d", level, len(labelled), want)
		}
	}
}

// A device that is left out takes no writes until it has a sixteenth free. That is worth it only if
// live devices have the space to go on without it.
func TestSilentNodesSpaceLeavesNoDeviceOut(t *testing.T) {
	const timeout, capacity = time.Minute, 1 << 30
	for silence, wantFull := range map[time.Duration]bool{0: true, 2 * timeout: false} {
		s, m := New(nil, nil, Config{NodeTimeout: timeout}), &cfs.Map{}
		add := func(id cfs.NodeID, used uint64, silence time.Duration) {
			node := cfs.Node{ID: id, State: cfs.StateUp}
			device := cfs.Device{ID: cfs.MakeDeviceID(id, 0), State: cfs.StateUp, Capacity: capacity, Used: used}
			s.heartbeats[id] = &heartbeat{received: time.Now().Add(-silence), node: node, devices: []cfs.Device{device}}
			m.Nodes, m.Devices = append(m.Nodes, node), append(m.Devices, device)
		}
		add(1, capacity-capacity/256, 0)
		add(2, 0, silence)
		if full := slices.ContainsFunc(s.mapChanges(m), func(op cfs.Op) bool { return op.Device.Full }); full != wantFull {
			t.Errorf("the empty node is silent for %v: the other device is left out: %t, want %t", silence, full, wantFull)
		}
	}
}
