package client

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// prepareRename orders the dirty data of a file before its rename over another, so that one of them
// is whole after a crash, even if the file is still open. A file that has lost data is not renamed.
// That fails only once, because the file may be rewritten without an fsync.
func (c *Client) prepareRename(ctx context.Context, op *cfs.Op) (*inode, error) {
	i, known := c.local.name(op.Dir, op.Name)
	if !known && !slices.ContainsFunc(c.inodes.all(), (*inode).incomplete) {
		return nil, nil
	}
	if !known {
		a, _ := c.Lookup(ctx, op.Dir, op.Name) // The rename reports an error.
		i = a.Ino
	}
	n := c.inodes.find(i)
	if n == nil || !n.incomplete() {
		return nil, nil
	}
	if old, known := c.local.name(op.NewDir, op.NewName); !known || old != 0 {
		n.markClosed()
	}
	return n, n.takeLoss()
}

// awaitOthersData commits the closed data of a file that the caller is about to rename, if another
// user has written it. Its loss would fail only that user's changes, and this rename would publish
// an incomplete file.
func (n *inode) awaitOthersData(ctx context.Context) error {
	n.mu.Lock()
	foreign := len(n.closes) > 0 && !n.users.mayBeWrittenBy(loss.CallerOf(ctx).User())
	n.mu.Unlock()
	if foreign {
		if err := n.flush(ctx); err != nil {
			return err
		}
	}
	return n.takeLoss()
}

// incomplete reports whether a file has dirty data, or has lost data without a report.
func (n *inode) incomplete() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isDirtyLocked() || n.hasLossLocked()
}

func (n *inode) hasLossLocked() bool {
	return !n.attr.IsDir() && n.errs.lost.err != nil && !n.errs.reported
}

// takeLoss is takeError for a file that has lost data.
func (n *inode) takeLoss() error {
	n.mu.Lock()
	lost := n.hasLossLocked()
	n.mu.Unlock()
	if !lost {
		return nil
	}
	defer n.c.inodes.settle(n) // Only the error may have kept it in the table.
	return n.takeError()
}

// renameNow commits a rename before it returns. The reply omits the moved inodes, and no recall
// invalidates an inode under this session's exclusive lease, so their ctime is updated here.
func (c *Client) renameNow(ctx context.Context, cred cfs.Cred, op cfs.Op) error {
	from, to := cfs.Link{Dir: op.Dir, Name: op.Name}, cfs.Link{Dir: op.NewDir, Name: op.NewName}
	type move struct {
		to    cfs.Link
		ino   cfs.Ino
		known bool
	}
	i, known := c.local.name(from.Dir, from.Name)
	moves := []move{{to, i, known}}
	if op.Flags == cfs.RenameExchange {
		i, known = c.local.name(to.Dir, to.Name)
		moves = append(moves, move{from, i, known})
	}
	var then []cfs.Op
	if op.Flags&cfs.RenameWhiteout != 0 {
		op.Flags &^= cfs.RenameWhiteout
		then = append(then, cfs.Op{Kind: cfs.OpCreate, Dir: from.Dir, Name: from.Name, Exclusive: true,
			Attr: cfs.Attr{Mode: cfs.ModeChar, UID: cred.UID, GID: cred.GID}})
	}
	res, err := c.doHolding(ctx, cred, op, to.Dir, to.Name, then...)
	if err != nil || from == to || c.exclusive.held.Load() == 0 && !c.fileLeases.acquiring.Load() {
		return err
	}
	for _, m := range moves {
		if n := c.inodes.find(m.ino); m.known && (n == nil || n.renamedIn(&res.Dir)) {
			continue
		}
		if _, err := c.lookup(ctx, m.to.Dir, m.to.Name); err != nil { // the rename has still succeeded
			c.log.Debug("failed to fetch the attributes of a renamed inode", "name", m.to.Name, "err", err)
		}
	}
	return nil
}

// renamedIn takes the ctime of a renamed inode from its directory. It returns false if only the
// leader knows the result: a commit is in flight, or both names may have been links to the inode.
func (n *inode) renamedIn(dir *cfs.Attr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case !n.state.State().HasLease() && !n.acquiring || n.attr.Gen >= dir.Gen:
	case n.commit != nil || !n.attr.IsDir() && n.attr.Nlink > 1:
		return false
	default:
		n.attr.CtimeNS, n.renamed = dir.CtimeNS, lastRename{dir.CtimeNS, dir.Gen}
	}
	return true
}

// commitForRename commits the closed data and the queued changes, because another client renames a
// directory in whose tree this one has exclusive leases. While the devices are full, it does not
// answer.
func (c *Client) commitForRename(epoch uint64, ack *wirepb.Ack) {
	if err := session.RetryWhileFull(func() error { return c.queue.AwaitAll(c.ctx) }); err != nil {
		c.log.Debug("failed to commit for another client's rename; the leader will ask again", "err", err)
		c.leases.Unclaim(ack.Id)
		return
	}
	ack.Kind = uint32(wire.AckSynced)
	c.leases.Acknowledge(epoch, ack)
}
