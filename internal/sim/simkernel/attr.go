package simkernel

import (
	"context"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// GetAttr is fstat(2).
func (k *Kernel) GetAttr(ctx context.Context, id cfs.Ino) (a cfs.Attr, err error) {
	err = k.runOn(ctx, cfs.Cred{}, id, func(t *thread, n *inode) error {
		a, err = t.stat(n)
		return err
	})
	return a, err
}

// SetAttr is chmod(2), chown(2), truncate(2) or utimensat(2) with explicit times.
func (k *Kernel) SetAttr(ctx context.Context, cred cfs.Cred, id cfs.Ino, mask cfs.SetMask, to cfs.Attr) error {
	return k.runOn(ctx, cred, id, func(t *thread, n *inode) error {
		if mask&cfs.SetSize != 0 && n.attr.IsDir() {
			return syscall.EISDIR
		}
		defer t.lock(n)()
		if kind := perm.CheckSetAttr(cred, &n.attr, nil, mask, &to); kind != cfs.KindOK {
			return kind.Errno()
		}
		n.resizing = mask&cfs.SetSize != 0
		n.truncating = n.resizing
		defer func() { n.resizing, n.truncating = false, false }()
		var out gofuse.AttrOut
		err := t.request("SETATTR", id, func(h gofuse.InHeader) gofuse.Status {
			return t.fs.SetAttr(t.killed, setAttrIn(h, mask, &to), &out)
		})
		if err != nil {
			if err == syscall.EINTR {
				n.invalid = attrAll
			}
			return err
		}
		resized := out.Size != n.attr.Size
		t.storeAttr(n, &out.Attr, out.Timeout())
		if n.acl = nil; resized {
			t.dropPages(n, 0, endOfFile)
		}
		return nil
	})
}

func setAttrIn(h gofuse.InHeader, mask cfs.SetMask, to *cfs.Attr) *gofuse.SetAttrIn {
	in := new(gofuse.SetAttrIn)
	in.InHeader, in.Mode, in.Uid, in.Gid, in.Size = h, to.Mode, to.UID, to.GID, to.Size
	in.Atime, in.Atimensec = uint64(to.AtimeNS/1e9), uint32(to.AtimeNS%1e9)
	in.Mtime, in.Mtimensec = uint64(to.MtimeNS/1e9), uint32(to.MtimeNS%1e9)
	for bit, valid := range map[cfs.SetMask]uint32{
		cfs.SetMode: gofuse.FATTR_MODE, cfs.SetUID: gofuse.FATTR_UID, cfs.SetGID: gofuse.FATTR_GID,
		cfs.SetSize: gofuse.FATTR_SIZE, cfs.SetAtime: gofuse.FATTR_ATIME, cfs.SetMtime: gofuse.FATTR_MTIME,
	} {
		if mask&bit != 0 {
			in.Valid |= valid
		}
	}
	return in
}

// GetXattr is getxattr(2) with a buffer of one page.
func (k *Kernel) GetXattr(ctx context.Context, cred cfs.Cred, id cfs.Ino, name string) (value []byte, err error) {
	err = k.runOn(ctx, cred, id, func(t *thread, n *inode) error {
		if err = t.permit(n, perm.Read); err == nil {
			value, err = t.getXattr(n, name)
		}
		return err
	})
	return value, err
}

func (t *thread) getXattr(n *inode, name string) ([]byte, error) {
	var size uint32
	buf := make([]byte, pageBytes)
	err := t.request("GETXATTR", n.id, func(h gofuse.InHeader) (status gofuse.Status) {
		size, status = t.fs.GetXAttr(t.killed, &h, name, buf)
		return status
	})
	if err != nil {
		return nil, err
	}
	return buf[:size], nil
}

// SetXattr is setxattr(2).
func (k *Kernel) SetXattr(ctx context.Context, cred cfs.Cred, id cfs.Ino, name string, value []byte, flags uint32) error {
	return k.runOn(ctx, cred, id, func(t *thread, n *inode) error {
		defer t.lock(n)()
		if err := t.permit(n, perm.Write); err != nil {
			return err
		}
		err := t.request("SETXATTR", id, func(h gofuse.InHeader) gofuse.Status {
			return t.fs.SetXAttr(t.killed, &gofuse.SetXAttrIn{InHeader: h, Flags: flags}, name, value)
		})
		if name == cfs.XattrACLAccess {
			n.acl, n.invalid = nil, attrAll
		} else if err == nil {
			n.invalid |= attrTimes
		}
		return err
	})
}
