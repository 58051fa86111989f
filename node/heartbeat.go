package node

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// heartbeatEvery is the rhythm in which the leader hears of the node.
	heartbeatEvery = 500 * time.Millisecond
	// heartbeatRetry is the rhythm while none is taken: a new leader is told soon.
	heartbeatRetry = 100 * time.Millisecond
	// heartbeatGap is the least time before an early heartbeat.
	heartbeatGap = 20 * time.Millisecond
	// firstHeartbeatPatience is how long the first heartbeat waits for the admission of devices. A
	// node then joins with all of them, and one that must stop does not join at all.
	firstHeartbeatPatience = 5 * time.Second
	// leaderLostAfter is how long heartbeats may fail before /healthz says so.
	leaderLostAfter = 5 * time.Second
)

// heartbeats tells the leader, until ctx ends, that the node and its devices live.
func (n *Node) heartbeats(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	failing, heard := false, false
	admitter, patience := &admitter{n: n}, firstHeartbeatPatience
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-n.staleMap:
			if wait := heartbeatGap - time.Since(last); wait > 0 {
				timer.Reset(wait)
				continue
			}
		}
		last = time.Now()
		err := admitter.start(ctx, patience)
		if err := admitter.collect(); err != nil {
			n.fail(err)
			return
		}
		reply := &wirepb.HeartbeatReply{}
		// A first heartbeat without the pending devices would have the leader mark them down.
		if patience == 0 || !wire.Transient(err) {
			err = n.leader.call(ctx, wire.OpHeartbeat, n.heartbeat(), reply)
		}
		if err == nil {
			patience = 0
			err = n.followMap(ctx, reply.MapVersion)
		}
		if err == nil {
			err = n.recordMasterKey()
		}
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			heard = true
			n.heardNS.Store(time.Now().UnixNano())
			n.metrics.heartbeats.Inc()
			if failing {
				n.log.Info("reconnected to the leader", "leader", n.leader.believed())
			}
		case cfs.KindOf(err) == cfs.Denied && !heard:
			n.fail(err)
			return
		default:
			n.metrics.heartbeatErrors.Inc()
			if !failing {
				n.log.Warn("heartbeat failed", "err", err)
			}
		}
		if failing = err != nil; failing {
			timer.Reset(heartbeatRetry)
		} else {
			timer.Reset(n.cfg.heartbeatInterval())
		}
	}
}

// heartbeatInterval leaves a server with several networks the time to change its path to the
// leader before it is suspected.
func (c *Config) heartbeatInterval() time.Duration {
	if len(c.Networks) > 0 {
		return heartbeatEvery / 2
	}
	return heartbeatEvery
}

// heartbeat returns the node's report. It takes no lock that is held during a device's I/O or scan.
func (n *Node) heartbeat() *wirepb.Heartbeat {
	hb := &wirepb.Heartbeat{
		Node:       &wirepb.Node{Id: uint32(n.cfg.NodeID), Addr: n.addr, State: uint32(cfs.StateUp), Voter: n.raft.raft.Load() != nil, Domain: n.cfg.FailureDomain},
		MapVersion: n.raft.Map().Version,
		Fills:      n.store.Fills(),
		Identity:   n.devices.identity(),
		Keys:       n.keyReport(),
	}
	hb.BackupsGiveWay = n.backups.GiveWay && !n.backups.stuck.Load()
	if raft := n.raft.raft.Load(); raft != nil {
		hb.MetadataDiskBytes = raft.DiskBytes()
	}
	for _, id := range n.store.Devices() {
		usage, served := n.store.Usage(id)
		state := cfs.StateUp
		if usage.Failed || n.store.Hangs(id) {
			state = cfs.StateDown
		}
		c := n.devices.find(id)
		if c == nil || !served {
			continue // it is being closed
		}
		report := &wirepb.Device{
			Id: uint32(id), Uuid: c.sb.UUID[:], State: uint32(state),
			Capacity: uint64(usage.UsableBytes), Used: uint64(min(usage.UsedBytes, usage.UsableBytes)), FeedPos: n.store.FeedPosition(id),
			Full: n.store.Full(id), Overhead: uint64(max(0, usage.UsedBytes-usage.LiveBytes)),
		}
		if n.cfg.Ballast != nil {
			capacity, used := n.cfg.Ballast(id)
			report.Capacity, report.Used = report.Capacity+capacity, report.Used+used
		}
		hb.Devices = append(hb.Devices, report)
	}
	return hb
}

// healthy says why the node is not, nil when it is.
func (n *Node) healthy() error {
	if left := n.raft.unreplayed(); left > 0 {
		return cfs.Errorf("health", cfs.Unavailable, "replaying the metadata log: %d entries are left", left)
	}
	silent := time.Since(time.Unix(0, n.heardNS.Load()))
	if silent > leaderLostAfter {
		return cfs.Errorf("health", cfs.Unavailable, "no contact with a leader for %s", units.FormatDuration(silent.Round(time.Second)))
	}
	if n.repair.describe() != "" {
		return cfs.Errorf("health", cfs.Corrupt, "the metadata replica is damaged")
	}
	if raft := n.raft.raft.Load(); raft != nil {
		return raft.DiskHealth()
	}
	return nil
}
