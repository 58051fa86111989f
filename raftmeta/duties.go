package raftmeta

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/mapdelta"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/backups"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/nameindex"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Bounds of one round of duties.
const (
	reapsARound = 16
	// maxBeatDevices bounds the devices of one node.
	maxBeatDevices = 256
	// maxBeatFills bounds the slots that one node reports to be filling; of others the progress is not known.
	maxBeatFills = 4096
)

// duties are the leader's: they watch sessions and nodes, whose heartbeats are
// soft state of this leader alone, and propose what follows from them. They
// begin when the leader has applied all that came before its term, with every
// timer restarted, and end with its leadership.
type duties struct {
	n          *Node
	loop       *control.Loop
	ended      <-chan struct{}
	cancel     context.CancelFunc
	waits      *lockWaits
	inlineFull atomic.Bool
	leases     *leases
	sessions   sessionKeeper
	keys       *sessionKeys
	ledger     *ledger
	gateways   gatewayTable
	mapEncoder mapdelta.Encoder
	backups    *backups.Service
	names      *nameindex.Index
	keyChange  chanlock.Mutex // held while a data key is added or wrapped

	syncs   atomic.Int32 // calls of syncSessions that are waiting
	volumes *volumes.Service

	mu      sync.Mutex
	hearing time.Time // since when without a break: silence before it is ours (monotonic, as all times here)
	beats   map[cfs.NodeID]*beat

	// Of run alone.
	planned   uint64                     // map version from which the last planning started
	plannedAt time.Time                  // when it started
	settled   bool                       // every voter was heard of, or had the time
	down      map[cfs.DeviceID]time.Time // since when, as far as this leader knows
	recorded  map[cfs.DeviceID]time.Time // when the progress of a job was
}

// beat is a node's last heartbeat.
type beat struct {
	heard   time.Time
	node    cfs.Node
	devices []cfs.Device
	fills   map[slotOf]uint64 // bytes that are there
	bound   []byte            // cluster identity of the devices; empty if they are unbound
	// overhead is the bytes of each device that record headers take.
	overhead map[cfs.DeviceID]uint64
	keys     *wirepb.KeyReport // nil from an older server
	// diskBytes is the size of the metadata disk. It is zero from a server without a replica.
	diskBytes uint64
}

// slotOf names a slot of a group.
type slotOf struct {
	pg   cfs.PGID
	slot int
}

// beginDuties runs in the loop, so no session is opened or ended meanwhile.
func (l *loop) beginDuties() error {
	n := l.n
	ctx, cancel := context.WithCancel(context.Background())
	d := &duties{n: n, hearing: time.Now(), ended: ctx.Done(), cancel: cancel, waits: newLockWaits(),
		beats: map[cfs.NodeID]*beat{}, down: map[cfs.DeviceID]time.Time{}, recorded: map[cfs.DeviceID]time.Time{}}
	err := n.state.view(func(v kv.View) error {
		open, err := fsm.Sessions(v)
		var writers []cfs.SessionID
		for _, s := range open {
			if !isService(s.Name) {
				writers = append(writers, s.ID)
			}
		}
		d.keys = newSessionKeys(open)
		d.ledger = newLedger(writers, d.measureSpace, d.sessions.isOpen)
		d.leases = newLeases(n, l.hard.GetTerm(), open, d.ended)
		d.leases.isBackground = d.sessions.isRestriper
		d.sessions.n, d.sessions.leases, d.sessions.ledger = n, d.leases, d.ledger
		return errors.Join(err, d.sessions.load(v, open))
	})
	if err != nil {
		cancel()
		return err
	}
	d.backups = backups.New(n.raftLog, backups.Config{
		NodeID: n.cfg.NodeID, Site: n.cfg.Site, Term: l.hard.GetTerm(), Now: n.cfg.Clock.Now,
		MasterKeys: n.cfg.MasterKeys, ReadTimeout: n.cfg.backupReadTimeout, Logger: n.log,
	})
	d.volumes = volumes.New(n.raftLog, volumes.Config{
		Now: n.cfg.Clock.Now, PollInterval: dutyInterval, SessionTimeout: n.cfg.SessionTimeout,
		Metrics: n.metrics.volumes, Logger: n.log,
	})
	d.names = n.newNameIndex(d.ended)
	d.loop = control.NewLoop(ctx, control.LoopConfig{
		Interval: min(dutyInterval, n.cfg.NodeTimeout/4, n.cfg.SessionTimeout/4),
		MaxDelay: n.cfg.NodeTimeout / 4, OnStall: d.hearAnew, Logger: n.log,
	})
	n.duties.Store(d)
	n.background.Go(func() { d.backups.Run(ctx) })
	work := []func(context.Context) error{d.sessions.tick, d.updateNodes, d.adoptMasterKey, d.raiseRedundancy, d.retire, d.place, d.workMembers, d.reap, d.measureLeases}
	n.background.Go(func() { d.loop.Run(work...) })
	n.background.Go(func() { d.volumes.Run(ctx) })
	return nil
}

// isService reports whether a session is a server's restriper or replicator, which has no open
// files, leases or dirty data. Those of the previous leader have usually died with it, and a new
// leader must not wait for their sessions to expire.
func isService(name string) bool {
	return strings.HasPrefix(name, cfs.RestriperName) || strings.HasPrefix(name, cfs.ReplicatorName)
}

func (l *loop) endDuties() {
	if d := l.n.duties.Swap(nil); d != nil {
		d.cancel()
	}
}

// hearAnew restarts every timer after this process itself was held up: what it did not
// hear meanwhile says nothing of the others. Devices were not down for that time either.
func (d *duties) hearAnew(late time.Duration) {
	d.n.log.Warn("leader stalled; restarting the timeouts of nodes and sessions", "stall", late)
	for id, since := range d.down {
		d.down[id] = since.Add(late)
	}
	d.sessions.restartTimers()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hearing = time.Now()
}

// silentLocked is how long a peer last heard at t has been silent while this leader was listening.
func (d *duties) silentLocked(t time.Time) time.Duration {
	return min(time.Since(t), time.Since(d.hearing))
}

// noteSessions follows sessions that were opened or ended.
func (d *duties) noteSessions(changes []sessionChange) {
	if len(changes) > 0 {
		d.keys.note(changes)
		d.leases.note(changes)
		d.gateways.forget(changes)
	}
	for _, c := range changes {
		if c.ended {
			d.sessions.remove(c.id)
		} else {
			d.sessions.add(c.id, c.name, false)
		}
	}
}

// decodeBeat checks a node's heartbeat.
func decodeBeat(m *wirepb.Heartbeat, from *wire.Peer) (*beat, error) {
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
	if len(m.Devices) > maxBeatDevices {
		return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "%d devices exceed the limit of %d", len(m.Devices), maxBeatDevices)
	}
	b := &beat{heard: time.Now(), node: node, bound: m.Identity, keys: m.Keys, diskBytes: m.MetadataDiskBytes, overhead: map[cfs.DeviceID]uint64{}}
	for _, pb := range m.Devices {
		dev, err := wire.DeviceFromPB(pb)
		if err != nil {
			return nil, err
		}
		if dev.ID.Node() != node.ID {
			return nil, cfs.Errorf("heartbeat", cfs.BadRequest, "node %d reports device %s of another node", node.ID, dev.ID)
		}
		b.devices, b.overhead[dev.ID] = append(b.devices, dev), pb.Overhead
	}
	b.fills = make(map[slotOf]uint64, min(len(m.Fills), maxBeatFills))
	for _, f := range m.Fills[:min(len(m.Fills), maxBeatFills)] {
		b.fills[slotOf{cfs.PGID(f.Pg), int(f.Slot)}] = f.DoneBytes
	}
	return b, nil
}

// hearNode restarts a node's timer, unless one of its devices is not the one
// that the cluster knows under its id, or the node's certificate is of one that the cluster has forgotten.
func (d *duties) hearNode(b *beat) error {
	if d.n.Map().CA != "" && !d.n.Knows(b.node.ID) {
		return control.UnknownNode("heartbeat", b.node.ID)
	}
	if own := d.n.Map().Identity; len(b.bound) > 0 && !slices.Equal(b.bound, own[:]) {
		return cfs.Errorf("heartbeat", cfs.WrongCluster, "the devices of node %d belong to another cluster with the same name", b.node.ID)
	}
	for _, known := range d.n.Map().Devices {
		for _, dev := range b.devices {
			if dev.ID == known.ID && dev.UUID != known.UUID {
				return cfs.Errorf("heartbeat", cfs.Conflict, "device %s has UUID %s, but the cluster map records %s", dev.ID, dev.UUID, known.UUID)
			}
			if dev.ID != known.ID && dev.UUID == known.UUID {
				return cfs.Errorf("heartbeat", cfs.Conflict, "device %s has UUID %s, which belongs to device %s", dev.ID, dev.UUID, known.ID)
			}
		}
	}
	d.mu.Lock()
	d.beats[b.node.ID] = b
	d.mu.Unlock()
	if len(d.changes(d.n.Map())) > 0 {
		d.loop.Wake()
	}
	return nil
}

// heard is what the leader knows of the nodes at a moment.
type heard struct {
	beats   map[cfs.NodeID]*beat
	since   time.Time // silence before it is the leader's own
	now     time.Time
	timeout time.Duration
}

// alive is the last heartbeat of a node that is not silent, nil for another.
func (h *heard) alive(id cfs.NodeID) *beat {
	if b := h.beats[id]; b != nil && h.now.Sub(b.heard) <= h.timeout/2 {
		return b
	}
	return nil
}

// fading is the state of a node that is not alive, or of a device of it.
func (h *heard) fading(id cfs.NodeID, have cfs.State) cfs.State {
	silent := h.now.Sub(h.since)
	if b := h.beats[id]; b != nil {
		silent = min(silent, h.now.Sub(b.heard))
	}
	switch {
	case silent > h.timeout:
		return cfs.StateDown
	case silent > h.timeout/2 && have == cfs.StateUp:
		return cfs.StateSuspect
	}
	return have
}

// changes are the operations that bring the map to what the heartbeats say.
func (d *duties) changes(m *cfs.Map) []cfs.Op {
	h := &heard{now: time.Now(), timeout: d.n.cfg.NodeTimeout}
	d.mu.Lock()
	h.beats, h.since = maps.Clone(d.beats), d.hearing
	d.mu.Unlock()
	var ops []cfs.Op
	node := func(n cfs.Node) { ops = append(ops, cfs.Op{Kind: cfs.OpSetNode, Node: n}) }
	device := func(v cfs.Device) { ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: v}) }
	known := map[cfs.NodeID]bool{}
	for _, have := range m.Nodes {
		known[have.ID] = true
		want := have
		if b := h.alive(have.ID); b != nil {
			want.Addr, want.Domain = b.node.Addr, b.domain(m)
			want.State = cfs.StateUp
		} else {
			want.State = h.fading(have.ID, have.State)
		}
		if have.State == cfs.StateOut {
			want.State = cfs.StateOut // only an administrator brings it back
		}
		if want != have {
			node(want)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(h.beats)) {
		if b := h.alive(id); b != nil && !known[id] {
			node(cfs.Node{ID: id, Addr: b.node.Addr, State: cfs.StateUp, Domain: b.domain(m)})
		}
	}
	knownDevice, uneven := map[cfs.DeviceID]bool{}, h.hasRoom()
	for _, have := range m.Devices {
		knownDevice[have.ID] = true
		want := have
		switch b := h.alive(have.ID.Node()); {
		case have.State == cfs.StateOut:
			if back := b.wanted(have); !have.Draining && back.State == cfs.StateUp {
				want = back
			}
		case b != nil:
			want = b.wanted(have)
			want.Full = want.Full || uneven && b.exhausted(have)
		default:
			want.State = h.fading(have.ID.Node(), have.State)
		}
		if want != have {
			device(want)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(h.beats)) {
		if b := h.alive(id); b != nil {
			for _, v := range b.devices {
				if !knownDevice[v.ID] {
					device(cfs.Device{ID: v.ID, UUID: v.UUID, State: reported(v.State), Capacity: v.Capacity, Full: v.Full})
				}
			}
		}
	}
	return ops[:min(len(ops), fsm.MaxOps)]
}

// domain returns the failure domain that the map should record for the node.
func (b *beat) domain(m *cfs.Map) string {
	if m.Level < cfs.LevelScale {
		return ""
	}
	return b.node.Domain
}

// reported is a device's state as its node says it; silence means up.
func reported(s cfs.State) cfs.State {
	if s == 0 {
		return cfs.StateUp
	}
	return s
}

// wanted is what the map should say of a device whose node is alive: without the
// heartbeat (nil) nobody has it.
func (b *beat) wanted(have cfs.Device) cfs.Device {
	want := have
	want.State = cfs.StateDown // unless the node has it
	if b == nil {
		return want
	}
	for _, v := range b.devices {
		if v.ID == have.ID {
			want.State, want.Capacity, want.Full = reported(v.State), v.Capacity, v.Full
		}
	}
	return want
}

func (d *duties) updateNodes(ctx context.Context) error {
	ops := d.changes(d.n.Map())
	if len(ops) == 0 {
		return nil
	}
	for _, op := range ops {
		if op.Kind == cfs.OpSetNode {
			d.n.log.Info("node changed", "id", op.Node.ID, "addr", op.Node.Addr, "state", op.Node.State.String(), "failure_domain", op.Node.Domain)
		} else {
			d.n.log.Info("device changed", "id", op.Device.ID.String(), "state", op.Device.State.String(), "capacity_bytes", op.Device.Capacity)
		}
	}
	if !fsm.Formed(d.n.Map().Nodes) {
		level := d.initialLevel(ctx)
		ops = slices.Concat(level, d.firstDataKey(level), ops)
		ops = ops[:min(len(ops), fsm.MaxOps)]
	}
	return control.Commit(ctx, d.n.raftLog, ops...)
}

func (d *duties) settles() bool {
	d.mu.Lock()
	heard, patience := len(d.beats), time.Since(d.hearing)
	d.mu.Unlock()
	if patience > d.n.cfg.NodeTimeout {
		return true
	}
	return heard >= d.n.roster.Load().Voters() && len(d.changes(d.n.Map())) == 0
}

// reap works off queued deletions, some at a time.
func (d *duties) reap(ctx context.Context) error {
	for range reapsARound {
		var u fsm.Usage
		err := d.n.state.view(func(v kv.View) (err error) {
			u, err = fsm.ReadUsage(v)
			return err
		})
		if err != nil {
			return err
		}
		d.inlineFull.Store(u.InlineFull || d.n.disk.nearly.Load())
		if !u.Reapable {
			return d.adjustInlineLimit(ctx, u.InlineBytes)
		}
		if err := control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpReap}); err != nil {
			return err
		}
	}
	return nil
}

// withReported is a copy of m with what the devices' nodes last said that no change of the
// map tells of: their use, and how far they have followed the delete feed.
func (d *duties) withReported(m *cfs.Map) *cfs.Map {
	out := *m
	out.Devices = slices.Clone(m.Devices)
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range out.Devices {
		dev := &out.Devices[i]
		if b := d.beats[dev.ID.Node()]; b != nil {
			for _, v := range b.devices {
				if v.ID == dev.ID {
					dev.Used, dev.FeedPos = v.Used, max(dev.FeedPos, v.FeedPos)
				}
			}
		}
	}
	return &out
}
