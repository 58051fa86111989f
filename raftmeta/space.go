package raftmeta

import (
	"sync/atomic"
	"time"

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

// disk is what is known of the disk under the log and the state.
//
// A disk without room is found before a write fails on it, mostly: from then on the replica
// writes nothing, so it says nothing; a leader hands over first. When there is room
// again it goes on. A write or a sync that has failed is final, the log's since nobody knows what of
// it is on the disk, the state store's since it would wait for room with whoever needs it: the replica
// ends then, and finds what the store had not written in the log when it starts again. A disk on which several syncs in a row have taken
// longer than the bound makes a leader hand over; a follower is slow without harm.
type disk struct {
	full   atomic.Bool
	nearly atomic.Bool
	spare  atomic.Int64  // free bytes beyond those of a nearly full disk; negative if it is
	size   atomic.Uint64 // in bytes
	slow   atomic.Int32  // syncs in a row that took too long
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
	free, total, err := n.cfg.FreeSpace(n.cfg.Dir)
	if err != nil {
		n.log.Warn("cannot read the free space of the metadata disk", "err", err)
		return
	}
	reserve := min(uint64(2*n.cfg.SegmentBytes+reserveState), total/reserveShare)
	n.metrics.diskFree.Set(float64(free))
	n.disk.spare.Store(int64(free) - int64(nearlyFull*reserve))
	n.disk.size.Store(total)
	n.disk.nearly.Store(free < nearlyFull*reserve)
	switch full := n.disk.full.Load(); {
	case !full && free < reserve:
		n.log.Error("metadata disk is full; this replica is suspended until space is freed", "dir", n.cfg.Dir, "free_bytes", free, "needed_bytes", reserve)
		n.transfer()
		n.disk.full.Store(true)
		n.metrics.diskFull.Set(1)
	case full && free > reserve+reserve/4:
		n.log.Info("metadata disk has free space again", "dir", n.cfg.Dir, "free_bytes", free)
		n.disk.full.Store(false)
		n.metrics.diskFull.Set(0)
	case full:
		n.transfer() // where nobody could take over before
	}
}

// DiskBytes returns the size of the disk under the replica, or zero if it is not known yet.
func (n *Node) DiskBytes() uint64 { return n.disk.size.Load() }

// DiskHealth says what is wrong with the disk under the replica, nil for nothing.
func (n *Node) DiskHealth() error {
	switch {
	case n.disk.full.Load():
		return cfs.Errorf(n.cfg.Dir, cfs.NoSpace, "the metadata disk is full, so the replica is suspended: free some space")
	case n.disk.nearly.Load():
		return cfs.Errorf(n.cfg.Dir, cfs.NoSpace, "the metadata disk is nearly full")
	}
	return nil
}

// quiet reports that this replica takes no part now: its standing is not known, or it
// has no room to write what it would have to. A leader that nobody takes over from goes on
// with what needs no room.
func (l *loop) quiet() bool {
	return !l.n.standing.admitted.Load() || l.n.disk.full.Load() && !l.mine
}
