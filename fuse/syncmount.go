package fuse

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// syncInodes commits each attribute change before it returns, for Options.Sync. No other operation
// needs such help: the kernel marks every write on a sync mount with O_DSYNC, and the client defers
// nothing else unless it has client.Config.WriteBehind.
type syncInodes struct {
	inodes
	syncer syncer
}

// SetAttr changes attributes and commits the inode.
func (s syncInodes) SetAttr(
	ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, want cfs.Attr,
) (cfs.Attr, error) {
	a, err := s.inodes.SetAttr(ctx, cred, ino, mask, want)
	if err != nil {
		return a, err
	}
	return a, s.syncer.Commit(ctx, ino)
}
