package topology

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxDevices bounds the devices of one node.
	maxDevices = 256
	// maxFills bounds the filling slots of one node whose progress is tracked.
	maxFills = 4096
)

// heartbeat is a node's last report. It is immutable.
type heartbeat struct {
	received time.Time
	node     cfs.Node
	key      string // of its certificate
	devices  []cfs.Device
	fills    map[slotID]uint64 // bytes copied so far
	identity []byte            // cluster identity of the devices; empty if they are unbound
	// overhead is the bytes of each device that record headers take.
	overhead map[cfs.DeviceID]uint64
	keys     *wirepb.KeyReport // nil from an older server
	// diskBytes is the size of the metadata disk. It is zero from a server without a replica.
	diskBytes uint64
}

// slotID identifies a slot of a placement group.
type slotID struct {
	pg   cfs.PGID
	slot int
}

// Heartbeat records a server's heartbeat, and wakes the control loop if the map must change.
func (s *Service) Heartbeat(m *wirepb.Heartbeat, from *wire.Peer) error {
	hb, err := decodeHeartbeat(m, from)
	if err != nil {
		return err
	}
	return s.record(hb)
}

// decodeHeartbeat decodes and validates a heartbeat.
func decodeHeartbeat(m *wirepb.Heartbeat, from *wire.Peer) (*heartbeat, error) {
	node, err := wire.NodeFromPB(m.Node)
	if err != nil {
		return nil, err
	}
	if from == nil || from.NodeID != node.ID {
		return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "node %d does not match the connection's node", node.ID)
	}
	if len(node.Domain) > cfs.MaxDomain {
		return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "the failure domain is longer than %d bytes", cfs.MaxDomain)
	}
	if len(m.Devices) > maxDevices {
		return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "%d devices exceed the limit of %d", len(m.Devices), maxDevices)
	}
	hb := &heartbeat{received: time.Now(), node: node, key: from.Key, identity: m.Identity, keys: m.Keys, diskBytes: m.MetadataDiskBytes, overhead: map[cfs.DeviceID]uint64{}}
	for _, pb := range m.Devices {
		dev, err := wire.DeviceFromPB(pb)
		if err != nil {
			return nil, err
		}
		if dev.ID.Node() != node.ID {
			return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "node %d reports device %s of another node", node.ID, dev.ID)
		}
		hb.devices, hb.overhead[dev.ID] = append(hb.devices, dev), pb.Overhead
	}
	hb.fills = make(map[slotID]uint64, min(len(m.Fills), maxFills))
	for _, f := range m.Fills[:min(len(m.Fills), maxFills)] {
		hb.fills[slotID{cfs.PGID(f.Pg), int(f.Slot)}] = f.DoneBytes
	}
	return hb, nil
}

// record stores a heartbeat. It rejects a removed node, and devices that conflict with the map.
func (s *Service) record(hb *heartbeat) error {
	if s.log.Map().CA != "" && !s.log.Roster().Knows(s.log.Map(), hb.node.ID) {
		return control.UnknownNode("heartbeat", hb.node.ID)
	}
	if own := s.log.Map().Identity; len(hb.identity) > 0 && !slices.Equal(hb.identity, own[:]) {
		return cfs.Errorf("heartbeat", cfs.WrongCluster, "the devices of node %d belong to another cluster with the same name", hb.node.ID)
	}
	for _, known := range s.log.Map().Devices {
		for _, dev := range hb.devices {
			if dev.ID == known.ID && dev.UUID != known.UUID {
				return cfs.Errorf("heartbeat", cfs.Conflict, "device %s has UUID %s, but the cluster map records %s", dev.ID, dev.UUID, known.UUID)
			}
			if dev.ID != known.ID && dev.UUID == known.UUID {
				return cfs.Errorf("heartbeat", cfs.Conflict, "device %s has UUID %s, which belongs to device %s", dev.ID, dev.UUID, known.ID)
			}
		}
	}
	s.mu.Lock()
	s.heartbeats[hb.node.ID] = hb
	s.mu.Unlock()
	if len(s.mapChanges(s.log.Map())) > 0 {
		s.cfg.Wake()
	}
	return nil
}

// lastHeartbeat returns a node's last heartbeat, or nil.
func (s *Service) lastHeartbeat(id cfs.NodeID) *heartbeat {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.heartbeats[id]
}

// WithUsage returns a copy of m with the fields that change too often to be replicated: each
// device's used bytes, and its position in the garbage-collection queue.
func (s *Service) WithUsage(m *cfs.Map) *cfs.Map {
	out := *m
	out.Devices = slices.Clone(m.Devices)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range out.Devices {
		dev := &out.Devices[i]
		if hb := s.heartbeats[dev.ID.Node()]; hb != nil {
			for _, v := range hb.devices {
				if v.ID == dev.ID {
					dev.Used, dev.FeedPos = v.Used, max(dev.FeedPos, v.FeedPos)
				}
			}
		}
	}
	return &out
}

// SmallestDisk returns the size of the smallest disk under a replica, or zero if one is not known.
func (s *Service) SmallestDisk() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	smallest := uint64(math.MaxUint64)
	for _, m := range s.log.Roster().Members {
		hb := s.heartbeats[m.ID]
		if hb == nil {
			return 0
		}
		smallest = min(smallest, hb.diskBytes)
	}
	return smallest
}

// KeyReports returns each server's master keys, sorted by ID. A silent server has no report.
func (s *Service) KeyReports() []*wirepb.ServerKeys {
	ids := slices.Collect(maps.Keys(s.log.Roster().Addrs))
	for _, node := range s.log.Map().Nodes {
		ids = append(ids, node.ID)
	}
	slices.Sort(ids)
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []*wirepb.ServerKeys
	for _, id := range slices.Compact(ids) {
		server := &wirepb.ServerKeys{Node: uint32(id)}
		if hb := s.heartbeats[id]; hb != nil && min(time.Since(hb.received), time.Since(s.listeningSince)) <= s.cfg.NodeTimeout {
			server.Report = cmp.Or(hb.keys, &wirepb.KeyReport{})
		}
		list = append(list, server)
	}
	return list
}

// Overhead returns the bytes that record headers take on a device, or zero if that is unknown.
func (s *Service) Overhead(id cfs.DeviceID) uint64 {
	if hb := s.lastHeartbeat(id.Node()); hb != nil {
		return hb.overhead[id]
	}
	return 0
}
