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
	if cfs.CheckXattrName(name) == cfs.KindOK && c.local.hasNoXattrs(i) || name == perm.CapabilityXattr && c.inodes.has(i, coherence.NoPrivileges) {
		return nil, cfs.E("get xattr", cfs.NoAttr, nil)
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
		if n.noXattrs.Store(false); n.hasPendingAttrs() {
			if err := n.flush(ctx); err != nil {
				return err
			}
		}
	}
	defer c.writeBehind.changesACL(op.Ino, op.Name)()
	_, err = c.change(ctx, cred, op)
	return err
}

// ListXattr lists the names of an inode's extended attributes.
func (c *Client) ListXattr(ctx context.Context, i cfs.Ino) ([]string, error) {
	if c.local.hasNoXattrs(i) {
		return nil, nil
	}
	v, err := c.cachedValue(ctx, metacache.ValueKey{Ino: i, Kind: cfs.QueryListXattr})
	return slices.Clone(v.Names), err
}

// trivialACL reports whether op leaves an exclusively leased inode without ACLs, as cp -a does for
// each file. It returns the equivalent change of attributes, which can be deferred.
func (v *localView) trivialACL(cred cfs.Cred, op *cfs.Op) (mask cfs.SetMask, a cfs.Attr, ok bool) {
	if op.Name != cfs.XattrACLAccess && op.Name != cfs.XattrACLDefault || cred.Enforce || op.Flags&^cfs.XattrKillSgid != 0 || v.readOnly() {
		return 0, a, false
	}
	if a, ok = v.inodes.exclusiveAttr(op.Ino); !ok || !v.hasNoXattrs(op.Ino) {
		return 0, a, false
	}
	if op.Kind == cfs.OpRemoveXattr {
		return 0, a, true
	}
	acl, kind := perm.ParseACL(op.Value)
	if kind != cfs.KindOK || acl == nil || op.Name != cfs.XattrACLAccess || !acl.IsMode() {
		return 0, a, false
	}
	if a.Mode = a.Mode&^0o777 | acl.Mode(); op.Flags != 0 {
		a.Mode &^= cfs.ModeSetgid
	}
	return cfs.SetMode, a, true
}
