package raftmeta

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A node that is silent for a while is suspect, and its groups stay as they are.
func TestSuspectNode(t *testing.T) { inBubble(t, testSuspectNode) }

func testSuspectNode(t *testing.T) {
	c := newCluster(t, 3, func(cfg *Config) { cfg.NodeTimeout = 4 * time.Second })
	c.startBeats()
	leader := c.leader()
	c.wait("groups over all nodes", func() bool {
		all, using := writable(leader.node.Map(), 1)
		return all > 0 && all == using && len(leader.node.Map().Devices) == 6
	})
	gone := c.others(leader)[0]
	was, _ := writable(leader.node.Map(), gone.id)
	c.setMute(gone.id, true)
	c.wait("the node to be suspect", func() bool {
		m := leader.node.Map()
		n, d := stateOf(m, gone.id)
		if n == cfs.StateDown {
			t.Fatal("the node is down, and was never suspect")
		}
		if n != cfs.StateSuspect || d != cfs.StateSuspect {
			return false
		}
		if all, using := writable(m, gone.id); all != was || using == 0 {
			t.Errorf("%d groups take stripes, %d of them on the suspect node; there were %d", all, using, was)
		}
		return true
	})
	c.setMute(gone.id, false)
	c.wait("the node to be up", func() bool {
		n, d := stateOf(leader.node.Map(), gone.id)
		return n == cfs.StateUp && d == cfs.StateUp
	})
}

// storageCluster is a cluster whose device reports the test controls.
type storageCluster struct {
	*cluster
	t       *testing.T
	devices map[cfs.DeviceID]cfs.Device
	fills   map[cfs.NodeID][]*wirepb.Fill
	sess    cfs.SessionID
	seq     uint64
	ino     cfs.Ino
}

func newStorageCluster(t *testing.T, devices uint16, capacity uint64) *storageCluster {
	w := &storageCluster{t: t, devices: map[cfs.DeviceID]cfs.Device{}, fills: map[cfs.NodeID][]*wirepb.Fill{}}
	w.cluster = newCluster(t, 3, func(cfg *Config) {
		cfg.NodeTimeout = 2 * time.Second
		cfg.OutAfter, cfg.JobInterval = 300*time.Millisecond, 100*time.Millisecond
	})
	for n := cfs.NodeID(1); n <= 3; n++ {
		for slot := range devices {
			w.report(cfs.Device{ID: cfs.MakeDeviceID(n, slot), State: cfs.StateUp, Capacity: capacity})
		}
	}
	w.cluster.reports = func(n cfs.NodeID) (out []*wirepb.Device, fills []*wirepb.Fill) {
		for id, d := range w.devices {
			if id.Node() == n {
				out = append(out, wire.DeviceToPB(d))
			}
		}
		return out, w.fills[n]
	}
	w.startBeats()
	w.wait("groups over all devices", func() bool {
		m := w.Map()
		all, using := writable(m, 1)
		return all > 0 && using > 0 && len(m.Devices) == int(3*devices) && len(m.Groups) >= int(3*devices)
	})
	w.sess = w.session()
	w.seq = 1
	w.mustCreate(w.sess, 1, "a")
	a, err := w.query(&cfs.Query{Kind: cfs.QueryLookup, Dir: cfs.RootIno, Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	w.ino = a.Attr.Ino
	return w
}

// Map returns the leader's map.
func (w *storageCluster) Map() *cfs.Map { return w.leader().node.Map() }

// report sets a device's entry in its node's heartbeats.
func (w *storageCluster) report(d cfs.Device) {
	d.UUID = cfs.UUID{byte(d.ID.Node()), byte(d.ID.Slot()), 1}
	if w.cluster != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
	}
	w.devices[d.ID] = d
}

// store commits one stripe to each writable group that has the geometry and uses the device.
func (w *storageCluster) store(g cfs.Geometry, on cfs.DeviceID, size uint32) {
	w.t.Helper()
	stored := map[cfs.PGID]bool{}
	for again := true; again; {
		again = false
		for _, pg := range w.Map().Groups {
			uses := false
			for _, s := range pg.Slots {
				uses = uses || s.Device == on
			}
			if !pg.Writable || pg.Geometry != g || !uses || stored[pg.ID] {
				continue
			}
			w.seq++
			x := cfs.Extent{Off: w.seq << 22, Len: uint64(size), Kind: cfs.ExtentStripe, PG: pg.ID, Stripe: cfs.StripeID{Session: w.sess, Counter: w.seq}, StripeLen: size}
			r, err := w.command(&cfs.Command{Session: w.sess, Seq: w.seq, LowWater: w.seq, Ops: []cfs.Op{{Kind: cfs.OpWrite, Ino: w.ino, Extents: []cfs.Extent{x},
				Epochs: []cfs.PGEpoch{{PG: pg.ID, Epoch: pg.Epoch}}}}})
			if err != nil {
				w.t.Fatal(err)
			}
			if stored[pg.ID] = r.Kind == cfs.KindOK; r.Kind == cfs.StaleEpoch { // the groups have changed
				again = true
			} else if r.Kind != cfs.KindOK {
				w.t.Fatalf("write: %v", r.Kind)
			}
		}
	}
	if len(stored) == 0 {
		w.t.Fatalf("no group of %v takes stripes on %v", g, on)
	}
}

// completeFills reports every filling slot as complete, on behalf of the slot's node.
func (w *storageCluster) completeFills() (filled int) {
	w.t.Helper()
	for _, g := range w.Map().Groups {
		for _, s := range g.Slots {
			if !s.Filling {
				continue
			}
			cmd := &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpFillDone, Device: cfs.Device{ID: s.Device}, Groups: []cfs.PG{g}}}}
			m := w.members[s.Device.Node()-1]
			var reply wirepb.Reply
			_, err := m.pool.Call(w.t.Context(), w.leader().addr, wire.OpCommand, wire.CommandToPB(cmd), nil, &reply, nil)
			if err != nil {
				w.t.Fatalf("filling done: %v", err)
			}
			if cfs.Kind(reply.Kind) == cfs.KindOK {
				filled++
			}
			other := w.members[s.Device.Node()%3]
			if _, err := other.pool.Call(w.t.Context(), w.leader().addr, wire.OpCommand, wire.CommandToPB(cmd), nil, nil, nil); !errors.Is(err, cfs.BadRequest) {
				w.t.Errorf("completion of %v reported by node %d: %v", s.Device, other.id, err)
			}
		}
	}
	return filled
}

func (w *storageCluster) device(id cfs.DeviceID) cfs.Device {
	for _, d := range w.Map().Devices {
		if d.ID == id {
			return d
		}
	}
	return cfs.Device{}
}

func (w *storageCluster) job(id cfs.DeviceID) cfs.Job {
	for _, j := range w.Map().Jobs {
		if j.Device == id {
			return j
		}
	}
	return cfs.Job{}
}

// filling returns the number of filling slots, and how many of them have the given source.
func (w *storageCluster) filling(source cfs.DeviceID) (all, from int) {
	for _, g := range w.Map().Groups {
		for _, s := range g.Slots {
			if s.Filling {
				all++
				if s.Source == source {
					from++
				}
			}
		}
	}
	return all, from
}

func (w *storageCluster) admin(verb wire.Verb, id cfs.DeviceID, rate uint64, force bool) (string, error) {
	var m wirepb.AdminReply
	err := w.call(wire.OpAdmin, &wirepb.Admin{Verb: uint32(verb), Device: uint32(id), RateBytes: rate, Force: force}, &m)
	return m.Text, err
}

func (w *storageCluster) mustAdmin(verb wire.Verb, id cfs.DeviceID, rate uint64) {
	w.t.Helper()
	if text, err := w.admin(verb, id, rate, false); err != nil || !strings.Contains(text, id.String()) {
		w.t.Fatalf("verb %d: %q %v", verb, text, err)
	}
}

// awaitEqualStates polls until all replicas have the same state. A late heartbeat can still change
// it.
func (w *storageCluster) awaitEqualStates() {
	w.t.Helper()
	w.wait("equal states", func() bool {
		state := func(i int) string { hash, _ := dump(w.t, w.members[i].node); return hash }
		want := state(0)
		return state(1) == want && state(2) == want
	})
}

// checkReplicas runs a consistency check on every replica.
func (w *storageCluster) checkReplicas() {
	w.t.Helper()
	for _, m := range w.members {
		var r wirepb.CheckReply
		if _, err := w.pool.Call(w.t.Context(), m.addr, wire.OpCheckState, nil, nil, &r, nil); err != nil || r.Faults != 0 || r.Inodes != 2 || r.AppliedIndex == 0 {
			w.t.Errorf("state of node %d: %v %+v", m.id, err, &r)
		}
	}
}

// A failed device is marked out and rebuilt elsewhere. If it recovers, it returns empty.
func TestLostDeviceIsRebuilt(t *testing.T) { inBubble(t, testLostDeviceIsRebuilt) }

func testLostDeviceIsRebuilt(t *testing.T) {
	w := newStorageCluster(t, 3, 1<<30)
	lost := cfs.MakeDeviceID(3, 0)
	w.store(cfs.Geo4p2, lost, 1<<20)
	w.store(cfs.Geo1p2, lost, 4096)
	var st wirepb.StatusReply
	if _, err := w.pool.Call(t.Context(), w.seeds[0], wire.OpStatus, nil, nil, &st, nil); err != nil || len(st.Usage) < 2 || st.Usage[0].RawBytes == 0 {
		t.Errorf("status: %v, usage %v", err, st.Usage)
	}
	w.report(cfs.Device{ID: lost, State: cfs.StateDown, Capacity: 1 << 30})
	w.wait("the device to be out", func() bool { return w.device(lost).State == cfs.StateOut })
	w.wait("its slots to be filled", func() bool { all, from := w.filling(lost); return from > 0 && all == from })
	j := w.job(lost)
	if j.Kind != cfs.JobRebuild || j.State != cfs.JobRunning || j.TotalBytes == 0 || j.StartedNS == 0 {
		t.Errorf("job %+v", j)
	}
	// The nodes report their progress.
	half := j.TotalBytes / 2
	for _, g := range w.Map().Groups {
		for i, s := range g.Slots {
			if s.Filling && half > 0 {
				w.mu.Lock()
				n := s.Device.Node()
				w.fills[n] = append(w.fills[n], &wirepb.Fill{Pg: uint32(g.ID), Slot: uint32(i), DoneBytes: 4096})
				w.mu.Unlock()
			}
		}
	}
	w.wait("progress", func() bool { return w.job(lost).DoneBytes > 0 })
	w.wait("the job to be done", func() bool { w.completeFills(); return w.job(lost).State == cfs.JobDone })
	if j = w.job(lost); j.DoneBytes != j.TotalBytes || j.ChangedNS <= j.StartedNS {
		t.Errorf("job %+v", j)
	}
	if d := w.device(lost); d.State != cfs.StateOut {
		t.Errorf("device %+v", d)
	}
	for _, g := range w.Map().Groups {
		for _, s := range g.Slots {
			if s.Device == lost || s.Source == lost {
				t.Errorf("group %+v is on the lost device", g)
			}
		}
	}
	w.report(cfs.Device{ID: lost, State: cfs.StateUp, Capacity: 1 << 30})
	w.wait("the device to be up", func() bool { return w.device(lost).State == cfs.StateUp })
	w.awaitEqualStates()
	w.checkReplicas()
}

func TestDrain(t *testing.T) { inBubble(t, testDrain) }

func testDrain(t *testing.T) {
	w := newStorageCluster(t, 3, 1<<30)
	id, unknown := cfs.MakeDeviceID(2, 1), cfs.MakeDeviceID(9, 9)
	w.store(cfs.Geo4p2, id, 1<<20)
	for _, test := range []struct {
		name string
		verb wire.Verb
		id   cfs.DeviceID
		want cfs.Kind
	}{
		{"no such device", wire.VerbDeviceRemove, unknown, cfs.NotFound},
		{"no job", wire.VerbJobPause, id, cfs.NotFound},
		{"another server's verb", wire.VerbScrub, id, cfs.Unsupported},
		{"no verb", 99, id, cfs.Unsupported},
	} {
		if text, err := w.admin(test.verb, test.id, 0, false); !errors.Is(err, test.want) {
			t.Errorf("%s: %q %v, want %v", test.name, text, err, test.want)
		}
	}
	leader := w.leader()
	for _, m := range w.others(leader) {
		_, err := w.pool.Call(t.Context(), m.addr, wire.OpAdmin, &wirepb.Admin{Verb: uint32(wire.VerbDeviceRemove), Device: uint32(id)}, nil, nil, nil)
		var remote *wire.RemoteError
		if !errors.As(err, &remote) || remote.Kind != cfs.NotLeader || remote.Leader != leader.addr {
			t.Errorf("at a follower: %v", err)
		}
	}

	w.mustAdmin(wire.VerbDeviceRemove, id, 0)
	w.wait("slots to be filled", func() bool { _, from := w.filling(id); return from > 0 })
	d, j := w.device(id), w.job(id)
	if !d.Draining || d.State != cfs.StateUp || j.Kind != cfs.JobDrain || j.State != cfs.JobRunning || j.TotalBytes == 0 {
		t.Errorf("device %+v, job %+v", d, j)
	}
	if text, err := w.admin(wire.VerbDeviceRemove, id, 0, false); err != nil || !strings.Contains(text, "already") {
		t.Errorf("again: %q %v", text, err)
	}
	w.mustAdmin(wire.VerbJobRate, id, 12345)
	if j := w.job(id); j.RateBytes != 12345 {
		t.Errorf("job %+v", j)
	}
	w.mustAdmin(wire.VerbJobPause, id, 0)
	if text, err := w.admin(wire.VerbJobPause, id, 0, false); !errors.Is(err, cfs.Invalid) {
		t.Errorf("paused twice: %q %v", text, err)
	}
	if j := w.job(id); j.State != cfs.JobPaused {
		t.Errorf("job %+v", j)
	}
	w.mustAdmin(wire.VerbJobResume, id, 0)
	w.mustAdmin(wire.VerbJobCancel, id, 0)
	w.wait("the backfill to be cancelled", func() bool { all, _ := w.filling(id); return all == 0 })
	if d := w.device(id); d.Draining || d.State != cfs.StateUp {
		t.Errorf("device %+v", d)
	}
	if text, err := w.admin(wire.VerbJobResume, id, 0, false); !errors.Is(err, cfs.Invalid) {
		t.Errorf("resumed after it was cancelled: %q %v", text, err)
	}

	// The drain completes across a change of leader.
	w.mustAdmin(wire.VerbDeviceRemove, id, 0)
	w.crash(w.leader())
	w.wait("slots to be filled", func() bool { _, from := w.filling(id); return from > 0 })
	for _, m := range w.members {
		if m.node == nil {
			w.start(m, nil)
			w.beat(m)
		}
	}
	w.wait("the device to be empty", func() bool { w.completeFills(); return w.job(id).State == cfs.JobDone })
	w.wait("the device to be out", func() bool { return w.device(id).State == cfs.StateOut })
	if d := w.device(id); !d.Removed() {
		t.Errorf("device %+v", d)
	}
	w.report(cfs.Device{ID: id, State: cfs.StateUp, Capacity: 1 << 30})
	if d := w.device(id); !d.Removed() {
		t.Errorf("after a heartbeat of the removed device: device %+v", d)
	}
	w.awaitEqualStates()
	w.checkReplicas()
}

// Removing a device that the minimum redundancy needs requires force.
func TestRemoveTooMany(t *testing.T) { inBubble(t, testRemoveTooMany) }

func testRemoveTooMany(t *testing.T) {
	w := newStorageCluster(t, 1, 1<<30)
	if text, err := w.admin(wire.VerbDeviceRemove, cfs.MakeDeviceID(2, 0), 0, false); err != nil {
		t.Errorf("two nodes can still write 2+2: %q %v", text, err)
	}
	id := cfs.MakeDeviceID(1, 0)
	if text, err := w.admin(wire.VerbDeviceRemove, id, 0, false); !errors.Is(err, cfs.Invalid) || !strings.Contains(err.Error(), "too few") {
		t.Errorf("%q %v", text, err)
	}
	if text, err := w.admin(wire.VerbDeviceRemove, id, 0, true); err != nil {
		t.Errorf("%q %v", text, err)
	}
	w.wait("the device to be out", func() bool { return w.device(id).State == cfs.StateOut && w.job(id).State == cfs.JobDone })
	if text, err := w.admin(wire.VerbDeviceRemove, id, 0, true); err != nil || !strings.Contains(text, "already") {
		t.Errorf("again: %q %v", text, err)
	}
}

// A full device takes no new stripes until it has free space again.
func TestFullDevice(t *testing.T) { inBubble(t, testFullDevice) }

func testFullDevice(t *testing.T) {
	w := newStorageCluster(t, 3, 1<<30)
	id := cfs.MakeDeviceID(1, 2)
	uses := func() (n int) {
		for _, g := range w.Map().Groups {
			for _, s := range g.Slots {
				if g.Writable && s.Device == id {
					n++
				}
			}
		}
		return n
	}
	w.report(cfs.Device{ID: id, State: cfs.StateUp, Capacity: 1 << 30, Full: true})
	w.wait("no group on the full device", func() bool { all, _ := writable(w.Map(), 1); return w.device(id).Full && uses() == 0 && all > 0 })
	w.report(cfs.Device{ID: id, State: cfs.StateUp, Capacity: 1 << 30})
	w.wait("groups on the device", func() bool { return !w.device(id).Full && uses() > 0 })
}

// A new device receives slots from fuller ones.
func TestRebalance(t *testing.T) { inBubble(t, testRebalance) }

func testRebalance(t *testing.T) {
	const capacity = 16 << 20
	w := newStorageCluster(t, 2, capacity)
	for range 2 {
		w.store(cfs.Geo4p2, cfs.MakeDeviceID(1, 0), 2<<20) // 512 KiB per slot of six groups
	}
	added := cfs.MakeDeviceID(2, 2)
	w.report(cfs.Device{ID: added, State: cfs.StateUp, Capacity: capacity})
	w.wait("slots to be filled on the new device", func() bool {
		n := 0
		for _, g := range w.Map().Groups {
			for _, s := range g.Slots {
				if s.Filling && s.Device == added {
					n++
				}
			}
		}
		return n > 0 && n <= 4
	})
	if j := w.job(added); j.Kind != cfs.JobRebalance || j.State != cfs.JobRunning || j.TotalBytes == 0 {
		t.Errorf("job %+v", j)
	}
	w.wait("the job to be done", func() bool { w.completeFills(); return w.job(added).State == cfs.JobDone })
	for _, d := range w.Map().Devices {
		if d.ID != added && w.job(d.ID) != (cfs.Job{}) {
			t.Errorf("device %v has the job %+v", d.ID, w.job(d.ID))
		}
	}
	w.awaitEqualStates()
	w.checkReplicas()
}

func TestRebalanceAfterCancelledDrain(t *testing.T) { inBubble(t, testRebalanceAfterCancelledDrain) }

func testRebalanceAfterCancelledDrain(t *testing.T) {
	w := newStorageCluster(t, 3, 1<<30)
	id := cfs.MakeDeviceID(2, 1)
	w.store(cfs.Geo4p2, id, 1<<20)
	w.mustAdmin(wire.VerbDeviceRemove, id, 0)
	if text, err := w.admin(wire.VerbJobRebalance, id, 0, false); !errors.Is(err, cfs.Invalid) {
		t.Errorf("during the drain: %q, %v", text, err)
	}
	w.mustAdmin(wire.VerbJobCancel, id, 0)
	w.mustAdmin(wire.VerbJobRebalance, id, 0)
	w.wait("the rebalance to end", func() bool {
		w.completeFills()
		j := w.job(id)
		return j.Kind == cfs.JobRebalance && j.State == cfs.JobDone
	})
	w.checkReplicas()
}
