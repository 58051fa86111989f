package vfs

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// settable are the attributes that SetAttr accepts.
const settable = cfs.SetMode | cfs.SetUID | cfs.SetGID | cfs.SetSize |
	cfs.SetAtime | cfs.SetMtime | cfs.SetAtimeNow | cfs.SetMtimeNow

// GetAttr returns an inode's attributes, including buffered changes. It needs no permission.
func (fs *FS) GetAttr(ctx context.Context, ino cfs.Ino) (cfs.Attr, error) {
	a, err := fs.attr(ctx, ino)
	if err != nil {
		return cfs.Attr{}, err
	}
	return fs.export.callerAttr(a), nil
}

// PlainMode returns the mode to show for an inode over a protocol that has no ACLs. The group bits
// of an inode with an ACL are its mask, so a program that gave them to a copy would open that to
// the whole group. See [perm.ACL.PlainMode].
func (fs *FS) PlainMode(ctx context.Context, a *cfs.Attr) (uint32, error) {
	if a.Mode&0o070 == 0 || a.Mode&cfs.ModeType == cfs.ModeSymlink {
		return a.Mode, nil
	}
	acl, err := fs.accessACL(ctx, a.Ino)
	if acl == nil {
		return a.Mode, err
	}
	return a.Mode & (acl.PlainMode() | ^uint32(0o077)), nil
}

// ChangeAttr returns a cache validator for an inode, such as the NFSv4 change attribute. It changes
// with every write, even a buffered one, and with every change of the attributes or directory
// entries. It does not change when buffered data is committed or the file is restriped, as
// cfs.Attr.Gen does. Values are comparable across gateways, but only for equality. Like the ctime,
// it can miss changes while the leader's clock is behind that of an earlier leader.
func ChangeAttr(a *cfs.Attr) uint64 {
	// The ctime alone would miss a change by a client whose clock is behind the last writer's.
	var h uint64
	for _, v := range [...]uint64{
		uint64(a.CtimeNS), uint64(a.MtimeNS), a.Size,
		uint64(a.Mode)<<32 | uint64(a.Nlink), uint64(a.UID)<<32 | uint64(a.GID),
	} {
		h = bits.RotateLeft64((h^v)*0x9e3779b97f4a7c15, 29) // a bijection of v
	}
	return h
}

// SetAttr sets the attributes that mask names to those of to, and returns the result. A change of
// owner clears the set-ID bits and file capabilities, and so does a change of size by a user other
// than 0.
func (fs *FS) SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, to cfs.Attr) (cfs.Attr, error) {
	const op = "set attributes"
	cred = fs.begin(cred)
	var uidMapped, gidMapped bool
	to.UID, uidMapped = fs.export.UIDs.toStored(to.UID)
	to.GID, gidMapped = fs.export.GIDs.toStored(to.GID)
	if mask&^settable != 0 || mask&cfs.SetUID != 0 && !uidMapped || mask&cfs.SetGID != 0 && !gidMapped {
		return cfs.Attr{}, fail(op, cfs.Invalid)
	}
	a, err := fs.attr(ctx, ino)
	if err = cmp.Or(err, fs.checkWritable(op, ino)); err != nil {
		return cfs.Attr{}, err
	}
	if mask&cfs.SetSize != 0 {
		if err := checkSize(op, &a, to.Size); err != nil {
			return cfs.Attr{}, err
		}
	}
	acl, err := fs.acl(ctx, cred, &a)
	if err = cmp.Or(err, fail(op, perm.CheckSetAttr(cred, &a, acl, mask, &to))); err != nil {
		return cfs.Attr{}, err
	}
	if mask != 0 { // Otherwise anybody could change the ctime.
		if a, err = fs.setAttr(ctx, cred, &a, mask, to); err != nil {
			return cfs.Attr{}, err
		}
	}
	return fs.export.callerAttr(a), nil
}

// checkSize checks that an inode can be given a size.
func checkSize(op string, a *cfs.Attr, size uint64) error {
	switch {
	case a.IsDir():
		return fail(op, cfs.IsDir)
	case !a.IsRegular():
		return fail(op, cfs.Invalid)
	case size > cfs.MaxFileSize:
		return fail(op, cfs.TooLarge)
	}
	return nil
}

// setAttr applies a permitted change to the inode with attributes a, including its effects on the
// set-ID bits and capabilities.
func (fs *FS) setAttr(ctx context.Context, cred cfs.Cred, a *cfs.Attr, mask cfs.SetMask, to cfs.Attr) (cfs.Attr, error) {
	if cred.Enforce { // The state machine applies those effects.
		return fs.c.SetAttr(ctx, cred, a.Ino, mask, to)
	}
	if mask&cfs.SetMode != 0 {
		gid := a.GID
		if mask&cfs.SetGID != 0 {
			gid = to.GID
		}
		to.Mode = perm.ChmodMode(cred, gid, to.Mode)
	}
	if !a.IsDir() && (mask&(cfs.SetUID|cfs.SetGID) != 0 || mask&cfs.SetSize != 0 && cred.UID != 0) {
		// cfs.SetKillPriv cannot be combined with a new mode, because it would clear bits of that.
		if mask&cfs.SetMode != 0 || clearsForNonMember(cred, a) {
			if err := fs.dropPrivileges(ctx, cred, a); err != nil {
				return cfs.Attr{}, err
			}
		}
		if mask&cfs.SetMode == 0 {
			mask |= cfs.SetKillPriv
		}
	}
	return fs.c.SetAttr(ctx, cred, a.Ino, mask, to)
}

// clearsForNonMember reports whether a change by the caller clears set-group-ID only because the
// caller is not in the file's group.
func clearsForNonMember(cred cfs.Cred, a *cfs.Attr) bool {
	return perm.ClearSetID(a.Mode, perm.ActsAsMember(cred, a.GID)) != perm.ClearSetID(a.Mode, true)
}

// dropPrivileges clears the set-ID bits and capabilities of a file, if it has any. It never sends a
// mode, which could undo a concurrent chmod.
func (fs *FS) dropPrivileges(ctx context.Context, cred cfs.Cred, a *cfs.Attr) error {
	kill := func(as cfs.Cred) error {
		_, err := fs.c.SetAttr(ctx, as, a.Ino, cfs.SetKillPriv, cfs.Attr{})
		return err
	}
	switch {
	case clearsForNonMember(cred, a):
		// Only the enforcing state machine considers the caller's groups. It denies a caller who has
		// lost write permission since the open; the bit then stays, but it grants nothing.
		enforced := cred
		enforced.Enforce = true
		if err := kill(enforced); !errors.Is(err, cfs.Access) {
			return err
		}
	case perm.ClearSetID(a.Mode, true) == a.Mode:
		if _, err := fs.c.GetXattr(ctx, a.Ino, perm.CapabilityXattr); errors.Is(err, cfs.NoAttr) {
			return nil
		} else if err != nil {
			return err
		}
	}
	if cred.Enforce {
		cred = cfs.Cred{Enforce: true} // The caller's permission must not be checked again.
	}
	return kill(cred)
}

// truncate sets the size of a file for a caller whose permission the state machine must not check
// again. It leaves the commit to the caller.
func (fs *FS) truncate(ctx context.Context, cred cfs.Cred, a *cfs.Attr, size uint64) error {
	if err := checkSize("truncate", a, size); err != nil {
		return err
	}
	cred.Enforce = false
	_, err := fs.setAttr(ctx, cred, a, cfs.SetSize, cfs.Attr{Size: size})
	return err
}

func isACL(name string) bool { return name == cfs.XattrACLAccess || name == cfs.XattrACLDefault }

// checkXattr returns the attributes of an inode whose extended attribute the caller may access.
// want is perm.Read or perm.Write.
func (fs *FS) checkXattr(ctx context.Context, op string, cred cfs.Cred, ino cfs.Ino, name string, want uint32) (cfs.Attr, error) {
	if err := fail(op, cfs.CheckXattrName(name)); err != nil {
		return cfs.Attr{}, err
	}
	a, err := fs.attr(ctx, ino)
	if err == nil && want == perm.Write {
		err = fs.checkWritable(op, ino)
	}
	if err != nil {
		return a, err
	}
	acl, err := fs.acl(ctx, cred, &a)
	return a, cmp.Or(err, fail(op, perm.CheckXattr(cred, &a, acl, name, want)))
}

// GetXattr returns the value of an extended attribute, or cfs.NoAttr. The IDs in an ACL are mapped.
func (fs *FS) GetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) ([]byte, error) {
	if _, err := fs.checkXattr(ctx, "get xattr", fs.begin(cred), ino, name, perm.Read); err != nil {
		return nil, err
	}
	value, err := fs.c.GetXattr(ctx, ino, name)
	if err != nil || !isACL(name) {
		return value, err
	}
	if acl, k := perm.ParseACL(value); k == cfs.KindOK && acl.MapIDs(fs.export.UIDs.toCaller, fs.export.GIDs.toCaller) {
		value = acl.Encode()
	}
	return value, nil
}

// ListXattr returns the names of the extended attributes that the caller may know of.
func (fs *FS) ListXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino) ([]string, error) {
	if _, err := fs.attr(ctx, ino); err != nil {
		return nil, err
	}
	cred = fs.begin(cred)
	names, err := fs.c.ListXattr(ctx, ino)
	return slices.DeleteFunc(names, func(name string) bool {
		return !perm.XattrVisible(cred, name) || strings.HasPrefix(name, cfs.XattrFileBackup)
	}), err
}

// SetXattr sets an extended attribute. flags is 0, cfs.XattrCreate or cfs.XattrReplace.
func (fs *FS) SetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string, value []byte, flags uint32) error {
	const op = "set xattr"
	switch {
	case flags&^(cfs.XattrCreate|cfs.XattrReplace) != 0:
		return fail(op, cfs.Invalid)
	case len(value) > cfs.MaxXattrValue:
		return fail(op, cmp.Or(cfs.CheckXattrName(name), cfs.TooBig))
	}
	cred = fs.begin(cred)
	a, err := fs.checkXattr(ctx, op, cred, ino, name, perm.Write)
	if err != nil {
		return err
	}
	if isACL(name) {
		acl, k := perm.ParseACL(value)
		if k == cfs.KindOK && !acl.MapIDs(fs.export.UIDs.toStored, fs.export.GIDs.toStored) {
			k = cfs.Invalid
		}
		if err := fail(op, cmp.Or(k, perm.CheckSetACL(cred, &a, name, acl))); err != nil {
			return err
		}
		if acl == nil && name == cfs.XattrACLDefault && !a.IsDir() {
			return nil
		}
		if value = acl.Encode(); !perm.ActsAsMember(cred, a.GID) {
			flags |= cfs.XattrKillSgid
		}
	}
	return fs.c.SetXattr(ctx, cred, ino, name, value, flags)
}

// RemoveXattr removes an extended attribute.
func (fs *FS) RemoveXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) error {
	const op = "remove xattr"
	cred = fs.begin(cred)
	a, err := fs.checkXattr(ctx, op, cred, ino, name, perm.Write)
	if err != nil {
		return err
	}
	if isACL(name) && !perm.ActsAsOwner(cred, &a) {
		return fail(op, cfs.Permission)
	}
	return fs.c.RemoveXattr(ctx, cred, ino, name)
}
