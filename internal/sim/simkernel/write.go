package simkernel

import (
	"bytes"
	"context"
	"slices"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/perm"
)

// WriteAt calls pwrite(2) until all of p is written. With O_APPEND it ignores off.
func (f *File) WriteAt(ctx context.Context, p []byte, off uint64) (n int, err error) {
	err = f.run(ctx, func(t *thread) error {
		n, err = f.write(t, p, off)
		return err
	})
	return n, err
}

// Offset returns the offset at which the kernel ended the last write. After an append, it is the
// result of lseek(2) to SEEK_CUR.
func (f *File) Offset() uint64 {
	f.k.mu.Lock()
	defer f.k.mu.Unlock()
	return f.writeEnd
}

func (f *File) write(t *thread, p []byte, off uint64) (done int, err error) {
	n, step := f.inode, f.writeDirect
	defer t.lock(n)()
	if f.flags&syscall.O_APPEND != 0 {
		off = n.attr.Size
	}
	if !f.direct() {
		if !n.unprivileged {
			_, _ = t.getXattr(n, perm.CapabilityXattr) // Linux takes any error as its absence.
			n.unprivileged = true
		}
		step, n.resizing = f.writeCached, off+uint64(len(p)) > n.attr.Size
	}
	var end uint64
	for done < len(p) && err == nil {
		var written int
		written, err = step(t, p[done:min(len(p), done+requestBytes)], off+uint64(done))
		if done += written; written > 0 {
			end = off + uint64(done)
		}
	}
	t.extend(n, end)
	n.resizing, f.writeEnd = false, end
	return done, err
}

func (f *File) sendWrite(t *thread, p []byte, off uint64) (int, error) {
	var written uint32
	err := t.request("WRITE", f.inode.id, func(h gofuse.InHeader) (status gofuse.Status) {
		in := &gofuse.WriteIn{InHeader: h, Fh: f.open.Fh, Offset: off, Size: uint32(len(p)), Flags: f.flags}
		if f.direct() && f.cred.UID != 0 {
			in.WriteFlags = gofuse.WRITE_KILL_SUIDGID
		}
		written, status = t.fs.Write(t.killed, in, p)
		return status
	})
	if err != nil {
		return 0, err
	}
	return int(written), nil
}

func (f *File) writeDirect(t *thread, p []byte, off uint64) (int, error) {
	if !t.cfg.Old {
		t.dropPages(f.inode, off, off+uint64(len(p)))
	}
	return f.sendWrite(t, p, off)
}

// writeCached copies data into pages, and sends one WRITE. A partly written page that was not up to
// date ends the request, and is the only one that stays locked.
func (f *File) writeCached(t *thread, p []byte, off uint64) (int, error) {
	var pages []*page
	var partial *page
	size := 0
	for size < len(p) && partial == nil {
		pos := off + uint64(size)
		pg, part := t.grabPage(f.inode, pageStart(pos)), p[size:min(len(p), size+pageBytes-int(pos%pageBytes))]
		switch {
		case pg.data != nil:
			copy(pg.data[pos%pageBytes:], part)
		case len(part) == pageBytes:
			pg.data = bytes.Clone(part)
		default:
			pg.locked, partial = true, pg
		}
		pages, size, pg.err = append(pages, pg), size+len(part), nil
	}
	written, err := f.sendWrite(t, p[:size], off)
	if written < size {
		for _, pg := range pages[(int(off%pageBytes)+written)/pageBytes:] {
			pg.data = nil
		}
	}
	if partial != nil {
		partial.locked = false
		t.unlocked.Notify()
	}
	return written, err
}

// Store maps whole pages inside the file, fills them with p, and unmaps them. As in munmap(2), no
// error of their write-back is returned.
func (f *File) Store(ctx context.Context, p []byte, off uint64) error {
	isAligned := off%pageBytes == 0 && len(p)%pageBytes == 0
	if !isAligned || f.flags&syscall.O_ACCMODE != syscall.O_RDWR {
		return syscall.EINVAL
	}
	return f.run(ctx, func(t *thread) error {
		for part := range slices.Chunk(p, requestBytes) {
			_ = t.request("WRITE", f.inode.id, func(h gofuse.InHeader) gofuse.Status {
				h.Caller = gofuse.Caller{} // A thread of the kernel sends it.
				in := &gofuse.WriteIn{InHeader: h, Fh: f.open.Fh, Offset: off, Size: uint32(len(part)), WriteFlags: gofuse.WRITE_CACHE}
				_, status := t.fs.Write(nil, in, part)
				return status
			})
			// The model has no dirty pages, so it evicts them at once, as the kernel may.
			t.dropPages(f.inode, off, off+uint64(len(part)))
			off += uint64(len(part))
		}
		return nil
	})
}

// Allocate is fallocate(2).
func (f *File) Allocate(ctx context.Context, mode uint32, off, size uint64) error {
	return f.run(ctx, func(t *thread) error {
		n, extends := f.inode, mode&unix.FALLOC_FL_KEEP_SIZE == 0
		defer t.lock(n)()
		n.resizing = extends
		defer func() { n.resizing = false }()
		err := t.request("FALLOCATE", n.id, func(h gofuse.InHeader) gofuse.Status {
			return t.fs.Fallocate(t.killed, &gofuse.FallocateIn{InHeader: h, Fh: f.open.Fh, Offset: off, Length: size, Mode: mode})
		})
		if err != nil {
			return err
		}
		if n.invalid |= attrSize | attrTimes; extends {
			t.extend(n, off+size)
		}
		if mode&(unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_ZERO_RANGE) != 0 {
			t.dropPages(n, off, off+size)
		}
		return nil
	})
}

// CopyRange calls copy_file_range(2) until n bytes are copied, or up to the source's cached size.
func (f *File) CopyRange(ctx context.Context, dst *File, off, dstOff, n uint64) (done uint64, _ error) {
	err := f.run(ctx, func(t *thread) error {
		for done < n && off+done < f.inode.attr.Size {
			size := min(n, f.inode.attr.Size-off) - done
			copied, err := f.sendCopy(t, dst, off+done, dstOff+done, size)
			if err == syscall.EOPNOTSUPP || err == syscall.EXDEV {
				buf := make([]byte, min(size, requestBytes))
				if copied, err = f.readCached(t, buf, off+done); err == nil {
					copied, err = dst.write(t, buf[:copied], dstOff+done)
				}
			}
			if done += uint64(copied); err != nil || copied == 0 {
				return err
			}
		}
		return nil
	})
	return done, err
}

func (f *File) sendCopy(t *thread, dst *File, off, dstOff, size uint64) (int, error) {
	n := dst.inode
	defer t.lock(n)()
	n.resizing = dstOff+size > n.attr.Size
	defer func() { n.resizing = false }()
	var copied uint32
	err := t.request("COPY_FILE_RANGE", f.inode.id, func(h gofuse.InHeader) (status gofuse.Status) {
		copied, status = t.fs.CopyFileRange(t.killed, &gofuse.CopyFileRangeIn{
			InHeader: h, FhIn: f.open.Fh, OffIn: off, NodeIdOut: uint64(n.id), FhOut: dst.open.Fh, OffOut: dstOff, Len: size,
		})
		return status
	})
	if err != nil || copied == 0 {
		return 0, err
	}
	t.dropPages(n, dstOff, dstOff+uint64(copied))
	t.extend(n, dstOff+uint64(copied))
	return int(copied), nil
}
