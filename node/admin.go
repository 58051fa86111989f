package node

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// admin carries out what an administrator asks of this node; the rest is the leader's.
func (n *Node) admin(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var req wirepb.Admin
	if err := r.Decode(&req); err != nil {
		return wire.Response{}, err
	}
	var reply *wirepb.AdminReply
	var err error
	id := cfs.DeviceID(req.Device)
	switch wire.Verb(req.Verb) {
	case wire.VerbDeviceAdd:
		reply, err = n.addDevice(ctx, req.Path, req.Force)
	case wire.VerbScrub:
		if err = n.checkServed("scrub", id); err == nil {
			n.store.StartScrub(id)
			reply = &wirepb.AdminReply{Text: "scrub started"}
		}
	case wire.VerbReconcile:
		reply = &wirepb.AdminReply{Text: "reclaim pass finished"}
		if req.Force {
			err = n.store.ApproveReclaim(ctx, id)
		} else {
			err = n.store.Settle(ctx, id)
		}
	default:
		resp, err := n.raft.Serve(ctx, r)
		if cfs.KindOf(err) == cfs.NotLeader && n.fromHere(r) {
			return n.passOn(ctx, r)
		}
		return resp, err
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: reply}, nil
}

// checkServed refuses a device that is not served here; 0 means all that are.
func (n *Node) checkServed(op string, id cfs.DeviceID) error {
	if id == 0 || n.devices.find(id) != nil {
		return nil
	}
	return cfs.Errorf(op, cfs.NotFound, "no device %s on node %d", id, n.cfg.NodeID)
}

// addDevice opens a device, formats it if it is blank, and serves it. The heartbeat brings it into the cluster.
func (n *Node) addDevice(ctx context.Context, path string, force bool) (*wirepb.AdminReply, error) {
	m := n.raft.Map()
	if force { // it erases a device that the map does not list, so the map must be current
		var err error
		if m, err = n.leaderMap(ctx); err != nil {
			return nil, err
		}
	}
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	cfg := n.cfg
	cfg.Force = force
	if err := n.dir.change(func(s *state) bool { return s.skipTakenSlots(m) }); err != nil {
		return nil, err
	}
	c, err := n.devices.add(&cfg, n.dir, path, m)
	if err != nil {
		return nil, err
	}
	id := c.sb.Device
	if err := n.admit(c, m); err != nil {
		return nil, errors.Join(err, n.devices.drop(c))
	}
	n.publishFailures()
	text := "device " + id.String() + " is in service"
	if c.made {
		text = "formatted: " + text
	}
	n.log.Info("device added", "device", id.String(), "path", c.path)
	return &wirepb.AdminReply{Device: uint32(id), Text: text}, nil
}

// removed reports that the cluster has removed a device.
func removed(m *cfs.Map, id cfs.DeviceID) bool {
	d := mapDevice(m, id)
	return d != nil && d.Removed()
}

// needless reports that a device was removed, and no group has it or is filled from it.
func needless(m *cfs.Map, id cfs.DeviceID) bool {
	if !removed(m, id) {
		return false
	}
	for i := range m.Groups {
		for _, slot := range m.Groups[i].Slots {
			if slot.Device == id || slot.Source == id {
				return false
			}
		}
	}
	return true
}

// retireDevices closes the devices that the cluster has removed and no longer needs.
func (n *Node) retireDevices(ctx context.Context) {
	for _, id := range n.store.Devices() {
		if needless(n.raft.Map(), id) {
			n.retire(id)
		}
	}
	for _, f := range n.devices.failures() {
		if needless(n.raft.Map(), f.id) || f.missing && n.isUnlisted(ctx, f.id) {
			n.retireFailed(f)
		}
	}
}

// isUnlisted reports whether the node's own cluster has no device with the given ID. Such a device
// cannot be removed by a command.
func (n *Node) isUnlisted(ctx context.Context, id cfs.DeviceID) bool {
	if mapDevice(n.raft.Map(), id) != nil {
		return false
	}
	m, err := n.leaderMap(ctx)
	return err == nil && mapDevice(m, id) == nil &&
		slices.ContainsFunc(n.devices.admitted(), func(c *candidate) bool { return c.checkRegistered(m) == nil })
}

// retireFailed stops reporting, and searching for, a failed device that the cluster does not need.
func (n *Node) retireFailed(f failedDevice) {
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	if n.devices.find(f.id) != nil {
		return // the ID is in use by a working device
	}
	if err := n.dir.change(func(s *state) bool { s.leave(f.id.Slot()); return true }); err != nil {
		n.log.Error("cannot record the removal of a device", "device", f.id.String(), "err", err)
		return
	}
	n.devices.clearFailure(f.id)
	n.metrics.deviceFailed.DeleteLabelValues(f.path)
}

// retire closes a device. Its slot stays used; the next start opens it only if it is told to.
func (n *Node) retire(id cfs.DeviceID) {
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	c := n.devices.find(id)
	if c == nil {
		return
	}
	n.store.RemoveDevice(id)
	n.feed.remove(id)
	err := n.dir.change(func(s *state) bool { s.leave(id.Slot()); return true })
	if err != nil {
		n.log.Error("cannot record the removal of a device", "device", id.String(), "err", err)
	}
	if err := n.devices.drop(c); err != nil {
		n.log.Warn("cannot close a removed device", "device", id.String(), "err", err)
	}
	n.log.Info("closed a removed device; it can be dropped from --device", "device", id.String(), "path", c.path)
}

// inspect is what the node knows of its own devices.
func (n *Node) inspect() *wirepb.InspectReply {
	reply := &wirepb.InspectReply{NodeId: uint32(n.cfg.NodeID), Devices: n.store.Inspect(), Fills: n.store.Fills(), BackupError: n.backups.lastFailure()}
	reply.Site, reply.ReplicationTarget, reply.FailureDomain = n.cfg.siteID(), n.cfg.ReplicationTarget, n.cfg.FailureDomain
	reply.FaultInjection, reply.HostName = n.cfg.FaultInjection, []byte(pki.ThisMachine())
	reply.ClockNs = offsetClock{n.cfg.ClockOffset, n.cfg.ClockJump}.Now().UnixNano()
	reply.ReplicaDamage = n.repair.describe()
	reply.Vanished = n.observer.roster.Vanished()
	if bad := n.unreachable.Load(); bad != nil {
		reply.Unreachable = *bad
	}
	if raft := n.raft.raft.Load(); raft != nil {
		raft.Inspect(reply)
	}
	for _, info := range reply.Devices {
		if c := n.devices.find(cfs.DeviceID(info.Id)); c != nil {
			info.Path, info.SharesMetadataDisk = c.path, n.dir.sharesDisk(c.path)
			info.MissingFastPaths = c.dev.MissingFastPaths()
			info.GrownBytes = uint64(c.dev.GrownBytes(c.log.Superblock()))
		}
	}
	for _, f := range n.devices.failures() {
		reply.FailedDevices = append(reply.FailedDevices, &wirepb.FailedDevice{Id: uint32(f.id), Path: f.path, Error: f.err.Error(), Awaited: f.missing})
	}
	n.reportNetworks(reply)
	n.host.Report(reply)
	reply.Host.Crashes = uint32(n.crashes.Recent())
	return reply
}
