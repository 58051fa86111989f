package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// Link adds a name to an inode. The first name of one that Tmpfile made ends the
// session's hold of it.
func (c *Client) Link(ctx context.Context, cred cfs.Cred, i, dir cfs.Ino, name string) (cfs.Attr, error) {
	n := c.inodes.find(i)
	retained := n != nil && c.retain(n) // so that the last close of one without a name comes after
	if retained {
		defer func() { c.release(n) }()
	}
	op := cfs.Op{Kind: cfs.OpLink, Ino: i, Dir: dir, Name: name}
	c.claim(ctx, &op)
	if a, queued, err := c.writeBehind.link(ctx, cred, op); queued || err != nil {
		return a, err
	}
	return c.commitLink(ctx, cred, op, retained && n.orphan.Load())
}

// commitLink sends an OpLink and waits for its result.
func (c *Client) commitLink(ctx context.Context, cred cfs.Cred, op cfs.Op, nameless bool) (cfs.Attr, error) {
	n := c.inodes.find(op.Ino)
	// Buffered attributes are older than the link, and a first link publishes the data.
	if n != nil && (n.hasPendingAttrs() || nameless) {
		if err := n.flush(ctx); err != nil {
			return cfs.Attr{}, err
		}
	}
	if n != nil {
		if err := n.takeLoss(); err != nil {
			return cfs.Attr{}, err
		}
	}
	a, _, err := c.entryOp(ctx, cred, op)
	if err == nil && nameless {
		n.linked()
	}
	return a, err
}

// Tmpfile creates and opens a file without a name (O_TMPFILE). It is deleted at its last close,
// unless Link has given it a name by then, which exclusive forbids.
func (c *Client) Tmpfile(ctx context.Context, cred cfs.Cred, dir cfs.Ino, mode uint32, exclusive bool, flags int) (*File, cfs.Attr, error) {
	c.nameless.Add(1) // until it is known to be open: see releaseLater
	defer c.nameless.Add(-1)
	op := cfs.Op{Kind: cfs.OpCreate, Dir: dir, Hold: true, Exclusive: exclusive, Flags: cred.Umask,
		Lease: c.mayQueueFiles() && c.exclusive.mayHold(cfs.ModeRegular),
		Attr:  cfs.Attr{Mode: cfs.ModeRegular | mode&cfs.ModePerm, UID: cred.UID, GID: cred.GID}}
	a, queued, err := c.writeBehind.create(ctx, cred, op)
	if !queued && err == nil {
		a, err = c.commitTmpfile(ctx, cred, op)
	}
	if err != nil {
		return nil, cfs.Attr{}, err
	}
	f := c.OpenNew(a, flags)
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	f.n.unlinkedLocked(true)
	f.n.queued.linkable = !exclusive
	return f, a, nil
}

// commitTmpfile sends the OpCreate of a file without a name, and waits for its result.
func (c *Client) commitTmpfile(ctx context.Context, cred cfs.Cred, op cfs.Op) (cfs.Attr, error) {
	s := c.sessions.Current()
	g := c.local.grant(s)
	res, err := c.doNaming(ctx, cred, op)
	if err != nil {
		return cfs.Attr{}, err
	}
	c.exclusive.adopt(s, res, 0, g, true)
	return res.Attr, nil
}
