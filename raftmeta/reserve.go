package raftmeta

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const reserveName = "RESERVE"

// reserveFile keeps space for the deletes that a full disk needs, whichever program has filled it.
type reserveFile struct {
	held  bool
	bytes uint64 // zero if the allocation failed
}

// set allocates or releases a reserve of n bytes.
func (r *reserveFile) set(dir string, n uint64, held bool) error {
	if held == r.held {
		return nil
	}
	if *r = (reserveFile{held: held}); !held {
		return releaseReserve(dir)
	}
	f, err := hostfs.OpenFile(filepath.Join(dir, reserveName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(hostfs.Allocate(f, int64(n)), f.Close()); err != nil {
		return errors.Join(err, releaseReserve(dir))
	}
	r.bytes = n
	return nil
}

func releaseReserve(dir string) error { return hostfs.RemoveAll(filepath.Join(dir, reserveName)) }

// MakeRoom releases the reserve of the stopped replica in dir if its disk is full, so that a server
// can write its own files before it opens the replica.
func MakeRoom(dir string) error {
	const neededBytes = 1 << 20
	if free, _, err := hostfs.Space(dir); err != nil || free >= neededBytes {
		return nil // There may be no replica.
	}
	return releaseReserve(dir)
}

// metadataFull reports whether a commit needs a voter that is using its reserve.
func (n *Node) metadataFull() bool {
	if n.disk.state.Load() != diskRoomy {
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
	case n.disk.state.Load() == diskExhausted:
	case !slices.ContainsFunc(c.Ops, addsState):
		return nil
	case !n.disk.deletesOnly.Load() && slices.ContainsFunc(c.Ops, cfs.Op.IsWriteBack):
		return nil
	}
	return cfs.Errorf("command", cfs.NoSpace, "the metadata disks are full")
}

// addsState is false for operations that free space, and those that reads and repairs need.
func addsState(op cfs.Op) bool {
	switch op.Kind {
	case cfs.OpUnlink, cfs.OpRmdir, cfs.OpRelease, cfs.OpRemoveXattr, cfs.OpSurrender, cfs.OpAcquire, cfs.OpLock, cfs.OpGrantInos:
		return false
	case cfs.OpSetAttr:
		return op.Mask&cfs.SetSize == 0
	case cfs.OpCreateSnapshot, cfs.OpSetBackup:
		return true
	}
	return op.Kind.Proposer() == cfs.BySession
}
