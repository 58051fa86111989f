package client

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/ops"
)

// Losses returns the client's ledger. A mount adds what its previous daemon has lost, and checks
// the calls that need its knowledge of processes.
func (c *Client) Losses() *loss.Ledger { return c.ledger }

// NamesLost returns the error of a change to an inode's name or entries that was lost since a time,
// even if it has been reported. An fsync of a descriptor that was open then must fail. After very
// many losses it may report one that did not affect the inode.
func (c *Client) NamesLost(i cfs.Ino, since time.Time) error {
	return c.ledger.NamesLost(cfs.AnyUser, i, since)
}

// lossReported marks a file's write-back error as reported, if the ledger has just done that. The
// job's next attempt would otherwise fail for the same loss.
func (c *Client) lossReported(i cfs.Ino, lostAt time.Time) {
	n := c.inodes.find(i)
	if n == nil {
		return
	}
	n.mu.Lock()
	if n.hasLossLocked() && !n.errs.lost.at.After(lostAt) {
		n.errs.reported = true
	}
	n.mu.Unlock()
	c.inodes.settle(n)
}

// checkNames returns an error if a command's change of names would follow a loss that the caller's
// job does not know of.
func (c *core) checkNames(caller loss.Caller, command []cfs.Op) (err error) {
	for i := range command {
		op := &command[i]
		if dir := ops.DirOfNewName(op); dir != 0 {
			err = cmp.Or(err, c.ledger.Check(caller, loss.NewName, dir))
		} else if op.Kind == cfs.OpUnlink || op.Kind == cfs.OpRmdir {
			err = cmp.Or(err, c.ledger.Check(caller, loss.RemoveName, op.Dir))
		}
	}
	return err
}

// recordLostOp enters a queued operation that will never be committed into the ledger.
func (wb *writeBehind) recordLostOp(p *queuedOp, cause error) {
	in := loss.Incident{Writers: []loss.Writer{p.by.Writer}, Cause: cause}
	in.Inodes = append(in.Inodes, p.Inodes...)
	if p.Renamed != 0 {
		in.Inodes = append(in.Inodes, p.Renamed)
	}
	if dir := ops.DirOfNewName(&p.Ops[0]); dir != 0 && !p.createsUnfinishedFile() {
		in.Dirs, in.Closed = markerDirsFrom(dir, wb.salvage.knownLink), true
	}
	wb.ledger.Record(in)
}

// createsUnfinishedFile reports whether the operation creates a file that is no result yet, or no
// longer: it is still open, so that its descriptor reports the loss, or it has been deleted again.
func (p *queuedOp) createsUnfinishedFile() bool {
	if p.Ops[0].Kind != cfs.OpCreate {
		return false
	}
	n := p.effects[1].n
	return n != nil && (n.isOpen() || n.isGone())
}

// markerDirs returns the directories in which a new name could mark an inode as complete.
func markerDirs(i cfs.Ino, link func(cfs.Ino) (cfs.Link, bool)) []cfs.Ino {
	if i == cfs.RootIno {
		return nil
	}
	l, ok := link(i)
	if !ok {
		return nil
	}
	return markerDirsFrom(l.Dir, link)
}

// markerDirsFrom returns the directory of a loss, and then those above it. The root, which all jobs
// share, counts only for its own entries.
func markerDirsFrom(dir cfs.Ino, link func(cfs.Ino) (cfs.Link, bool)) []cfs.Ino {
	dirs := []cfs.Ino{dir}
	for dir != cfs.RootIno && len(dirs) < maxPathDepth {
		l, ok := link(dir)
		if !ok || l.Dir == cfs.RootIno {
			break
		}
		dir = l.Dir
		dirs = append(dirs, dir)
	}
	return dirs
}

// MarkerDirs returns the directories in which a new name could mark an inode as complete, as far as
// they are known. It is for a process that reports the losses of its predecessor.
func (c *Client) MarkerDirs(ctx context.Context, i cfs.Ino) []cfs.Ino {
	return markerDirs(i, func(i cfs.Ino) (cfs.Link, bool) { return c.firstLink(ctx, i) })
}
