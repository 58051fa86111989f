package hostwatch

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// tick is the pause between two pings of a server, and their timeout.
	tick           = 2 * time.Second
	ticksPerWindow = 5
	// pinged is the number of servers that each one pings. With two, a slow server cannot make
	// another one look slow.
	pinged = 2
	// minUnits is the least work from which a drive's speed is computed.
	minUnits = 8
	// A server is loaded if its goroutines wake up late by loadedLag, or if its drives do loadedUnits
	// of work in a window. That many can fill half of a link of 1 Gbit/s.
	loadedLag   = 2 * time.Millisecond
	loadedUnits = 2000
	// A sync of the Raft log counts as one more for each syncUnitBytes that it covers.
	syncUnitBytes = 256 << 10
)

// Config connects a Monitor to its server.
type Config struct {
	Self    cfs.NodeID
	DataDir string
	Map     func() *cfs.Map
	Logs    func() map[cfs.DeviceID]*nvme.Log
	Ping    func(ctx context.Context, addr string) error
}

// Monitor holds the figures of one server. It is safe for concurrent use.
type Monitor struct {
	cfg      Config
	volatile string
	inFlight atomic.Int32 // shard requests

	mu        sync.Mutex
	reads     figure
	syncs     figure // of the Raft log
	drives    map[cfs.DeviceID]*drive
	peers     []*peer
	loadedFor int // the number of windows until the last loaded one is in no figure
}

type drive struct {
	figure
	log   *nvme.Log
	busy  time.Duration // as of its last window
	units uint64
}

type peer struct {
	figure
	id   cfs.NodeID
	addr string
}

// New returns a Monitor without figures.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg, volatile: volatileStorage(cfg.DataDir)} }

// Begin notes the start of a shard request, and returns the argument for End.
func (m *Monitor) Begin() (began time.Time) {
	if m.inFlight.Add(1) == 1 {
		return time.Now()
	}
	return time.Time{}
}

// End notes the end of a shard request. read is set for a successful read.
func (m *Monitor) End(began time.Time, read bool) {
	m.inFlight.Add(-1)
	if read && !began.IsZero() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.reads.observe(time.Since(began))
	}
}

// ObserveSync notes a sync of the Raft log. Load makes syncs larger, so their size is factored out.
func (m *Monitor) ObserveSync(took time.Duration, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.syncs.observe(took / time.Duration(1+max(bytes, 0)/syncUnitBytes))
}

// Run measures until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	for {
		peers := m.choosePeers()
		var lag time.Duration
		for range ticksPerWindow {
			due := time.Now().Add(tick)
			if ctxtime.Sleep(ctx, tick) != nil {
				return
			}
			lag += time.Since(due) / ticksPerWindow
			for _, p := range peers {
				m.ping(ctx, p)
			}
		}
		m.closeWindow(lag)
	}
}

// choosePeers selects the servers that follow this one in the ring of node IDs.
func (m *Monitor) choosePeers() (peers []*peer) {
	self := m.cfg.Self
	nodes := slices.DeleteFunc(slices.Clone(m.cfg.Map().Nodes), func(n cfs.Node) bool { return n.ID == self || n.State != cfs.StateUp })
	// The differences wrap around, so lower IDs come last.
	slices.SortFunc(nodes, func(a, b cfs.Node) int { return cmp.Compare(a.ID-self, b.ID-self) })
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range nodes[:min(pinged, len(nodes))] {
		p := &peer{id: n.ID, addr: n.Addr}
		if i := slices.IndexFunc(m.peers, func(p *peer) bool { return p.id == n.ID }); i >= 0 {
			p.figure = m.peers[i].figure
		}
		peers = append(peers, p)
	}
	m.peers = peers
	return peers
}

func (m *Monitor) ping(ctx context.Context, p *peer) {
	ctx, cancel := context.WithTimeout(ctx, tick)
	defer cancel()
	began := time.Now()
	if m.cfg.Ping(ctx, p.addr) == nil { // Other checks report an unreachable server.
		m.mu.Lock()
		defer m.mu.Unlock()
		p.observe(time.Since(began))
	}
}

func (m *Monitor) closeWindow(lag time.Duration) {
	logs := m.cfg.Logs()
	m.mu.Lock()
	defer m.mu.Unlock()
	drives, work := map[cfs.DeviceID]*drive{}, uint64(0)
	for id, log := range logs {
		d := m.drives[id]
		if d == nil || d.log != log {
			d = &drive{log: log}
		}
		drives[id] = d
		if busy, units := log.Work(); units-d.units >= minUnits {
			work += units - d.units
			d.observe((busy - d.busy) / time.Duration(units-d.units))
			d.closeWindow(lag)
			d.busy, d.units = busy, units
		}
	}
	m.drives = drives
	m.reads.closeWindow(lag)
	m.syncs.closeWindow(lag)
	for _, p := range m.peers {
		p.closeWindow(lag)
	}
	m.loadedFor = max(0, m.loadedFor-1)
	if lag >= loadedLag || work >= loadedUnits {
		m.loadedFor = windows
	}
}

// Report adds the figures to an inspection that already lists the devices.
func (m *Monitor) Report(reply *wirepb.InspectReply) {
	m.mu.Lock()
	defer m.mu.Unlock()
	reply.Host = &wirepb.HostReport{VolatileStorage: []byte(m.volatile), ReadNs: m.reads.nanoseconds(), Loaded: m.loadedFor > 0}
	reply.Host.SyncNs = m.syncs.nanoseconds()
	for _, p := range m.peers {
		reply.Host.RoundTrips = append(reply.Host.RoundTrips, &wirepb.RoundTrip{Node: uint32(p.id), Ns: p.nanoseconds()})
	}
	for _, info := range reply.Devices {
		if d := m.drives[cfs.DeviceID(info.Id)]; d != nil {
			info.ServiceNs = d.nanoseconds()
		}
	}
}
