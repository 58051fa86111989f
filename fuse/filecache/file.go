package filecache

import (
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
)

// File is a file of the cache in use: open for reading and writing.
type File struct {
	*os.File
	c *Cache
	e *entry

	written bool // it has a name of its own, which goes with it
}

// Get opens the copy of k, after waiting for Verify. It returns nil if there is no usable copy.
func (c *Cache) Get(k Key) *File {
	if done := c.Verify(k); done != nil {
		<-done
	}
	c.mu.Lock()
	e := c.usableLocked(k)
	usable := e != nil && e.verified
	c.mu.Unlock()
	if !usable {
		return nil
	}
	f, err := c.open(c.path(e))
	c.mu.Lock()
	switch {
	case !e.named || c.closed || errors.Is(err, errStalled):
	case err != nil:
		c.log.Warn("cannot open a cached file", "err", err)
		c.unnameLocked(e)
	default:
		defer c.mu.Unlock()
		e.pins++
		c.noteUseLocked(e)
		return &File{File: f, c: c, e: e}
	}
	c.unlock()
	if f != nil {
		_ = c.disk.cleanup(f.Close) // Nothing was written.
	}
	return nil
}

// noteUseLocked makes e the most recently used file.
func (c *Cache) noteUseLocked(e *entry) {
	c.used.MoveToFront(e.elem)
	now := time.Now()
	if now.Sub(c.probed) > probeInterval {
		c.probed = now
		c.tasks.Go(c.probe)
	}
	if now.Sub(e.noted) > minUseAge {
		e.noted = now
		c.tasks.Go(func() {
			if err := c.disk.do(callTimeout, func() error { return os.Chtimes(c.path(e), now, now) }); err != nil {
				c.log.Debug("cannot update the access time of a cached file", "err", err)
			}
		})
	}
}

// Key returns the newest version that the file was a copy of before any Detach.
func (f *File) Key() Key {
	f.c.mu.Lock()
	defer f.c.mu.Unlock()
	return f.e.key
}

// Detach takes the file's name away, durably: afterwards it may be changed.
func (f *File) Detach() error {
	c := f.c
	c.mu.Lock()
	if f.e.named {
		c.unnameLocked(f.e)
	}
	c.unlock()
	// Also when the name was gone already: that may not be durable.
	return c.disk.do(deviceTimeout, func() error { return durable.SyncDir(c.dir) })
}

// InUse reports that the file is open or mapped by anybody else than by f, as the kernel knows: it grants a lease
// for writing to nobody else's only user. Where the file system of the cache has no leases nothing is known, and false.
func (f *File) InUse() bool {
	fd := f.Fd()
	if _, err := unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return errors.Is(err, unix.EAGAIN)
	}
	if _, err := unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_UNLCK); err != nil {
		f.c.log.Warn("cannot release the lease on a cached file", "err", err)
	}
	return false
}

// Shadow is a copy of the file as it is now, without a name.
func (f *File) Shadow() (*os.File, error) {
	c := f.c
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	s, err := c.createTemp("shadow-*" + partSuffix)
	if err != nil {
		return nil, err
	}
	err = c.disk.cleanup(func() error { return os.Remove(s.Name()) })
	for off := int64(0); off < info.Size() && err == nil; off += writebackBytes {
		err = c.evicting(info.Size()-off, f.e.bytes, func() error {
			return c.disk.do(deviceTimeout, func() error { return copyRange(s, f.File, off, writebackBytes) })
		})
	}
	if err != nil {
		return nil, errors.Join(err, c.disk.cleanup(s.Close))
	}
	return s, nil
}

// copyRange copies up to n bytes at an offset, by reference if the file system can.
func copyRange(dst, src *os.File, off, n int64) error {
	for _, f := range []*os.File{dst, src} {
		if _, err := f.Seek(off, io.SeekStart); err != nil {
			return err
		}
	}
	_, err := dst.ReadFrom(io.LimitReader(src, n))
	return err
}

// Close ends the use.
func (f *File) Close() error {
	file, err := f.Release()
	return errors.Join(err, f.c.disk.cleanup(file.Close))
}

// Find opens the copy of an inode for Adopt, if that is the local file with the given inode number.
// Otherwise it returns nil.
func (c *Cache) Find(i cfs.Ino, localIno uint64) (*os.File, Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.files[i]
	if e == nil {
		return nil, Key{}
	}
	f, err := os.OpenFile(c.path(e), os.O_RDWR, 0)
	var st unix.Stat_t
	if err != nil || unix.Fstat(int(f.Fd()), &st) != nil || st.Ino != localIno {
		_ = f.Close() // Nothing was written.
		return nil, Key{}
	}
	return f, e.key
}

// Adopt returns a File for a descriptor that an earlier Cache of this directory has released. k is
// the version that the file was opened as.
func (c *Cache) Adopt(file *os.File, k Key) *File {
	c.mu.Lock()
	e := c.files[k.Ino]
	c.mu.Unlock()
	same := e != nil && c.disk.do(callTimeout, func() error {
		own, err := file.Stat()
		named, err2 := os.Stat(c.path(e))
		if err != nil || err2 != nil || !os.SameFile(own, named) {
			return os.ErrNotExist
		}
		return nil
	}) == nil
	c.mu.Lock()
	defer c.mu.Unlock()
	if same && e.named {
		e.key, e.verified = k, true
	} else {
		e = &entry{key: k, bytes: roundUp(k.SizeBytes)}
		c.bytes += e.bytes
	}
	e.pins++
	return &File{File: file, c: c, e: e}
}

// Release is like Close, but returns the descriptor instead of closing it, also after an error.
func (f *File) Release() (*os.File, error) {
	f.c.mu.Lock()
	if f.e.pins--; f.e.pins == 0 && !f.e.named {
		f.c.bytes -= f.e.bytes
	}
	f.c.mu.Unlock()
	var err error
	if f.written {
		err = f.c.disk.cleanup(func() error { return os.Remove(f.Name()) })
	}
	return f.File, err
}
