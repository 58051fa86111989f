package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/raftmeta"
)

// A formatted device is pending until the cluster's state shows that it belongs to the cluster. A
// pending device is not in the store, so the node does not serve it, register it, delete from it or
// write shards to it; requests for it fail with a transient error. An admitted device is then bound
// to the cluster's identity.

// bindEvery is the interval at which the node checks for admitted devices that are not bound yet.
const bindEvery = 250 * time.Millisecond

// bootstraps reports whether this start would create the first replica of a new cluster.
func bootstraps(cfg *Config, dir *dataDir) (bool, error) {
	if cfg.joined || dir.state.Replica {
		return false, nil
	}
	exists, err := raftmeta.HasState(dir.file(raftDir))
	return !exists, err
}

// checkBootstrap refuses to create a cluster on devices that were formatted with another data
// directory. It must run before anything is written to the data directory.
func checkBootstrap(cfg *Config, dir *dataDir) error {
	if yes, err := bootstraps(cfg, dir); !yes || err != nil {
		return err
	}
	for _, path := range cfg.Devices {
		sb, err := nvme.Probe(path)
		if err != nil || sb.ClusterID != cfg.ClusterID || sb.Device.Node() != cfg.NodeID || dir.state.lists(sb.UUID) {
			continue // openDevices handles these
		}
		// A device that another server has open gets the more precise error.
		disk, err := nvme.OpenDisk(path, iopath.RingConfig{})
		if err != nil {
			return err
		}
		return errors.Join(cfs.Errorf("data directory "+cfg.DataDir, cfs.Usage,
			"it has no cluster state, but %s is already device %s of cluster %q, so no new cluster is created: "+
				"check --data-dir and that its volume is mounted. If the directory is lost, rejoin the other servers with --token or \"cfs server join\". "+
				"If every server's is lost, run \"cfs server restore\" on one server, and start that one first. "+
				"To discard the data instead, run \"cfs-storaged format --yes\" on each device",
			path, sb.Device, sb.ClusterID), disk.Close())
	}
	return nil
}

// mapDevice returns the map's entry for a device ID, or nil.
func mapDevice(m *cfs.Map, id cfs.DeviceID) *cfs.Device {
	if i := slices.IndexFunc(m.Devices, func(d cfs.Device) bool { return d.ID == id }); i >= 0 {
		return &m.Devices[i]
	}
	return nil
}

// checkRegistered returns nil if the map lists the device and has the identity that the device was
// bound to. A map without an identity, such as one from release 641886e, is judged by its list.
func (c *candidate) checkRegistered(m *cfs.Map) error {
	const remedy = "start the server with the data directory and the cluster that the device belongs to, " +
		"run \"cfs server restore\" if that cluster lost every data directory, " +
		"or discard its data with \"cfs-storaged format --yes\""
	var none cfs.UUID
	if bound := c.identity(); bound != none && m.Identity != none && bound != m.Identity {
		return cfs.Errorf("device "+c.path, cfs.WrongCluster,
			"it belongs to another cluster named %q (identity %s, not %s): %s", c.sb.ClusterID, bound, m.Identity, remedy)
	}
	if d := mapDevice(m, c.sb.Device); d == nil || d.UUID != c.sb.UUID {
		return cfs.Errorf("device "+c.path, cfs.WrongCluster,
			"it was formatted as device %s (UUID %s), which the cluster's state does not list: %s", c.sb.Device, c.sb.UUID, remedy)
	}
	return nil
}

// mayRegister reports whether the device can enter the cluster as a new one: it holds no shards and
// is not bound to another cluster. While reclaim is held, so can one of the cluster's own devices
// that was added in commits that a recovery or a restore has lost.
func (c *candidate) mayRegister(m *cfs.Map) bool {
	bound := c.identity()
	if m.Settings.ReclaimHeld && bound == m.Identity && mapDevice(m, c.sb.Device) == nil {
		return true
	}
	return c.log.Stats().Records == 0 && (bound == cfs.UUID{} || bound == m.Identity)
}

// admitListed admits the pending devices that the node's own replica lists. The replica may lag, so
// it cannot reject a device.
func (n *Node) admitListed() error {
	m := n.raft.Map()
	listed := slices.DeleteFunc(n.devices.pending(), func(c *candidate) bool { return c.checkRegistered(m) != nil })
	return errors.Join(eachDevice(listed, func(c *candidate) error { return n.admit(c, m) })...)
}

// admitter admits pending devices in the background, so that heartbeats do not wait for them. Only
// the heartbeat loop uses it.
type admitter struct {
	n    *Node
	done chan struct{} // closed when admitPending has returned; nil if none was started
	err  error         // its result
}

// start starts admitPending if a device needs it, and then waits for at most patience. It fails if
// the leader's map is not available; the devices then stay pending.
func (a *admitter) start(ctx context.Context, patience time.Duration) error {
	if a.done != nil || len(a.n.devices.pending()) == 0 {
		return nil
	}
	m, err := a.n.leaderMap(ctx)
	if err != nil {
		a.n.log.Debug("devices are waiting for the cluster's map", "err", err)
		return err
	}
	done := make(chan struct{})
	a.done = done
	a.n.group.Go(func() {
		defer close(done)
		a.err = a.n.admitPending(m)
	})
	select {
	case <-done:
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return nil
}

// collect returns the error of admitPending if that has finished.
func (a *admitter) collect() error {
	select {
	case <-a.done:
		a.done = nil
		return a.err
	default:
		return nil
	}
}

// admitPending admits or rejects every pending device according to the leader's map. It returns an
// error if the node is left without a device, unless it has a replica and has had a device before:
// such a node must keep voting.
func (n *Node) admitPending(m *cfs.Map) (err error) {
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	reject := func(c *candidate, why error) {
		n.devices.fail(&n.cfg, c, why)
		n.metrics.deviceFailed.WithLabelValues(c.path).Set(1)
		err = why
	}
	// List them under the lock: a device that addDevice is adding is pending while it holds it.
	var accepted []*candidate
	for _, c := range n.devices.pending() {
		why := c.checkRegistered(m)
		if why != nil && c.mayRegister(m) {
			why = n.avoidTakenID(c, m)
		}
		if why != nil {
			reject(c, why)
		} else {
			accepted = append(accepted, c)
		}
	}
	for i, why := range eachDevice(accepted, func(c *candidate) error { return n.admit(c, m) }) {
		if why != nil {
			reject(accepted[i], why)
		}
	}
	if len(n.store.Devices()) == 0 && (n.raft.raft.Load() == nil || n.dir.state.isNew()) {
		return err
	}
	return nil
}

// avoidTakenID formats an empty device again if the cluster uses its ID for another device. This
// happens when a server loses its data directory and gets a blank disk at the same time.
func (n *Node) avoidTakenID(c *candidate, m *cfs.Map) error {
	if mapDevice(m, c.sb.Device) == nil {
		return nil
	}
	err := n.dir.change(func(s *state) bool {
		s.forget(c.sb.UUID)
		s.skipTakenSlots(m)
		return true
	})
	if err = errors.Join(err, n.devices.stop(c)); err != nil {
		return err
	}
	c.blank, c.force = true, true
	if err := formatOne(&n.cfg, n.dir, c); err != nil {
		return err
	}
	return n.devices.start(&n.cfg, c)
}

// admit records a device in the data directory and starts to serve it.
func (n *Node) admit(c *candidate, m *cfs.Map) error {
	err := n.dir.change(func(s *state) bool {
		changed := s.skipTakenSlots(m)
		if !s.lists(c.sb.UUID) {
			s.set(c.entry())
			return true
		}
		return changed
	})
	if err != nil {
		return err
	}
	n.devices.markAdmitted(c)
	if err := n.store.AddDevice(c.sb.Device, c.log); err != nil {
		return err
	}
	n.feed.add(c.sb.Device, c.log.FeedPosition()) // Last, so that the subscription has its groups.
	return nil
}

// checkRegistered returns nil if the node serves the device and the map lists it. Anything that
// deletes shards checks a linearizable map with it first, because another cluster can take over the
// leader's address while the node runs.
func (n *Node) checkRegistered(m *cfs.Map, id cfs.DeviceID) error {
	c := n.devices.find(id)
	if c == nil {
		return cfs.Errorf("device "+id.String(), cfs.NotFound, "not served by node %d", n.cfg.NodeID)
	}
	return c.checkRegistered(m)
}

// bindDevices binds each admitted device once the map lists it, until ctx ends. It visits every
// device once, which also restores a damaged copy of an existing binding.
func (n *Node) bindDevices(ctx context.Context) {
	tick := time.NewTicker(bindEvery)
	defer tick.Stop()
	visited := map[cfs.UUID]bool{}
	for {
		todo := slices.DeleteFunc(n.devices.admitted(), func(c *candidate) bool { return visited[c.sb.UUID] })
		m := n.raft.Map()
		if len(todo) > 0 && m.Identity == (cfs.UUID{}) && len(m.Devices) > 0 {
			// The map came from an older server, and an upgrade does not change its version.
			if newer, err := n.leaderMap(ctx); err == nil {
				m = newer
			}
		}
		for _, c := range todo {
			if m.Identity != (cfs.UUID{}) && c.checkRegistered(m) == nil {
				visited[c.sb.UUID] = true
				n.bind(c, m.Identity)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// bind writes the binding. If that fails, the map's list still protects the device, and the next
// start tries again.
func (n *Node) bind(c *candidate, identity cfs.UUID) {
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	if n.devices.find(c.sb.Device) != c {
		return // retired meanwhile
	}
	if err := nvme.Bind(c.dev, c.sb, identity); err != nil {
		n.log.Error("cannot bind the device to the cluster", "device", c.sb.Device.String(), "err", err)
	} else if c.identity() != identity {
		c.bound.Store(&identity)
		n.log.Info("device bound to the cluster", "device", c.sb.Device.String(), "identity", identity.String())
	}
}

// isOpen reports whether a device is pending or admitted.
func (s *deviceSet) isOpen(id cfs.DeviceID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.opened, func(c *candidate) bool { return c.log != nil && c.sb.Device == id })
}

// identity returns the cluster identity that the device is bound to, or zero.
func (c *candidate) identity() cfs.UUID {
	if bound := c.bound.Load(); bound != nil {
		return *bound
	}
	return cfs.UUID{}
}

// identity returns the cluster identity that the admitted devices are bound to, or nil.
func (s *deviceSet) identity() []byte {
	for _, c := range s.admitted() {
		if bound := c.identity(); bound != (cfs.UUID{}) {
			return bound[:]
		}
	}
	return nil
}
