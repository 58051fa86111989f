package client

import (
	"bytes"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/perm"
)

// GetXattr returns the value of an extended attribute, or cfs.NoAttr.
func (c *Client) GetXattr(ctx context.Context, i cfs.Ino, name string) ([]byte, error) {
	a, acls := c.local.knownXattrs(i)
	known := acls != nil && cfs.CheckXattrName(name) == cfs.KindOK
	if known {
		if value := acls.value(name, a.Mode); value != nil {
			return value, nil
		}
	}
	if known || name == perm.CapabilityXattr && c.inodes.has(i, coherence.NoPrivileges) {
		return nil, cfs.E("get xattr", cfs.NoAttr, nil)
	}
	if c.fetchACLs.Load() && isACL(name) {
		switch value, ok := c.local.leasedACL(i, name); {
		case value != nil:
			return value, nil
		case ok:
			return nil, cfs.E("get xattr", cfs.NoAttr, nil)
		}
	}
	v, err := c.cachedValue(ctx, metacache.ValueKey{Ino: i, Kind: cfs.QueryGetXattr, Name: name})
	return bytes.Clone(v.Bytes), err
}

// SetXattr sets an extended attribute; flags are XATTR_CREATE or XATTR_REPLACE.
func (c *Client) SetXattr(ctx context.Context, cred cfs.Cred, i cfs.Ino, name string, value []byte, flags uint32) error {
	return c.changeXattr(ctx, cred, cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: name, Value: value, Flags: flags})
}

// RemoveXattr removes an extended attribute.
func (c *Client) RemoveXattr(ctx context.Context, cred cfs.Cred, i cfs.Ino, name string) error {
	return c.changeXattr(ctx, cred, cfs.Op{Kind: cfs.OpRemoveXattr, Ino: i, Name: name})
}

func (c *Client) changeXattr(ctx context.Context, cred cfs.Cred, op cfs.Op) (err error) {
	if mask, a, ok := c.local.trivialACL(cred, &op); ok {
		if mask != 0 {
			_, err = c.SetAttr(ctx, cred, op.Ino, mask, cfs.Attr{Mode: a.Mode})
		}
		return err
	}
	if n := c.inodes.find(op.Ino); n != nil {
		if n.xattrs.Store(nil); n.hasPendingAttrs() {
			if err := n.flush(ctx); err != nil {
				return err
			}
		}
	}
	defer c.writeBehind.changesACL(op.Ino, op.Name)()
	_, err = c.change(ctx, cred, op)
	if n := c.inodes.find(op.Ino); n != nil { // Its lease may have been acquired meanwhile.
		n.xattrs.Store(nil)
	}
	return err
}

// ListXattr lists the names of an inode's extended attributes.
func (c *Client) ListXattr(ctx context.Context, i cfs.Ino) ([]string, error) {
	if _, acls := c.local.knownXattrs(i); acls != nil {
		return acls.names(), nil
	}
	v, err := c.cachedValue(ctx, metacache.ValueKey{Ino: i, Kind: cfs.QueryListXattr})
	return slices.Clone(v.Names), err
}
