package raftmeta

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/raftmeta/internal/diskmon"
)

// MakeRoom releases the reserve of the stopped replica in dir if its disk is full, so that a server
// can write its own files before it opens the replica.
func MakeRoom(dir string) error {
	const neededBytes = 1 << 20
	if free, _, err := hostfs.Space(dir); err != nil || free >= neededBytes {
		return nil // There may be no replica.
	}
	return diskmon.ReleaseReserve(dir)
}

// metadataFull reports whether a commit needs a voter that is using its reserve.
func (n *Node) metadataFull() bool {
	if n.disk.State() != diskmon.OK {
		return true
	}
	return len(n.otherVoters((*peerHealth).full)) > 0 && 1+len(n.otherVoters((*peerHealth).roomy)) <= n.roster.Load().Voters()/2
}

// checkRoom returns cfs.NoSpace for a command that may not use the reserve. The first half of that
// also takes the changes that clients have accepted. After that their clients retry.
func (n *Node) checkRoom(c *cfs.Command) error {
	switch {
	case !n.metadataFull():
		return nil
	case n.disk.State() == diskmon.Exhausted:
	case !slices.ContainsFunc(c.Ops, addsState):
		return nil
	case !n.disk.DeletesOnly() && slices.ContainsFunc(c.Ops, cfs.Op.IsWriteBack):
		return nil
	}
	if ls := n.leading.Load(); ls != nil {
		ls.ledger.refuseCommand(time.Now())
	}
	return cfs.Errorf("command", cfs.NoSpace, "the metadata disks are full")
}

// addsState is false for operations that free space, and those that reads and repairs need.
func addsState(op cfs.Op) bool {
	switch op.Kind {
	case cfs.OpUnlink, cfs.OpRmdir, cfs.OpRelease, cfs.OpRemoveXattr, cfs.OpSurrender, cfs.OpAcquire, cfs.OpLock, cfs.OpGrantInos:
		return false
	case cfs.OpService: // A gateway must be able to fail over, and its records are bounded.
		return false
	case cfs.OpSetRangeHolder:
		return op.Hold
	case cfs.OpSetAttr:
		return op.Mask&cfs.SetSize == 0
	case cfs.OpCreateSnapshot, cfs.OpSetBackup:
		return true
	}
	return op.Kind.Proposer() == cfs.BySession
}
