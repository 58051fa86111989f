package topology

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sort"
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
	key      string            // of its certificate
	devices  []cfs.Device      // sorted by ID
	fills    map[slotID]uint64 // bytes copied so far
	identity []byte            // cluster identity of the devices; empty if they are unbound
	// overhead is the bytes of each device that record headers take.
	overhead map[cfs.DeviceID]uint64
	keys     *wirepb.KeyReport // nil from an older server
	// diskBytes is the size of the metadata disk. It is zero from a server without a replica.
	diskBytes uint64
	givesWay  bool // the server would replace the scheduled backups to free space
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
	hb.givesWay = m.BackupsGiveWay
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
	slices.SortFunc(hb.devices, func(a, b cfs.Device) int { return cmp.Compare(a.ID, b.ID) })
	hb.fills = make(map[slotID]uint64, min(len(m.Fills), maxFills))
	for _, f := range m.Fills[:min(len(m.Fills), maxFills)] {
		hb.fills[slotID{cfs.PGID(f.Pg), int(f.Slot)}] = f.DoneBytes
	}
	return hb, nil
}

// record stores a heartbeat. It rejects a removed node, and devices that conflict with the map. It
// reads only the node's own part of the map, unless the node has a new device.
func (s *Service) record(hb *heartbeat) error {
	m, id := s.log.Map(), hb.node.ID
	own := partOf(m, id)
	if m.CA != "" && !s.log.Roster().Knows(own, id) {
		return control.UnknownNode("heartbeat", id)
	}
	if len(hb.identity) > 0 && !slices.Equal(hb.identity, m.Identity[:]) {
		return cfs.Errorf("heartbeat", cfs.WrongCluster, "the devices of node %d belong to another cluster with the same name", id)
	}
	for _, dev := range hb.devices {
		if known := findDevice(own.Devices, dev.ID); known != nil {
			if dev.UUID != known.UUID {
				return cfs.Errorf("heartbeat", cfs.Conflict, "device %s has UUID %s, but the cluster map records %s", dev.ID, dev.UUID, known.UUID)
			}
		} else if i := slices.IndexFunc(m.Devices, func(d cfs.Device) bool { return d.UUID == dev.UUID }); i >= 0 {
			return cfs.Errorf("heartbeat", cfs.Conflict, "device %s has UUID %s, which belongs to device %s", dev.ID, dev.UUID, m.Devices[i].ID)
		}
	}
	s.mu.Lock()
	old := s.heartbeats[id]
	s.heartbeats[id] = hb
	s.mu.Unlock()
	if old == nil || !slices.Equal(old.devices, hb.devices) || !maps.Equal(old.fills, hb.fills) {
		s.reports.Add(1)
	}
	l := &liveness{heartbeats: map[cfs.NodeID]*heartbeat{id: hb}, now: hb.received, timeout: s.cfg.NodeTimeout}
	if len(l.changes(own, s.hadSpace.Load())) > 0 {
		s.cfg.Wake()
	}
	return nil
}

// partOf returns a map with the level of m, and with only one node and its devices. Like
// findDevice, it relies on the order of IDs in which the state machine lists them.
func partOf(m *cfs.Map, id cfs.NodeID) *cfs.Map {
	part := &cfs.Map{Level: m.Level}
	if i, ok := slices.BinarySearchFunc(m.Nodes, id, func(n cfs.Node, id cfs.NodeID) int { return cmp.Compare(n.ID, id) }); ok {
		part.Nodes = m.Nodes[i : i+1]
	}
	from := sort.Search(len(m.Devices), func(i int) bool { return m.Devices[i].ID.Node() >= id })
	to := sort.Search(len(m.Devices), func(i int) bool { return m.Devices[i].ID.Node() > id })
	part.Devices = m.Devices[from:to]
	return part
}

// findDevice returns a device of a list that is sorted by ID, or nil.
func findDevice(devices []cfs.Device, id cfs.DeviceID) *cfs.Device {
	if i := sort.Search(len(devices), func(i int) bool { return devices[i].ID >= id }); i < len(devices) && devices[i].ID == id {
		return &devices[i]
	}
	return nil
}

// device returns a reported device, or nil. hb may be nil.
func (hb *heartbeat) device(id cfs.DeviceID) *cfs.Device {
	if hb == nil {
		return nil
	}
	return findDevice(hb.devices, id)
}

// lastHeartbeat returns a node's last heartbeat, or nil.
func (s *Service) lastHeartbeat(id cfs.NodeID) *heartbeat {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.heartbeats[id]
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

// BackupsGiveWay reports whether a live server would replace the scheduled backups to free space.
func (s *Service) BackupsGiveWay() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, hb := range s.heartbeats {
		if hb.givesWay && time.Since(hb.received) <= s.cfg.NodeTimeout {
			return true
		}
	}
	return false
}

// Overhead returns the bytes that record headers take on a device, or zero if that is unknown.
func (s *Service) Overhead(id cfs.DeviceID) uint64 {
	if hb := s.lastHeartbeat(id.Node()); hb != nil {
		return hb.overhead[id]
	}
	return 0
}
