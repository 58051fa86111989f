package client

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
)

// Stores into a mapping cannot be refused, so an account may go over its quota. It must then get no
// new file and no larger size, which would make room for more of them.

// admitGrowth returns cfs.QuotaExceeded if the account is over a quota, or has no room for the
// inodes.
func (n *inode) admitGrowth(ctx context.Context, of owners, inodes uint64) error {
	err := n.admit(ctx, of, cfs.Room{Bytes: 1, Inodes: inodes}, nil)
	if !errors.Is(err, cfs.QuotaExceeded) {
		return err
	}
	if err := n.c.commitAll(ctx, n.c.inodes.all()); err != nil {
		return err
	}
	return n.refill(ctx, of, cfs.Room{Inodes: 1}, nil) // It may be at its limit, but not over.
}

// admitAttrs checks the quotas for an OpSetAttr. It sets op.CheckQuota if the leader must decide,
// which it does for a user's change of the group. n is nil unless the inode is in the table.
func (c *Client) admitAttrs(ctx context.Context, cred cfs.Cred, n *inode, op *cfs.Op) error {
	m := c.maps.Current()
	resizes := op.Mask&cfs.SetSize != 0 && op.Attr.Size > 0 && m.Volumes.Quotas
	regroups := op.Mask&cfs.SetGID != 0 && cred.UID != 0 && m.Volumes.OwnerQuotas
	if !resizes && !regroups || m.Level < cfs.LevelPolicies || isDeferred(ctx) {
		return nil
	}
	now, err := c.GetAttr(ctx, op.Ino)
	if err != nil {
		return err
	}
	op.CheckQuota = regroups && op.Attr.GID != now.GID
	if !resizes || op.Attr.Size <= now.Size || !now.IsRegular() {
		return nil
	}
	return n.admitGrowth(ctx, n.ownersOf(nil), 0)
}
