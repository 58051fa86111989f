package fsx

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// Op is a kind of operation.
type Op struct{ run func(*exerciser) error }

// The operations that only some file systems or tests use.
var (
	Punch     = Op{(*exerciser).punch}
	CopyRange = Op{(*exerciser).copyRange}
	Rewrite   = Op{(*exerciser).rewrite}
)

// Basic is a mix of operations without fallocate(2) and copy_file_range(2).
var Basic = []Op{
	{(*exerciser).read}, {(*exerciser).read}, {(*exerciser).write}, {(*exerciser).write},
	{(*exerciser).mapRead}, {(*exerciser).mapWrite}, {(*exerciser).directRead}, {(*exerciser).directWrite},
	{(*exerciser).truncate}, {(*exerciser).append}, {(*exerciser).sync}, {(*exerciser).drop}, {(*exerciser).reopen},
}

// All is a mix of every operation except Rewrite.
var All = []Op{
	{(*exerciser).read}, {(*exerciser).read}, {(*exerciser).write}, {(*exerciser).write}, {(*exerciser).write},
	{(*exerciser).mapRead}, {(*exerciser).mapWrite}, {(*exerciser).mapWrite}, {(*exerciser).directRead}, {(*exerciser).directWrite},
	{(*exerciser).truncate}, Punch, {(*exerciser).zero}, {(*exerciser).allocate}, CopyRange,
	{(*exerciser).append}, {(*exerciser).sync}, {(*exerciser).drop}, {(*exerciser).reopen},
}

func (x *exerciser) readThrough(f *os.File, what string, off int64, n int) error {
	x.note("%s %d +%d", what, off, n)
	got := make([]byte, n)
	k, err := f.ReadAt(got, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return x.compare(off, got[:k], x.want[min(off, int64(len(x.want))):min(off+int64(n), int64(len(x.want)))])
}

func (x *exerciser) read() error {
	off, n := x.area(maxFileBytes)
	if len(x.want) > 0 && x.rng.IntN(4) > 0 {
		off, n = x.area(int64(len(x.want)))
	}
	return x.readThrough(x.file, "read", off, n)
}

func (x *exerciser) directRead() error {
	off, n := x.area(int64(len(x.want)))
	return x.readThrough(x.raw, "direct read", off, n)
}

func (x *exerciser) writeThrough(f *os.File, what string) error {
	off, n := x.area(maxFileBytes)
	x.note("%s %d +%d", what, off, n)
	p := x.stamped(off, n)
	x.grow(off + int64(n))
	copy(x.want[off:], p)
	_, err := f.WriteAt(p, off)
	return err
}

func (x *exerciser) write() error { return x.writeThrough(x.file, "write") }

func (x *exerciser) directWrite() error { return x.writeThrough(x.raw, "direct write") }

// append writes through a new descriptor with O_APPEND.
func (x *exerciser) append() error {
	n := min(1+x.rng.IntN(maxOpBytes), maxFileBytes-len(x.want))
	if n <= 0 {
		return nil
	}
	x.note("append %d +%d", len(x.want), n)
	f, err := os.OpenFile(x.paths[x.at], os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	p := x.stamped(int64(len(x.want)), n)
	x.want = append(x.want, p...)
	_, err = f.Write(p)
	return errors.Join(err, f.Close())
}

// mapping returns a shared mapping of the pages around a range, and the range within it.
func (x *exerciser) mapping(off int64, n, prot int) (pages, part []byte, err error) {
	from := off &^ (cfs.BlockSize - 1)
	pages, err = unix.Mmap(int(x.file.Fd()), from, int(off-from)+n, prot, unix.MAP_SHARED)
	if err != nil {
		return nil, nil, err
	}
	return pages, pages[off-from:][:n], nil
}

func (x *exerciser) mapRead() error {
	off, n := x.area(int64(len(x.want)))
	if n == 0 {
		return nil
	}
	x.note("mapped read %d +%d", off, n)
	pages, part, err := x.mapping(off, n, unix.PROT_READ)
	if err != nil {
		return err
	}
	return errors.Join(x.compare(off, part, x.want[off:off+int64(n)]), unix.Munmap(pages))
}

func (x *exerciser) mapWrite() error {
	off, n := x.area(int64(len(x.want)))
	if n == 0 {
		return nil
	}
	synced := x.rng.IntN(2) == 0
	x.note("mapped write %d +%d, msync: %v", off, n, synced)
	pages, part, err := x.mapping(off, n, unix.PROT_READ|unix.PROT_WRITE)
	if err != nil {
		return err
	}
	copy(part, x.stamped(off, n))
	copy(x.want[off:], part)
	if synced {
		err = unix.Msync(pages, unix.MS_SYNC)
	}
	return errors.Join(err, unix.Munmap(pages))
}

func (x *exerciser) truncate() error {
	size := x.rng.Int64N(maxFileBytes)
	if x.rng.IntN(3) == 0 {
		size = max(0, int64(len(x.want))-x.rng.Int64N(3*cfs.BlockSize))
	}
	x.note("truncate %d to %d", len(x.want), size)
	if size < int64(len(x.want)) {
		x.want = x.want[:size:size]
	}
	x.grow(size)
	return x.file.Truncate(size)
}

func (x *exerciser) punch() error {
	off, n := x.area(maxFileBytes)
	x.note("punch %d +%d", off, n)
	if off < int64(len(x.want)) {
		clear(x.want[off:min(off+int64(n), int64(len(x.want)))])
	}
	return posixcheck.Fallocate(x.file, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, int64(n))
}

func (x *exerciser) zero() error {
	off, n := x.area(maxFileBytes)
	mode := uint32(unix.FALLOC_FL_ZERO_RANGE)
	if x.rng.IntN(2) == 0 {
		mode |= unix.FALLOC_FL_KEEP_SIZE
	} else {
		x.grow(off + int64(n))
	}
	x.note("zero %d +%d, mode %#x", off, n, mode)
	if off < int64(len(x.want)) {
		clear(x.want[off:min(off+int64(n), int64(len(x.want)))])
	}
	return posixcheck.Fallocate(x.file, mode, off, int64(n))
}

func (x *exerciser) allocate() error {
	off, n := x.area(maxFileBytes)
	mode := uint32(0)
	if x.rng.IntN(2) == 0 {
		mode = unix.FALLOC_FL_KEEP_SIZE
	} else {
		x.grow(off + int64(n))
	}
	x.note("allocate %d +%d, mode %#x", off, n, mode)
	return posixcheck.Fallocate(x.file, mode, off, int64(n))
}

// copyRange copies within the file. It skips overlapping ranges, which the kernel rejects.
func (x *exerciser) copyRange() error {
	from, n := x.area(int64(len(x.want)))
	to, _ := x.area(maxFileBytes)
	n = min(n, maxFileBytes-int(to))
	if n <= 0 || from < to+int64(n) && to < from+int64(n) {
		return nil
	}
	x.note("copy %d +%d to %d", from, n, to)
	part := bytes.Clone(x.want[from : from+int64(n)])
	x.grow(to + int64(n))
	copy(x.want[to:], part)
	for n > 0 {
		k, err := unix.CopyFileRange(int(x.file.Fd()), &from, int(x.file.Fd()), &to, n, 0)
		if err != nil {
			return err
		}
		if k == 0 {
			return fmt.Errorf("copied nothing of %d bytes from %d", n, from)
		}
		n -= k
	}
	return nil
}

func (x *exerciser) sync() error {
	x.note("fsync")
	return x.file.Sync()
}

// drop evicts the file's pages from the page cache.
func (x *exerciser) drop() error {
	x.note("drop pages")
	return errors.Join(x.file.Sync(), unix.Fadvise(int(x.file.Fd()), 0, 0, unix.FADV_DONTNEED))
}

func (x *exerciser) close() error {
	if x.file == nil {
		return nil
	}
	err := errors.Join(x.file.Close(), x.raw.Close())
	x.file, x.raw = nil, nil
	return err
}

// reopen closes the file and opens it on a random mount.
func (x *exerciser) reopen() error { return x.open(os.O_CREATE) }

// rewrite reopens the file with O_TRUNC and writes it again, which triggers write passthrough.
func (x *exerciser) rewrite() error {
	if err := x.open(os.O_TRUNC); err != nil {
		return err
	}
	x.want = x.want[:len(x.want)/2]
	x.note("rewrite %d", len(x.want))
	_, err := x.file.Write(x.want)
	return err
}

func (x *exerciser) open(flags int) error {
	err := x.close()
	x.at = x.rng.IntN(len(x.paths))
	x.left = maxOpsPerMount
	x.note("open")
	if err != nil {
		return err
	}
	if x.file, err = os.OpenFile(x.paths[x.at], os.O_RDWR|flags, 0o644); err != nil {
		return err
	}
	x.raw, err = os.OpenFile(x.paths[x.at], os.O_RDWR|unix.O_DIRECT, 0)
	return err
}
