package treecopy

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// restoreFile gives t a copy of src, which is not a directory.
func (cp *copier) restoreFile(ctx context.Context, src *cfs.Attr, t target) error {
	if src.Nlink > 1 && cp.links[src.Ino] != 0 {
		err := cp.install(ctx, t, func(name string) error {
			_, err := cp.c.Link(ctx, cfs.Cred{}, cp.links[src.Ino], t.dir, name)
			return err
		})
		if !errors.Is(err, cfs.CrossDevice) { // Names in different volumes get separate copies.
			return err
		}
	}
	if src.IsRegular() {
		return cp.copyRegular(ctx, src, t)
	}
	var symlink string
	if src.Mode&cfs.ModeType == cfs.ModeSymlink {
		var err error
		if symlink, err = cp.c.Readlink(ctx, src.Ino); err != nil {
			return err
		}
	}
	return cp.install(ctx, t, func(name string) error {
		a, err := cp.c.Create(ctx, cfs.Cred{}, t.dir, name, src.Mode, src.Rdev, symlink, true)
		if err != nil {
			return err
		}
		cp.noteCopy(src, a.Ino)
		return cp.copyAttrs(ctx, src, a.Ino)
	})
}

// install calls create with the target's name. If that is taken and the job overwrites, it calls
// create with a temporary name and renames that over the target.
func (cp *copier) install(ctx context.Context, t target, create func(name string) error) error {
	if err := create(t.name()); !errors.Is(err, cfs.Exists) || !cp.Overwrite {
		return err
	}
	temporary := ".cfs-restore-" + rand.Text()
	err := create(temporary)
	if err == nil {
		err = cp.c.Rename(ctx, cfs.Cred{}, t.dir, temporary, t.dir, t.name(), 0)
	}
	// The name also remains after a rename between two links of one inode.
	if cleanup := cp.c.Unlink(ctx, cfs.Cred{}, t.dir, temporary); !errors.Is(cleanup, cfs.NotFound) {
		err = cmp.Or(err, cleanup)
	}
	return err
}

// copyRegular builds an unnamed copy of src, and then gives it the target's name.
func (cp *copier) copyRegular(ctx context.Context, src *cfs.Attr, t target) (err error) {
	from, err := cp.c.Open(ctx, src.Ino, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, from.Close(ctx)) }()
	to, a, err := cp.c.Tmpfile(ctx, cfs.Cred{}, t.dir, 0o600, false, os.O_RDWR)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, to.Close(ctx)) }()
	if err := copyData(ctx, from, to, src.Size); err != nil {
		return err
	}
	if err := cp.copyAttrs(ctx, src, a.Ino); err != nil {
		return err
	}
	digest, err := cp.c.Digest(ctx, src.Ino) // It holds an S3 object's ETag and checksum.
	if err != nil && !errors.Is(err, cfs.NoAttr) {
		return err
	}
	cp.noteCopy(src, a.Ino)
	return to.Publish(ctx, cfs.Cred{}, t.dir, t.name(), client.Publication{Digest: digest, NoReplace: !cp.Overwrite})
}

// copyData copies size bytes by reference. If the metadata has no room for inline data, it reads
// and writes that data instead.
func copyData(ctx context.Context, from, to *client.File, size uint64) error {
	for off := uint64(0); off < size; {
		n, err := from.CopyRange(ctx, to, off, off, size-off, 0)
		if errors.Is(err, cfs.InlineFull) {
			n, err = copyBlock(ctx, from, to, off)
		}
		if err != nil {
			return err
		}
		if n == 0 {
			return cfs.Errorf("", cfs.IO, "the source ends at byte %d of %d", off, size)
		}
		off += n
	}
	return nil
}

func copyBlock(ctx context.Context, from, to *client.File, off uint64) (uint64, error) {
	buf := make([]byte, cfs.MaxShardSize)
	n, err := from.Read(ctx, buf, off)
	if err == nil {
		n, err = to.Write(ctx, buf[:n], off)
	}
	return uint64(n), err
}

// copyAttrs gives dst the owner, extended attributes, mode and times of src. The order matters: a
// change of owner clears capabilities and set-ID bits, and an ACL changes the mode.
func (cp *copier) copyAttrs(ctx context.Context, src *cfs.Attr, dst cfs.Ino) error {
	if _, err := cp.c.SetAttr(ctx, cfs.Cred{}, dst, cfs.SetUID|cfs.SetGID, *src); err != nil {
		return err
	}
	if err := cp.copyXattrs(ctx, src.Ino, dst); err != nil {
		return err
	}
	mask := cfs.SetAtime | cfs.SetMtime
	if src.Mode&cfs.ModeType != cfs.ModeSymlink {
		mask |= cfs.SetMode
	}
	_, err := cp.c.SetAttr(ctx, cfs.Cred{}, dst, mask, cfs.Attr{Mode: src.Mode & cfs.ModePerm, AtimeNS: src.AtimeNS, MtimeNS: src.MtimeNS})
	return err
}

// copyXattrs makes the extended attributes of dst those of src. It also removes inherited ACLs.
func (cp *copier) copyXattrs(ctx context.Context, src, dst cfs.Ino) error {
	want, err := cp.c.ListXattr(ctx, src)
	if err != nil {
		return err
	}
	have, err := cp.c.ListXattr(ctx, dst)
	if err != nil {
		return err
	}
	for _, name := range have {
		if !slices.Contains(want, name) {
			if err := cp.c.RemoveXattr(ctx, cfs.Cred{}, dst, name); err != nil {
				return err
			}
		}
	}
	for _, name := range want {
		value, err := cp.c.GetXattr(ctx, src, name)
		if err == nil {
			err = cp.c.SetXattr(ctx, cfs.Cred{}, dst, name, value, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
