package keyspace

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// Anonymous returns the bucket as a caller without a key sees it.
func (b *Bucket) Anonymous() *Bucket {
	view := *b
	view.Cred = AnonymousCred(0)
	return &view
}

// ACL returns the access ACL of an inode, or the equivalent of its mode if it has none.
func (b *Bucket) ACL(ctx context.Context, a *cfs.Attr) (perm.ACL, error) {
	return b.readACL(ctx, a.Ino, cfs.XattrACLAccess, a.Mode)
}

// DefaultACL returns the default ACL of a directory, or the equivalent of mode if it has none.
func (b *Bucket) DefaultACL(ctx context.Context, dir cfs.Ino, mode uint32) (perm.ACL, error) {
	return b.readACL(ctx, dir, cfs.XattrACLDefault, mode)
}

func (b *Bucket) readACL(ctx context.Context, ino cfs.Ino, xattr string, mode uint32) (perm.ACL, error) {
	value, err := b.FS.GetXattr(ctx, cfs.Cred{}, ino, xattr)
	if errors.Is(err, cfs.NoAttr) {
		return perm.ModeACL(mode), nil
	}
	if err != nil {
		return nil, err
	}
	acl, _ := perm.ParseACL(value)
	if acl == nil {
		return nil, cfs.Errorf("read ACL", cfs.Corrupt, "inode %d has an invalid ACL", uint64(ino))
	}
	return acl, nil
}

// MakePrivate closes a directory to all but its owner, as "chmod go=" does.
func (b *Bucket) MakePrivate(ctx context.Context, dir cfs.Ino) error {
	a, err := b.FS.GetAttr(ctx, dir)
	if err == nil && a.Mode&0o077 != 0 {
		_, err = b.FS.SetAttr(ctx, b.Cred, dir, cfs.SetMode, cfs.Attr{Mode: a.Mode & cfs.ModePerm &^ 0o077})
	}
	return err
}

// ReplacementPermissions returns the permissions for a file that replaces old, the entry of a key.
// They admit no new user but the caller. The result is nil if old is not an object.
func (b *Bucket) ReplacementPermissions(ctx context.Context, key string, old cfs.Attr, private bool) (_ *vfs.Permissions, err error) {
	isLink := old.Mode&cfs.ModeType == cfs.ModeSymlink
	if isLink {
		// The new file is not protected by the directories of the link's target, apart from the
		// bucket's own.
		anybody := b.Anonymous()
		anybody.entered = true
		switch old, err = anybody.followLinks(ctx, key); {
		case errors.Is(err, cfs.Access):
			return &vfs.Permissions{UID: b.Cred.UID, GID: b.Cred.GID, ACL: perm.ModeACL(0o600)}, nil
		case err != nil && !IsMissing(err):
			return nil, err
		}
	}
	if !old.IsRegular() {
		return nil, nil
	}
	p := &vfs.Permissions{UID: old.UID, GID: old.GID}
	if p.ACL, err = b.ACL(ctx, &old); err != nil {
		return nil, err
	}
	if old.UID != b.Cred.UID && (isLink || !perm.Allowed(b.Cred, &old, p.ACL, perm.Write)) {
		// The former owner joins the group or the others, and must gain nothing there.
		shared := old.Mode & (old.Mode >> 6 & 7 * 0o011)
		if shared&0o070 == 0 && !p.ACL.IsMode() {
			shared = 0 // An empty mask would disable the entries that deny access.
		}
		p.UID = b.Cred.UID
		p.ACL.Chmod(old.Mode&0o100 | 0o600 | shared)
	}
	switch {
	case !private:
	case b.Cred.UID == 0 || b.Cred.UID == p.UID:
		p.ACL = perm.ModeACL(p.ACL.Mode() & 0o700)
	case perm.Allowed(b.Cred, &old, p.ACL, perm.Read):
		p.ACL = perm.UserACL(old.Mode, b.Cred.UID, perm.Read|perm.Write)
	default:
		p.ACL = perm.UserACL(old.Mode, b.Cred.UID, perm.Write)
	}
	return p, nil
}
