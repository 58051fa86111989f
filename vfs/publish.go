package vfs

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

// copyBufferBytes is the size of the reads and writes of a copy that cannot go by reference.
const copyBufferBytes = 256 << 10

// CreateTemp creates a file without a name, open for reading and writing, as O_TMPFILE does. It
// inherits the group and the default ACL of dir. Unless it is published, it is deleted on Close or
// when the client's session ends.
func (fs *FS) CreateTemp(ctx context.Context, cred cfs.Cred, dir cfs.Ino, mode uint32) (*File, error) {
	const op = "create"
	cred = fs.begin(cred)
	d, err := fs.openDir(ctx, op, cred, dir, perm.Write|perm.Exec)
	if err = cmp.Or(fs.checkWritable(op, dir), err); err != nil {
		return nil, err
	}
	return fs.createTemp(ctx, cred, cred, dir, perm.CreateMode(cred, &d.Attr, cfs.ModeRegular|mode&cfs.ModePerm))
}

// CreateTempFor is like CreateTemp with mode 0600, but the file belongs to another user and group,
// whose quotas apply to it. They need no access to dir. The caller must be user 0, and the IDs are
// not mapped.
func (fs *FS) CreateTempFor(ctx context.Context, cred cfs.Cred, dir cfs.Ino, uid, gid uint32) (*File, error) {
	const op = "create"
	cred = fs.begin(cred)
	if cred.UID != 0 {
		return nil, fail(op, cfs.Permission)
	}
	_, err := fs.openDir(ctx, op, cred, dir, perm.Write|perm.Exec)
	if err = cmp.Or(fs.checkWritable(op, dir), err); err != nil {
		return nil, err
	}
	// Without Enforce, the state machine does not check the owner's permissions.
	return fs.createTemp(ctx, cred, cfs.Cred{UID: uid, GID: gid}, dir, cfs.ModeRegular|0o600)
}

func (fs *FS) createTemp(ctx context.Context, cred, owner cfs.Cred, dir cfs.Ino, mode uint32) (*File, error) {
	start := time.Now()
	file, a, err := fs.c.Tmpfile(ctx, owner, dir, mode, false, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	f := fs.newFile(file, a.Ino, cred, os.O_RDWR, start)
	f.unprivileged.Store(a.Mode&(cfs.ModeSetuid|cfs.ModeSetgid) == 0)
	return f, nil
}

// PublishOptions are the attributes and conditions of File.Publish. Xattrs must be in the "user."
// namespace.
type PublishOptions = client.Publication

// Publish makes the data of a file from CreateTemp durable. Then it atomically sets the attributes
// in opts and gives the file a name, replacing a non-directory of that name. If it fails, the file
// stays unnamed and Publish may be called again, with any directory.
func (f *File) Publish(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, opts PublishOptions) (cfs.Attr, error) {
	if err := f.PublishAs(ctx, cred, dir, name, opts, nil); err != nil {
		return cfs.Attr{}, err
	}
	return f.Attr(ctx)
}

// Permissions are the owner, group and access ACL of a file. The ACL determines the mode.
type Permissions struct {
	UID, GID uint32
	ACL      perm.ACL
}

// PublishAs is like Publish, but first gives the file the permissions p, unless p is nil. It does
// not check that cred could set them, and does not map their IDs. After a failure, the file may
// have them already.
func (f *File) PublishAs(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, opts PublishOptions, p *Permissions) (err error) {
	const op = "publish"
	if err := cmp.Or(f.checkMode(op, perm.Write), checkPublication(name, opts)); err != nil {
		return err
	}
	cred = f.fs.begin(cred)
	cred.Enforce = true // Only the state machine knows which inode is replaced.
	f.unprivileged.Store(false)
	if p != nil {
		if opts, err = f.setPermissions(ctx, cred, opts, p); err != nil {
			return err
		}
	}
	return f.file.Publish(ctx, cred, dir, name, opts)
}

func checkPublication(name string, opts PublishOptions) error {
	const op = "publish"
	if err := checkName(op, name); err != nil {
		return err
	}
	for xattr := range opts.Xattrs {
		if !strings.HasPrefix(xattr, "user.") {
			return cfs.Errorf(op, cfs.Unsupported, "extended attribute %q is not in the user namespace", xattr)
		}
	}
	return nil
}

// PublishData has the effect of CreateTemp in dir, WriteAt and [File.PublishAs], but takes one
// command. It returns cfs.Unsupported, and changes nothing, if the file needs those separate calls.
// That is so in the cases of [client.Client.PublishData], and if cred could not set p itself.
func (fs *FS) PublishData(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32, data []byte, opts PublishOptions, p *Permissions) error {
	const op = "publish"
	cred = fs.begin(cred)
	d, err := fs.openDir(ctx, op, cred, dir, perm.Write|perm.Exec)
	if err = cmp.Or(checkPublication(name, opts), fs.checkWritable(op, dir), err); err != nil {
		return err
	}
	file := client.NewFile{Mode: perm.CreateMode(cred, &d.Attr, cfs.ModeRegular|mode&cfs.ModePerm), Data: data}
	if p != nil {
		if !p.settableBy(cred) {
			return fail(op, cfs.Unsupported)
		}
		file.Chown, opts.Xattrs = &cfs.Attr{UID: p.UID, GID: p.GID}, p.withACL(opts.Xattrs)
	}
	cred.Enforce = true // Only the state machine knows which inode is replaced.
	switch err = fs.c.PublishData(ctx, cred, dir, name, file, opts); cfs.KindOf(err) {
	case cfs.KindOK:
		fs.users.Wrote(cred.UID, len(data))
	case cfs.Permission, cfs.Access: // The group may be another, or the mode may forbid writes.
		return cfs.E(op, cfs.Unsupported, err)
	}
	return err
}

// settableBy reports whether cred may set the ACL and extended attributes of a file with these
// permissions.
func (p *Permissions) settableBy(cred cfs.Cred) bool {
	return cred.UID == 0 || cred.UID == p.UID && p.ACL.Mode()&0o200 != 0
}

// withACL returns a copy of xattrs that also has the ACL.
func (p *Permissions) withACL(xattrs map[string][]byte) map[string][]byte {
	all := map[string][]byte{cfs.XattrACLAccess: p.ACL.Encode()}
	maps.Copy(all, xattrs)
	return all
}

// SetOwner gives a file from CreateTemp the owner and group of p, as PublishAs does. Their quotas
// then apply to its writes.
func (f *File) SetOwner(ctx context.Context, p *Permissions) error {
	a, err := f.file.Attr(ctx)
	if err == nil && (a.UID != p.UID || a.GID != p.GID) {
		_, err = f.fs.c.SetAttr(ctx, cfs.Cred{Enforce: true}, f.ino, cfs.SetUID|cfs.SetGID, cfs.Attr{UID: p.UID, GID: p.GID})
	}
	return err
}

// setPermissions makes the changes of PublishAs that cred may not make, and returns the options for
// the others.
func (f *File) setPermissions(ctx context.Context, cred cfs.Cred, opts PublishOptions, p *Permissions) (PublishOptions, error) {
	c, root := f.fs.c, cfs.Cred{Enforce: true}
	err := f.SetOwner(ctx, p)
	xattrs := p.withACL(opts.Xattrs)
	if err != nil || p.settableBy(cred) {
		opts.Xattrs = xattrs
		return opts, err
	}
	if opts.Digest != nil {
		xattrs[cfs.XattrDigest] = opts.Digest
	}
	opts.Xattrs, opts.Digest = nil, nil
	err = f.file.Sync(ctx) // A later commit would delete the digest.
	for name, value := range xattrs {
		if err == nil {
			err = c.SetXattr(ctx, root, f.ino, name, value, 0)
		}
	}
	return opts, err
}

// HasQuota reports whether a byte quota may apply to an inode.
func (fs *FS) HasQuota(ctx context.Context, ino cfs.Ino) bool { return fs.c.HasQuota(ctx, ino) }

// HasQuota is like FS.HasQuota, and exact, because the client tracks the volume of an open file.
func (f *File) HasQuota(ctx context.Context) bool { return f.fs.HasQuota(ctx, f.ino) }

// ExemptFromQuota is [client.File.ExemptFromQuota].
func (f *File) ExemptFromQuota(off uint64) { f.file.ExemptFromQuota(off) }

// Digest returns the digest that a file was published with, or cfs.NoAttr if it has none. The
// metadata servers delete a digest in the same command as any write or truncation, and no extended
// attribute call lists, sets or copies it. It needs no permission.
func (fs *FS) Digest(ctx context.Context, ino cfs.Ino) ([]byte, error) { return fs.c.Digest(ctx, ino) }

// CopyRange copies n bytes from srcOff to dstOff of dst, by reference where possible. It copies
// fewer, without an error, only at the end of the source.
func (f *File) CopyRange(ctx context.Context, dst *File, srcOff, dstOff, n uint64) (done uint64, err error) {
	const op = "copy range"
	if err := cmp.Or(f.checkMode(op, perm.Read), dst.checkMode(op, perm.Write)); err != nil {
		return 0, err
	}
	var mask cfs.SetMask
	if dst.cred.UID != 0 {
		mask = cfs.SetKillPriv
	}
	for done < n {
		copied, err := f.file.CopyRange(ctx, dst.file, srcOff+done, dstOff+done, n-done, mask)
		if errors.Is(err, cfs.InlineFull) {
			copied, err = f.copyBytes(ctx, dst, srcOff+done, dstOff+done, n-done)
		}
		if done += copied; copied == 0 || err != nil {
			return done, err
		}
	}
	return done, nil
}

// RecordRead makes the file count as read when it is closed. CopyRange alone does not, because it
// also assembles files from temporary ones.
func (f *File) RecordRead() { f.file.MayRead() }

// copyBytes reads and writes the start of a range, and returns its length.
func (f *File) copyBytes(ctx context.Context, dst *File, srcOff, dstOff, n uint64) (uint64, error) {
	buf := make([]byte, min(n, copyBufferBytes))
	count, err := f.ReadAt(ctx, buf, srcOff)
	if err != nil {
		return 0, err
	}
	count, err = dst.WriteAt(ctx, buf[:count], dstOff)
	return uint64(count), err
}
