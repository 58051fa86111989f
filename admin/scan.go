package admin

import (
	"context"
	"errors"
	"iter"

	"github.com/claudefs/claudefs/cfs"
)

// ScanOptions select what [Client.Scan] returns.
type ScanOptions struct {
	// Snapshot, unless 0, is the ID of the snapshot whose tree is scanned. Inodes have their live
	// numbers.
	Snapshot uint64
	// AboveGen leaves out inodes whose Attr.Gen is not above it. Pass an earlier snapshot's ID to get
	// the inodes that have changed since.
	AboveGen uint64
	// Xattrs includes extended attributes.
	Xattrs bool
}

// Scan yields every inode that has a name, once and with all its links, in the order of inode
// numbers. An error ends the sequence.
//
// A scan recalls no lease, so it does not slow clients down, and it misses the changes that they
// have not committed. A scan of the live tree is not atomic. For a consistent result, scan a
// snapshot.
func (c *Client) Scan(ctx context.Context, opt ScanOptions) iter.Seq2[cfs.ScannedInode, error] {
	return func(yield func(cfs.ScannedInode, error) bool) {
		err := c.awaitVolumes(ctx)
		if err == nil {
			err = c.scan(ctx, opt, func(n cfs.ScannedInode) bool { return yield(n, nil) })
		}
		if opt.Snapshot != 0 && (errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.Stale)) {
			err = cfs.Errorf("", cfs.NotFound, "snapshot %d does not exist or has been deleted", opt.Snapshot)
		}
		if err != nil {
			yield(cfs.ScannedInode{}, err)
		}
	}
}

func (c *Client) scan(ctx context.Context, opt ScanOptions, yield func(cfs.ScannedInode) bool) error {
	var pending cfs.ScannedInode // Its links may continue in the next answer.
	for q := (&cfs.Query{Kind: cfs.QueryScan, Snapshot: opt.Snapshot, Index: opt.AboveGen, WithAttrs: opt.Xattrs}); ; {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return err
		}
		for _, n := range a.Inodes {
			if n.Attr.Ino == pending.Attr.Ino {
				pending.Links = append(pending.Links, n.Links...)
				continue
			}
			if pending.Attr.Ino != 0 && !yield(pending) {
				return nil
			}
			pending = n
		}
		if !a.More {
			break
		}
		q.Ino, q.Dir, q.Name = a.Next.Ino, a.Dir.Ino, string(a.Value)
	}
	if pending.Attr.Ino != 0 {
		yield(pending)
	}
	return nil
}
