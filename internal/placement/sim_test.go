package placement_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidwall/btree"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const deviceBytes = 1_900_000_000_000

// memKV is an fsm.KV in memory.
type memKV struct{ rows btree.Map[string, []byte] }

func (kv *memKV) Get(k []byte) ([]byte, bool, error) {
	v, ok := kv.rows.Get(string(k))
	return v, ok, nil
}

func (kv *memKV) Set(k, v []byte) error {
	kv.rows.Set(string(k), slices.Clone(v))
	return nil
}

func (kv *memKV) Delete(k []byte) error {
	kv.rows.Delete(string(k))
	return nil
}

func (kv *memKV) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) (err error) {
	kv.rows.Ascend(string(lo), func(k string, v []byte) (more bool) {
		if hi == nil || k < string(hi) {
			more, err = fn([]byte(k), v)
		}
		return more && err == nil
	})
	return err
}

// sim runs the planner against the real state machine, which must accept every plan. It models the
// clients, which write equally to all writable groups, the servers' fills, and the restriper.
type sim struct {
	t       testing.TB
	rng     *rand.Rand
	machine fsm.Machine
	kv      *memKV
	index   uint64
	m       *cfs.Map
	raw     map[cfs.PGID]uint64 // bytes of shards
	// undeleted is what each device holds beyond its slots. If it is 0, devices report no usage.
	undeleted uint64

	received map[cfs.DeviceID]uint64 // bytes of completed fills
	changes  int                     // groups that plans have changed or created
	onRound  func()                  // called after each round of planning
}

// shape describes the nodes of a cluster. They are divided into racks in order.
type shape struct{ nodes, devices, racks int }

func (s shape) String() string { return fmt.Sprintf("%dx%d in %d racks", s.nodes, s.devices, s.racks) }

func newSim(t testing.TB, level cfs.Level, s shape) *sim {
	c := &sim{t: t, rng: rand.New(rand.NewPCG(1, 2)), kv: &memKV{}, raw: map[cfs.PGID]uint64{}}
	if err := fsm.Bootstrap(c.kv, "sim", 1); err != nil {
		t.Fatal(err)
	}
	c.apply(cfs.Op{Kind: cfs.OpSetLevel, Level: level})
	c.addNodes(s, deviceBytes)
	c.settle()
	return c
}

func (c *sim) apply(ops ...cfs.Op) {
	c.t.Helper()
	if len(ops) == 0 {
		return
	}
	for ops := range slices.Chunk(ops, fsm.MaxOps) {
		c.index++
		r, err := c.machine.Apply(c.kv, c.index, int64(c.index), &cfs.Command{Ops: ops})
		if err != nil {
			c.t.Fatal(err)
		}
		if r.Kind != cfs.KindOK {
			c.t.Fatalf("the state machine rejected %v: %v", ops[r.Failed].Kind, r.Kind)
		}
	}
	var err error
	if c.m, err = fsm.ReadMap(c.kv); err != nil {
		c.t.Fatal(err)
	}
	if c.undeleted > 0 {
		c.reportUsage()
	}
}

// reportUsage sets the used bytes of the devices, as their heartbeats would.
func (c *sim) reportUsage() {
	held := map[cfs.DeviceID]uint64{}
	for _, g := range c.m.Groups {
		for _, s := range g.Slots {
			if !s.Filling {
				held[s.Device] += c.slotBytes(&g)
			}
		}
	}
	for i := range c.m.Devices {
		d := &c.m.Devices[i]
		d.Used = min(d.Capacity, held[d.ID]+c.undeleted)
	}
}

func (c *sim) usage(pg cfs.PGID) cfs.GroupUsage {
	return cfs.GroupUsage{PG: pg, Stripes: min(c.raw[pg], 1), RawBytes: c.raw[pg]}
}

func (c *sim) slotBytes(g *cfs.PG) uint64 { return c.raw[g.ID] / uint64(len(g.Slots)) }

func rackName(i int, s shape) string {
	if s.racks == 0 {
		return ""
	}
	return fmt.Sprint("rack-", i*s.racks/s.nodes)
}

func (c *sim) addNodes(s shape, capacity uint64) {
	var ops []cfs.Op
	for i := range s.nodes {
		id := cfs.NodeID(len(c.m.Nodes) + i + 1)
		ops = append(ops, cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: id, State: cfs.StateUp, Domain: rackName(i, s)}})
		for slot := range s.devices {
			ops = append(ops, newDevice(cfs.MakeDeviceID(id, uint16(slot)), capacity))
		}
	}
	c.apply(ops...)
}

func newDevice(id cfs.DeviceID, capacity uint64) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: id, State: cfs.StateUp, Capacity: capacity}}
}

// setNodes gives a state to the nodes that match, and to their devices that are not removed.
func (c *sim) setNodes(state cfs.State, match func(cfs.Node) bool) {
	var ops []cfs.Op
	for _, n := range c.m.Nodes {
		if !match(n) {
			continue
		}
		n.State = min(state, cfs.StateDown)
		ops = append(ops, cfs.Op{Kind: cfs.OpSetNode, Node: n})
		for _, d := range c.m.Devices {
			if d.ID.Node() == n.ID && !d.Removed() {
				d.State = state
				ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: d})
			}
		}
	}
	c.apply(ops...)
}

func (c *sim) device(id cfs.DeviceID) cfs.Device {
	return c.m.Devices[slices.IndexFunc(c.m.Devices, func(d cfs.Device) bool { return d.ID == id })]
}

func (c *sim) job(id cfs.DeviceID) cfs.Job {
	if at := slices.IndexFunc(c.m.Jobs, func(j cfs.Job) bool { return j.Device == id }); at >= 0 {
		return c.m.Jobs[at]
	}
	return cfs.Job{}
}

// lose removes a failed device.
func (c *sim) lose(id cfs.DeviceID) {
	d := placement.MarkOut(c.device(id))
	d.Draining = true
	c.apply(cfs.Op{Kind: cfs.OpSetDevice, Device: d})
}

// drain starts to drain devices, as with --force.
func (c *sim) drain(ids ...cfs.DeviceID) {
	for _, id := range ids {
		d, j := c.device(id), cfs.Job{Device: id, Kind: cfs.JobDrain, State: cfs.JobRunning}
		d.Draining, j.TotalBytes = true, placement.JobBytes(c.m, c.usage, &j, nothingFilled)
		c.apply(cfs.Op{Kind: cfs.OpSetDevice, Device: d}, cfs.Op{Kind: cfs.OpSetJob, Job: j})
	}
}

func nothingFilled(cfs.PGID, int) uint64 { return 0 }

// plan does one round of the leader's planning. It reports whether the map changed.
func (c *sim) plan() bool {
	c.t.Helper()
	version := c.m.Version
	var ops []cfs.Op
	for _, change := range placement.PlanJobs(c.m, c.usage, nothingFilled) {
		ops = append(ops, change.Ops()...)
	}
	c.apply(ops...)
	if c.setGroups(placement.PlanGroups(c.m, c.usage)) {
		if again := placement.PlanGroups(c.m, c.usage); again != nil {
			c.t.Fatalf("a second plan changes %d more groups", len(again))
		}
	}
	c.setGroups(placement.PlanRebalance(c.m, c.usage))
	if drop := placement.DroppableGroups(c.m, c.usage); drop != nil {
		c.apply(cfs.Op{Kind: cfs.OpDropGroups, Groups: drop})
	}
	if c.onRound != nil {
		c.onRound()
	}
	return c.m.Version != version
}

func (c *sim) setGroups(groups []cfs.PG) bool {
	c.t.Helper()
	if c.changes += len(groups); groups != nil {
		c.apply(cfs.Op{Kind: cfs.OpSetGroups, Groups: groups, MapVersion: c.m.Version})
		c.checkFit()
	}
	return groups != nil
}

// checkFit fails if a device is filling more than it can hold.
func (c *sim) checkFit() {
	c.t.Helper()
	held, filling := map[cfs.DeviceID]uint64{}, map[cfs.DeviceID]bool{}
	for _, g := range c.m.Groups {
		n := c.slotBytes(&g)
		for _, s := range g.Slots {
			if held[s.Device] += n; s.Filling {
				held[s.Source] += n
				filling[s.Device] = true
			}
		}
	}
	for _, d := range c.m.Devices {
		if filling[d.ID] && held[d.ID] > d.Capacity {
			c.t.Fatalf("device %v of %d bytes is given %d", d.ID, d.Capacity, held[d.ID])
		}
	}
}

// fill completes up to perDevice fills of each device that is up, and reports whether it did any.
func (c *sim) fill(perDevice int) bool {
	var ops []cfs.Op
	done := map[cfs.DeviceID]int{}
	for _, g := range c.m.Groups {
		for _, s := range g.Slots {
			if s.Filling && done[s.Device] < perDevice && c.device(s.Device).State == cfs.StateUp {
				ops = append(ops, cfs.Op{Kind: cfs.OpFillDone, Device: cfs.Device{ID: s.Device}, Groups: []cfs.PG{g}})
				c.received[s.Device] += c.slotBytes(&g)
				done[s.Device]++
				g.Epoch++
			}
		}
	}
	c.apply(ops...)
	return ops != nil
}

// settle plans and fills until nothing moves. It returns the bytes that moved.
func (c *sim) settle() (moved uint64) {
	c.t.Helper()
	c.received = map[cfs.DeviceID]uint64{}
	for round := 0; ; round++ {
		if changed := c.plan(); !c.fill(placement.MaxRebalancing) && !changed {
			break
		}
		if round > 500 {
			c.t.Fatal("slots are still moving")
		}
	}
	for _, n := range c.received {
		moved += n
	}
	return moved
}

// totals returns the bytes of all shards, and the capacity of the devices that are not leaving.
func (c *sim) totals() (used, capacity uint64) {
	for _, g := range c.m.Groups {
		used += c.raw[g.ID]
	}
	for _, d := range c.m.Devices {
		if !d.Leaving() {
			capacity += d.Capacity
		}
	}
	return used, capacity
}

// write adds about n bytes of shards, a twentieth of them as three copies.
func (c *sim) write(n uint64) {
	c.t.Helper()
	var wide, copies []cfs.PGID
	for _, g := range c.m.Groups {
		switch {
		case g.Writable && g.Geometry == cfs.Geo1p2:
			copies = append(copies, g.ID)
		case g.Writable:
			wide = append(wide, g.ID)
		}
	}
	if wide == nil || copies == nil {
		c.t.Fatalf("%d wide groups and %d groups of copies are writable", len(wide), len(copies))
	}
	for share, ids := range [][]cfs.PGID{0: copies, 1: wide} {
		each := float64(n) * (0.05 + 0.9*float64(share)) / float64(len(ids))
		for _, id := range ids {
			c.raw[id] += uint64(each * (0.95 + 0.1*c.rng.Float64()))
		}
	}
}

// fillTo writes until a share of the capacity is used. It returns the bytes that moved meanwhile.
func (c *sim) fillTo(share float64) (moved uint64) {
	c.t.Helper()
	for {
		used, capacity := c.totals()
		want := uint64(share * float64(capacity))
		if used+capacity/1000 >= want {
			return moved
		}
		c.write(min(want-used, (capacity-used)/8, capacity/20))
		moved += c.settle()
	}
}

// restripe rewrites a part of the data of each stranded group, and reports whether there was any.
func (c *sim) restripe(part float64) bool {
	var n uint64
	for id := range placement.Stranded(c.m, c.usage) {
		take := uint64(part * float64(c.raw[id]))
		c.raw[id], n = c.raw[id]-take, n+take
	}
	if n > 0 {
		c.write(n)
	}
	return n > 0
}

// deviation returns the largest distance of a device's load from the mean, in points.
func (c *sim) deviation() (points float64) {
	used, capacity := c.totals()
	load := placement.Load(c.m, c.usage)
	for _, d := range c.m.Devices {
		if off := 100 * (load[d.ID] - float64(used)/float64(capacity)); !d.Leaving() {
			points = max(points, off, -off)
		}
	}
	return points
}

// mostInOneRack returns the most slots that a group has in one labelled domain.
func (c *sim) mostInOneRack(match func(cfs.PG) bool) (most int) {
	rack := map[cfs.NodeID]string{}
	for _, n := range c.m.Nodes {
		rack[n.ID] = n.Domain
	}
	for _, g := range c.m.Groups {
		for _, s := range g.Slots {
			n := 0
			for _, o := range g.Slots {
				if name := rack[o.Device.Node()]; name != "" && name == rack[s.Device.Node()] {
					n++
				}
			}
			if n > most && match(g) {
				most = n
			}
		}
	}
	return most
}

func anyGroup(cfs.PG) bool   { return true }
func writable(g cfs.PG) bool { return g.Writable }

// wantRackRule fails if a rack holds more than two shards of a stripe.
func (c *sim) wantRackRule() {
	c.t.Helper()
	if most := c.mostInOneRack(anyGroup); most > 2 {
		c.t.Fatalf("a rack holds %d shards of a stripe", most)
	}
}

// wantJobsDone fails if a job has not finished.
func (c *sim) wantJobsDone() {
	c.t.Helper()
	for _, j := range c.m.Jobs {
		if j.State != cfs.JobDone {
			c.t.Fatalf("the %v of %v is %v", j.Kind, j.Device, j.State)
		}
	}
}

func (c *sim) writableIDs() (ids []cfs.PGID) {
	for _, g := range c.m.Groups {
		if g.Writable {
			ids = append(ids, g.ID)
		}
	}
	return ids
}
