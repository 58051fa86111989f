package fuse

import (
	"errors"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Lseek serves SEEK_DATA and SEEK_HOLE; the kernel handles the others. It returns ENXIO at and
// after the end of the file.
func (fs *fileSystem) Lseek(cancel <-chan struct{}, in *gofuse.LseekIn, out *gofuse.LseekOut) gofuse.Status {
	r := fs.begin(opLseek, cancel, &in.InHeader)
	if fs.snapshot.skipsOpens() {
		return r.end(fs.snapshot.readers.use(r, func(f file) (bool, error) { return false, fs.seek(r, r.node, f, in, out) }))
	}
	h, err := fs.handle(in.Fh)
	if err == nil {
		err = h.pass.Push(r, 0, cfs.MaxFileSize)
	}
	if err == nil {
		err = fs.seek(r, h.ino, h.file, in, out)
	}
	return r.end(err)
}

func (fs *fileSystem) seek(r *request, ino cfs.Ino, f file, in *gofuse.LseekIn, out *gofuse.LseekOut) error {
	if in.Whence != unix.SEEK_DATA && in.Whence != unix.SEEK_HOLE {
		return cfs.Errorf("lseek", cfs.Invalid, "unsupported whence %d", in.Whence)
	}
	a, err := fs.inodes.GetAttr(r, ino)
	if err == nil && in.Offset >= a.Size {
		err = syscall.ENXIO
	}
	if err == nil {
		out.Offset, err = f.Seek(r, in.Offset, int(in.Whence))
	}
	if errors.Is(err, syscall.ENXIO) {
		return syscall.ENXIO // No cfs.Kind maps to it.
	}
	return err
}
