package raftmeta

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/ops"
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

func addsState(op cfs.Op) bool { return ops.OnFullDisk(&op) == ops.Refuse }
