package raftmeta

import (
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// diskInterval is the rhythm in which the disk is looked at.
	diskInterval = 500 * time.Millisecond
	// reserveState is what the state store may write between two looks, beside two segments of the log.
	reserveState = 64 << 20
	// reserveShare bounds the reserve on a small disk: 1/reserveShare of it.
	reserveShare = 16
	// nearlyFull is how many times the reserve must be free for a disk not to be nearly full.
	nearlyFull = 2
	// defaultSlowSync is how long a sync may take.
	defaultSlowSync = time.Second
	// slowSyncs in a row make a leader hand over.
	slowSyncs = 3
)

// diskState says how full the disk of a replica is. The numbers are on the wire.
type diskState = uint32

const (
	diskRoomy diskState = iota
	// diskFull means that the replica has released its reserve, and runs on it.
	diskFull
	// diskExhausted means that it takes no log entries. It still confirms its leader, so reads go on.
	diskExhausted
)

// disk is what is known of the disk under the log and the state.
//
// A full disk is usually found before a write fails. A failed write or sync ends the replica: the
// log's content is then unknown, and the state store would block its users. A leader whose disk is
// full or slow hands over.
type disk struct {
	state atomic.Uint32 // a diskState
	// deletesOnly is set while less than half of the reserve is left.
	deletesOnly atomic.Bool
	reserve     reserveFile
	nearly      atomic.Bool
	spare       atomic.Int64  // free bytes beyond those of a nearly full disk; negative if it is
	size        atomic.Uint64 // in bytes
	slow        atomic.Int32  // syncs in a row that took too long
}

// freeSpace is how many bytes of a directory's disk are free, and how many it has.
func freeSpace(dir string) (free, total uint64, err error) {
	if free, total, err = hostfs.Space(dir); err != nil {
		return 0, 0, cfs.E("statfs "+dir, cfs.KindOf(err), err)
	}
	return free, total, nil
}

// noteSync counts syncs that are too slow; it is called by the loop.
func (n *Node) noteSync(took time.Duration) {
	n.metrics.onSync(took)
	if took < n.cfg.SlowSync {
		n.disk.slow.Store(0)
		return
	}
	n.metrics.slowSyncs.Inc()
	n.disk.slow.Add(1)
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
	if n.disk.slow.Load() >= slowSyncs && n.lead.Load().mine {
		n.log.Warn("metadata disk is slow; transferring leadership", "dir", n.cfg.Dir, "threshold", n.cfg.SlowSync)
		n.disk.slow.Store(0)
		n.transfer()
	}
	if err := n.dropAbandoned(); err != nil {
		n.log.Warn("cannot remove a partial snapshot", "dir", n.cfg.Dir, "err", err)
	}
	n.measureDisk()
	if n.disk.state.Load() != diskRoomy && len(n.otherVoters((*peerHealth).fitToLead)) > 0 || n.damage.hit.Swap(false) {
		n.transfer()
	}
}

// measureDisk updates the disk's state, and releases or allocates the reserve.
func (n *Node) measureDisk() {
	free, total, err := n.cfg.FreeSpace(n.cfg.Dir)
	if err != nil {
		n.log.Warn("cannot read the free space of the metadata disk", "err", err)
		return
	}
	d, was := &n.disk, n.disk.state.Load()
	reserve := min(uint64(2*n.cfg.SegmentBytes+reserveState), total/reserveShare)
	n.metrics.diskFree.Set(float64(free))
	d.spare.Store(int64(free) - int64(nearlyFull*reserve))
	d.size.Store(total)
	d.nearly.Store(free < nearlyFull*reserve)
	// The margin keeps the state from flapping.
	state, room, margin := diskRoomy, free+d.reserve.bytes, uint64(was)*reserve/16
	switch {
	case room < reserve/8+margin:
		state = diskExhausted
	case room < 2*reserve+margin:
		state = diskFull
	}
	d.deletesOnly.Store(room < reserve/2)
	if err := d.reserve.set(n.cfg.Dir, reserve, state == diskRoomy); err != nil {
		n.log.Warn("cannot change the reserve of the metadata disk", "dir", n.cfg.Dir, "err", err)
	}
	n.metrics.diskFull.Set(float64(min(state, diskFull)))
	switch d.state.Store(state); state {
	case was:
	case diskRoomy:
		n.log.Info("metadata disk has free space again", "dir", n.cfg.Dir, "free_bytes", free)
	case diskFull:
		n.log.Error("metadata disk is full; this replica is using its reserve", "dir", n.cfg.Dir, "free_bytes", room, "needed_bytes", 2*reserve+reserve/16)
	case diskExhausted:
		n.log.Error("metadata disk is full; this replica is suspended until space is freed", "dir", n.cfg.Dir, "free_bytes", room)
	}
}

// DiskBytes returns the size of the disk under the replica, or zero if it is not known yet.
func (n *Node) DiskBytes() uint64 { return n.disk.size.Load() }

// DiskHealth says what is wrong with the disk under the replica, nil for nothing.
func (n *Node) DiskHealth() error {
	switch {
	case n.disk.state.Load() != diskRoomy:
		return cfs.Errorf(n.cfg.Dir, cfs.NoSpace, "the metadata disk is full: free some space")
	case n.disk.nearly.Load():
		return cfs.Errorf(n.cfg.Dir, cfs.NoSpace, "the metadata disk is nearly full")
	}
	return nil
}

// needsRoom reports whether a message makes its receiver store entries or state.
func needsRoom(m *pb.Message) bool {
	t := m.GetType()
	return t == pb.MsgApp && len(m.GetEntries()) > 0 || t == pb.MsgSnap || t == pb.MsgTimeoutNow
}
