package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// statusTimeout bounds one question for a node's status.
	statusTimeout = 2 * time.Second
	// usablePoll is how often the cluster is asked whether it is usable.
	usablePoll = 100 * time.Millisecond
)

// Status asks a node for its view of the cluster.
func (c *Cluster) Status(ctx context.Context, nodeID int) (*wirepb.StatusReply, error) {
	n, err := c.node(nodeID)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	conn, err := wire.Dial(ctx, c.askAddr(n), wire.DialConfig{Hello: wire.Identity{ClusterID: c.st.ClusterID, Name: "launcher", Admin: true}})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	reply := new(wirepb.StatusReply)
	if _, err := conn.Call(ctx, wire.OpStatus, &wirepb.Empty{}, nil, reply, nil); err != nil {
		return nil, err
	}
	return reply, nil
}

// Leader is the node that the running nodes agree to be led by.
func (c *Cluster) Leader(ctx context.Context) (int, error) {
	replies, err := c.statuses(ctx)
	if err != nil {
		return 0, err
	}
	return agreedLeader(replies)
}

// WaitLeader is like Leader, but waits for an election to end. A loaded machine can cause one at
// any time.
func (c *Cluster) WaitLeader(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, c.spec.StartTimeout)
	defer cancel()
	for {
		leader, err := c.Leader(ctx)
		if err == nil {
			return leader, nil
		}
		if ctxtime.Sleep(ctx, usablePoll) != nil {
			return 0, cfs.Errorf("wait for a leader", cfs.Timeout, "%w; last error: %w", ctx.Err(), err)
		}
	}
}

// WaitUsable returns when all running nodes agree on a leader among them, see
// each other and their devices up, and the best groups that these devices allow
// take writes. A node that dies meanwhile is an error.
func (c *Cluster) WaitUsable(ctx context.Context) error {
	const op = "wait for a usable cluster"
	ctx, cancel := context.WithTimeout(ctx, c.spec.StartTimeout)
	defer cancel()
	for begun := time.Now(); ; {
		why := c.notUsable(ctx)
		if why == nil {
			c.log.Info("the cluster is usable", "after", time.Since(begun))
			return nil
		}
		for _, n := range c.st.Nodes {
			if n.wanted && !n.Process.alive() {
				n.wanted = false // Otherwise this exit would also fail the start of the next node.
				return n.Process.died(fmt.Sprintf("start node %d", n.ID))
			}
		}
		if ctxtime.Sleep(ctx, usablePoll) != nil {
			return cfs.Errorf(op, cfs.Timeout, "%w; last error: %w%s", ctx.Err(), why, c.describeNodes(ctx))
		}
	}
}

// describeNodes returns the Raft state and the last log lines of each running node. It is for an
// error message, because callers often delete the cluster's files after a failure.
func (c *Cluster) describeNodes(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	var text strings.Builder
	for _, n := range c.st.Nodes {
		if !n.Process.alive() {
			continue
		}
		if r, err := c.Status(ctx, n.ID); err != nil {
			fmt.Fprintf(&text, "\nnode %d: %v", n.ID, err)
		} else {
			fmt.Fprintf(&text, "\nnode %d: leader %d, term %d, last index %d, applied %d", n.ID, r.LeaderId, r.Term, r.LastIndex, r.AppliedIndex)
		}
		fmt.Fprintf(&text, "; its log ends:\n%s", Tail(n.Process.Log, 8))
	}
	return text.String()
}

// statuses asks every node that runs.
func (c *Cluster) statuses(ctx context.Context) (map[int]*wirepb.StatusReply, error) {
	replies := map[int]*wirepb.StatusReply{}
	for _, n := range c.st.Nodes {
		if !n.Process.alive() {
			continue
		}
		r, err := c.Status(ctx, n.ID)
		if err != nil {
			return nil, err
		}
		replies[n.ID] = r
	}
	return replies, nil
}

// agreedLeader is the leader that all replies name, which must be among them.
func agreedLeader(replies map[int]*wirepb.StatusReply) (int, error) {
	leader := 0
	for id, r := range replies {
		l := int(r.GetLeaderId())
		if l == 0 || leader != 0 && l != leader {
			return 0, cfs.Errorf("find the leader", cfs.Unavailable, "node %d reports leader %d, but another node reports %d", id, l, leader)
		}
		leader = l
	}
	if replies[leader] == nil {
		return 0, cfs.Errorf("find the leader", cfs.Unavailable, "node %d is not running", leader)
	}
	return leader, nil
}

// notUsable is why the cluster is not usable; nil when it is.
func (c *Cluster) notUsable(ctx context.Context) error {
	replies, err := c.statuses(ctx)
	if err != nil {
		return err
	}
	leader, err := agreedLeader(replies)
	if err != nil {
		return err
	}
	running := map[int][]int{}
	for id := range replies {
		if slices.Contains(replies[leader].StalledVoters, uint32(id)) {
			return fmt.Errorf("voter %d is not storing the log yet", id)
		}
		running[id] = c.st.Nodes[id-1].Serving
	}
	return mapNotUsable(replies[leader].GetMap(), running)
}

// mapNotUsable is why writes to the running nodes, each with devices in those slots, would
// not be as redundant as they can be.
func mapNotUsable(m *wirepb.Map, running map[int][]int) error {
	const op = "check the cluster map"
	up := 0
	for _, n := range m.GetNodes() {
		isUp := cfs.State(n.GetState()) == cfs.StateUp
		if _, runs := running[int(n.GetId())]; isUp != runs {
			return cfs.Errorf(op, cfs.Unavailable, "node %d is %v", n.GetId(), cfs.State(n.GetState()))
		}
		if isUp {
			up++
		}
	}
	if up != len(running) {
		return cfs.Errorf(op, cfs.Unavailable, "%d of %d running nodes have joined", up, len(running))
	}
	states, upDevices, removed := map[cfs.DeviceID]cfs.State{}, map[cfs.DeviceID]bool{}, map[cfs.DeviceID]bool{}
	for _, d := range m.GetDevices() {
		id := cfs.DeviceID(d.GetId())
		states[id] = cfs.State(d.GetState())
		upDevices[id] = states[id] == cfs.StateUp
		removed[id] = d.GetDraining() && states[id] == cfs.StateOut
	}
	for n, slots := range running {
		for _, slot := range slots {
			// One that has been drained is out for good.
			if id := cfs.MakeDeviceID(cfs.NodeID(n), uint16(slot)); !upDevices[id] && !removed[id] {
				return cfs.Errorf(op, cfs.Unavailable, "device %v is %v", id, states[id])
			}
		}
	}
	return groupsNotUsable(m, upDevices)
}

// groupsNotUsable is why groups do not take writes as the usable devices of each node allow.
func groupsNotUsable(m *wirepb.Map, upDevices map[cfs.DeviceID]bool) error {
	const op = "check the placement groups"
	decoded, err := wire.MapFromPB(m)
	if err != nil {
		return err
	}
	current, _ := layout.Current(decoded)
	best, found := current.Geometry, !current.OK()
	for _, g := range m.GetGroups() {
		if !g.GetWritable() {
			continue
		}
		for _, s := range g.GetSlots() {
			if !upDevices[cfs.DeviceID(s.GetDevice())] {
				return cfs.Errorf(op, cfs.Unavailable, "writable group %d includes device %v, which is not up", g.GetId(), cfs.DeviceID(s.GetDevice()))
			}
		}
		found = found || cfs.Geometry{K: uint8(g.GetK()), M: uint8(g.GetM())} == best
	}
	if !found {
		return cfs.Errorf(op, cfs.Unavailable, "no %v group is writable", best)
	}
	return nil
}

// BestGeometry returns the widest geometry that gives each shard its own device and puts at most M
// on a node. It returns false if not even three copies fit.
func BestGeometry(nodes, devicesPerNode int) (cfs.Geometry, bool) {
	var devices []cfs.DeviceID
	for n := range nodes {
		for slot := range devicesPerNode {
			devices = append(devices, cfs.MakeDeviceID(cfs.NodeID(n+1), uint16(slot)))
		}
	}
	l := layout.Best(devices, cfs.RedundancyTwoDevices)
	return l.Geometry, l.OK()
}
