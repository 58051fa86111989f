package topology

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func newTestService(t *testing.T) *Service {
	log := controltest.New(t)
	return New(log, nil, Config{
		NodeID: 1, NodeTimeout: 4 * time.Second, OutAfter: time.Minute, Logger: slog.New(slog.DiscardHandler),
		Wake: func() {}, Applied: log.Applied, Unreachable: func() [][]cfs.NodeID { return nil },
	})
}

// runFor runs one round a second, in which the given nodes report one device each.
func runFor(t *testing.T, s *Service, seconds int, nodes ...cfs.NodeID) {
	t.Helper()
	for range seconds {
		for _, id := range nodes {
			device := cfs.Device{ID: cfs.MakeDeviceID(id, 0), UUID: cfs.UUID{byte(id)}, State: cfs.StateUp, Capacity: 1 << 30}
			m := &wirepb.Heartbeat{
				Node:    wire.NodeToPB(cfs.Node{ID: id, Addr: fmt.Sprintf("n%d:1", id), State: cfs.StateUp}),
				Devices: []*wirepb.Device{wire.DeviceToPB(device)},
			}
			if err := s.Heartbeat(m, &wire.Peer{NodeID: id}); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(s.UpdateNodes(t.Context()), s.MarkOut(t.Context()), s.Place(t.Context())); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
	}
}

func TestSilentDeviceLeavesTheWritableGroups(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := newTestService(t)
		runFor(t, s, 1, 1, 2, 3)
		for _, step := range []struct {
			seconds  int
			state    cfs.State
			writable bool
		}{{1, cfs.StateUp, true}, {2, cfs.StateSuspect, true}, {2, cfs.StateDown, false}, {61, cfs.StateOut, false}} {
			runFor(t, s, step.seconds, 1, 2)
			m := s.log.Map()
			device := m.Devices[2]
			writable := slices.ContainsFunc(m.Groups, func(g cfs.PG) bool {
				return g.Writable && slices.Contains(g.Slots, cfs.Slot{Device: device.ID})
			})
			if device.State != step.state || writable != step.writable {
				t.Errorf("state %v, writable %v, want %+v", device.State, writable, step)
			}
		}
	})
}

func TestHeartbeatRequiresEnrolment(t *testing.T) {
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	log := controltest.New(t)
	log.MustCommit(cfs.Op{Kind: cfs.OpSetCA, CA: ca}, cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 4, State: cfs.StateDown}})
	s := New(log, nil, Config{NodeTimeout: time.Hour, Wake: func() {}})
	for id, want := range map[cfs.NodeID]cfs.Kind{4: cfs.KindOK, 9: cfs.Denied} {
		if err := s.record(&heartbeat{received: time.Now(), node: cfs.Node{ID: id}}); cfs.KindOf(err) != want {
			t.Errorf("heartbeat of node %d: %v, want %v", id, err, want)
		}
	}
}

func TestSetSharedWritesKeepsOtherSettings(t *testing.T) {
	s := newTestService(t)
	want := s.log.Map().Settings
	for _, step := range []struct {
		mode     string
		kind     cfs.Kind
		buffered bool
	}{{"buffered", cfs.KindOK, true}, {"buffered", cfs.KindOK, true}, {"", cfs.Invalid, true}, {"immediate", cfs.KindOK, false}} {
		_, err := s.Execute(t.Context(), &Request{verb: wire.VerbSharedWritesSet, text: step.mode})
		if want.BufferSharedWrites = step.buffered; cfs.KindOf(err) != step.kind || s.log.Map().Settings != want {
			t.Errorf("%+v: settings %+v, error %v", step, s.log.Map().Settings, err)
		}
	}
}
