package topology

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// UpdateNodes is the task that records the state of nodes and devices in the map. Its first command
// also initializes a new cluster.
func (s *Service) UpdateNodes(ctx context.Context) error {
	ops := s.mapChanges(s.log.Map())
	if len(ops) == 0 {
		return nil
	}
	for _, op := range ops {
		if op.Kind == cfs.OpSetNode {
			s.cfg.Logger.Info("node changed", "id", op.Node.ID, "addr", op.Node.Addr, "state", op.Node.State.String(), "failure_domain", op.Node.Domain)
		} else {
			s.cfg.Logger.Info("device changed", "id", op.Device.ID.String(), "state", op.Device.State.String(), "capacity_bytes", op.Device.Capacity)
		}
	}
	if !fsm.Formed(s.log.Map().Nodes) {
		ops = append(s.initialLevel(ctx), ops...)
		ops = ops[:min(len(ops), fsm.MaxOps)]
	}
	return control.Commit(ctx, s.log, ops...)
}

// mapChanges returns the operations that make m agree with the heartbeats.
func (s *Service) mapChanges(m *cfs.Map) []cfs.Op {
	l := &liveness{now: time.Now(), timeout: s.cfg.NodeTimeout}
	s.mu.Lock()
	l.heartbeats, l.since = maps.Clone(s.heartbeats), s.listeningSince
	s.mu.Unlock()
	uneven := l.hasSpace()
	s.hadSpace.Store(uneven)
	return l.changes(m, uneven)
}

// changes is mapChanges for these heartbeats. If uneven is set, exhausted devices count as full.
func (l *liveness) changes(m *cfs.Map, uneven bool) []cfs.Op {
	var ops []cfs.Op
	node := func(n cfs.Node) { ops = append(ops, cfs.Op{Kind: cfs.OpSetNode, Node: n}) }
	device := func(v cfs.Device) { ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: v}) }
	known := map[cfs.NodeID]bool{}
	for _, current := range m.Nodes {
		known[current.ID] = true
		want := current
		if hb := l.alive(current.ID); hb != nil {
			want.Addr, want.Domain = hb.node.Addr, hb.domain(m)
			want.State = cfs.StateUp
		} else {
			want.State = l.stateAfterSilence(current.ID, current.State)
		}
		if current.State == cfs.StateOut {
			want.State = cfs.StateOut // only an administrator brings it back
		}
		if want != current {
			node(want)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(l.heartbeats)) {
		if hb := l.alive(id); hb != nil && !known[id] {
			node(cfs.Node{ID: id, Addr: hb.node.Addr, State: cfs.StateUp, Domain: hb.domain(m)})
		}
	}
	for _, current := range m.Devices {
		want := current
		switch hb := l.alive(current.ID.Node()); {
		case current.State == cfs.StateOut:
			if back := hb.deviceState(current); !current.Draining && back.State == cfs.StateUp {
				want = back
			}
		case hb != nil:
			want = hb.deviceState(current)
			want.Full = want.Full || uneven && hb.exhausted(current)
		default:
			want.State = l.stateAfterSilence(current.ID.Node(), current.State)
		}
		if want != current {
			device(want)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(l.heartbeats)) {
		if hb := l.alive(id); hb != nil {
			for _, v := range hb.devices {
				if findDevice(m.Devices, v.ID) == nil {
					device(cfs.Device{ID: v.ID, UUID: v.UUID, State: reportedState(v.State), Capacity: v.Capacity, Full: v.Full})
				}
			}
		}
	}
	return ops[:min(len(ops), fsm.MaxOps)]
}

// startupOver reports whether all voters are in the map, or have had the time to report.
func (s *Service) startupOver() bool {
	s.mu.Lock()
	reporting, waited := len(s.heartbeats), time.Since(s.listeningSince)
	s.mu.Unlock()
	if waited > s.cfg.NodeTimeout {
		return true
	}
	return reporting >= s.log.Roster().Voters() && len(s.mapChanges(s.log.Map())) == 0
}

// liveness is a snapshot of the heartbeats.
type liveness struct {
	heartbeats map[cfs.NodeID]*heartbeat
	since      time.Time // earlier silence does not count
	now        time.Time
	timeout    time.Duration
}

// alive returns a node's last heartbeat if the node is alive, and otherwise nil.
func (l *liveness) alive(id cfs.NodeID) *heartbeat {
	if hb := l.heartbeats[id]; hb != nil && l.now.Sub(hb.received) <= l.timeout/2 {
		return hb
	}
	return nil
}

// stateAfterSilence returns the next state of a silent node, or of one of its devices.
func (l *liveness) stateAfterSilence(id cfs.NodeID, current cfs.State) cfs.State {
	silent := l.now.Sub(l.since)
	if hb := l.heartbeats[id]; hb != nil {
		silent = min(silent, l.now.Sub(hb.received))
	}
	switch {
	case silent > l.timeout:
		return cfs.StateDown
	case silent > l.timeout/2 && current == cfs.StateUp:
		return cfs.StateSuspect
	}
	return current
}

// hasSpace reports whether the devices of the live nodes together have enough free space to go on
// without those that are exhausted. A silent node's space cannot stand in for theirs.
func (l *liveness) hasSpace() bool {
	var free, capacity uint64
	for id, hb := range l.heartbeats {
		if l.alive(id) == nil {
			continue
		}
		for _, v := range hb.devices {
			free, capacity = free+v.Capacity-min(v.Used, v.Capacity), capacity+v.Capacity
		}
	}
	return layout.WorthNarrowing(free, capacity)
}

// exhausted reports whether a device should be left out of writable groups. One that is left out
// stays so until it has a fair amount of room again.
func (hb *heartbeat) exhausted(current cfs.Device) bool {
	v := hb.device(current.ID)
	if v == nil || v.Capacity == 0 {
		return false
	}
	free := v.Capacity - min(v.Used, v.Capacity)
	staysOut := current.Full && !layout.WorthNarrowing(free, v.Capacity)
	return layout.BlocksWrites(free, v.Capacity) || staysOut
}

// domain returns the failure domain that the map should record for the node.
func (hb *heartbeat) domain(m *cfs.Map) string {
	if m.Level < cfs.LevelScale {
		return ""
	}
	return hb.node.Domain
}

// reportedState returns the state that a node has reported for a device. The default is up.
func reportedState(s cfs.State) cfs.State {
	if s == 0 {
		return cfs.StateUp
	}
	return s
}

// deviceState returns a device as the heartbeat describes it. If hb is nil, the device is down.
func (hb *heartbeat) deviceState(current cfs.Device) cfs.Device {
	want := current
	want.State = cfs.StateDown // unless the node reports it
	if v := hb.device(current.ID); v != nil {
		want.State, want.Capacity, want.Full = reportedState(v.State), v.Capacity, v.Full
	}
	return want
}

// MarkOut is the task that marks devices out after Config.OutAfter. A new leader restarts that
// timeout.
func (s *Service) MarkOut(ctx context.Context) error {
	defer s.publishOutages()
	var ops []cfs.Op
	for _, v := range s.log.Map().Devices {
		since, known := s.downSince[v.ID]
		switch {
		case v.State != cfs.StateDown:
			delete(s.downSince, v.ID)
		case !known:
			s.downSince[v.ID] = time.Now()
		case control.InMaintenance(s.log.Map(), v.ID.Node()):
		case time.Since(since) > s.cfg.OutAfter && len(ops) < fsm.MaxOps:
			s.cfg.Logger.Warn("device marked out because it has been down too long", "id", v.ID.String(), "down", time.Since(since))
			ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: placement.MarkOut(v)})
		}
	}
	if len(ops) == 0 {
		return nil
	}
	return control.Commit(ctx, s.log, ops...)
}
