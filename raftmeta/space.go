package raftmeta

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/raftmeta/internal/diskmon"
)

const (
	// diskInterval is the rhythm in which the disk is looked at.
	diskInterval = 500 * time.Millisecond
	// defaultSlowSync is how long a sync may take.
	defaultSlowSync = time.Second
)

// freeSpace is how many bytes of a directory's disk are free, and how many it has.
func freeSpace(dir string) (free, total uint64, err error) {
	if free, total, err = hostfs.Space(dir); err != nil {
		return 0, 0, cfs.E("statfs "+dir, cfs.KindOf(err), err)
	}
	return free, total, nil
}

// watchDisk looks at the disk until the node ends.
func (n *Node) watchDisk() {
	tick := time.NewTicker(diskInterval)
	defer tick.Stop()
	for {
		n.lookAtDisk()
		select {
		case <-tick.C:
		case <-n.stop:
			return
		case <-n.done:
			return
		}
	}
}

func (n *Node) lookAtDisk() {
	if n.lead.Load().mine && n.disk.TakeSlow() {
		n.log.Warn("metadata disk is slow; transferring leadership", "dir", n.cfg.Dir, "threshold", n.cfg.SlowSync)
		n.transfer()
	}
	if err := n.dropAbandoned(); err != nil {
		n.log.Warn("cannot remove a partial snapshot", "dir", n.cfg.Dir, "err", err)
	}
	n.disk.Measure()
	if n.disk.State() != diskmon.OK && len(n.otherVoters((*peerHealth).fitToLead)) > 0 || n.damage.hit.Swap(false) {
		n.transfer()
	}
}

// DiskBytes returns the size of the disk under the replica, or zero if it is not known yet.
func (n *Node) DiskBytes() uint64 { return n.disk.SizeBytes() }

// DiskHealth says what is wrong with the disk under the replica, nil for nothing.
func (n *Node) DiskHealth() error {
	switch {
	case n.disk.State() != diskmon.OK:
		return cfs.Errorf(n.cfg.Dir, cfs.NoSpace, "the metadata disk is full: free some space")
	case n.disk.Low():
		return cfs.Errorf(n.cfg.Dir, cfs.NoSpace, "the metadata disk is nearly full")
	}
	return nil
}

// needsRoom reports whether a message makes its receiver store entries or state.
func needsRoom(m *pb.Message) bool {
	t := m.GetType()
	return t == pb.MsgApp && len(m.GetEntries()) > 0 || t == pb.MsgSnap || t == pb.MsgTimeoutNow
}
