package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// UsageOf calls the method of the same name.
//
// Deprecated: Use [Client.UsageOf].
func UsageOf(ctx context.Context, c *Client, i cfs.Ino, kind cfs.OwnerKind, id uint32) (u OwnerUsage, err error) {
	return c.UsageOf(ctx, i, kind, id)
}

// EndSession calls the method of the same name.
//
// Deprecated: Use [Client.EndSession].
func EndSession(ctx context.Context, c *Client, id cfs.SessionID) error {
	return c.EndSession(ctx, id)
}

// MarkerDirs returns the directory of an inode and those above it, as far as they are known. The
// root counts only for its own entries.
//
// Deprecated: A job that has lost a change is stopped in all directories.
func (c *Client) MarkerDirs(ctx context.Context, i cfs.Ino) (dirs []cfs.Ino) {
	for i != cfs.RootIno && len(dirs) < maxPathDepth {
		l, ok := c.firstLink(ctx, i)
		if isAboveTop := l.Dir == cfs.RootIno && len(dirs) > 0; !ok || isAboveTop {
			break
		}
		i = l.Dir
		dirs = append(dirs, i)
	}
	return dirs
}
