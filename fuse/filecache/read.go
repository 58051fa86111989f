package filecache

import (
	"errors"
	"fmt"
	"io"
	"math/bits"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// maxReadBytes is the size of one read from the disk. Block sizes divide it.
const maxReadBytes = 2 << 20

// ReadAt reads from the copy of k, and checks every byte against a checksum of the cluster's data.
// It returns fewer bytes only at the end of the file.
//
// ok is false if the caller must read from the cluster: the copy is missing, outdated, damaged or
// still being verified, or the disk does not respond. An outdated or damaged copy is removed.
//
// Each call opens the copy, so a reader holds no descriptor and does not prevent an eviction.
func (c *Cache) ReadAt(k Key, p []byte, off uint64) (n int, ok bool) {
	e, sums := c.beginRead(k)
	if e == nil {
		c.Verify(k) // A handle that has outlived a takeover has not waited for this.
		return 0, false
	}
	p = p[:min(uint64(len(p)), k.SizeBytes-min(off, k.SizeBytes))]
	for n < len(p) {
		read, err := c.readChecked(e, sums, p[n:], off+uint64(n))
		if err != nil {
			c.mu.Lock()
			c.discardLocked(e, err)
			c.unlock()
			return 0, false
		}
		n += read
	}
	c.stats.readBytes.Add(uint64(n))
	return n, true
}

// beginRead returns the entry of k and its block checksums, or nil if it cannot be read.
func (c *Cache) beginRead(k Key) (*entry, []checksum) {
	c.mu.Lock()
	defer c.unlock()
	e := c.usableLocked(k)
	if e != nil && e.sums != nil {
		c.noteUseLocked(e)
		return e, e.sums
	}
	// Otherwise each read of a file that is being rewritten would look for its version first.
	if old := c.files[k.Ino]; old != nil && !c.closed && old.key.Gen < k.Gen && !old.key.SameContent(k) {
		c.unnameLocked(old)
	}
	return nil, nil
}

// readChecked fills the start of p, which must end within the file, and returns that part's length.
func (c *Cache) readChecked(e *entry, sums []checksum, p []byte, off uint64) (int, error) {
	block := c.sumBlockBytes
	start := off &^ (block - 1)
	end := min((off+uint64(len(p))+block-1)&^(block-1), start+maxReadBytes, e.label.key.SizeBytes)
	// A read that stalls may write to its buffer at any later time, so it cannot use p.
	buf := getReadBuffer(int(end - start))
	// The caller's kernel caches the data, and a second copy would halve the useful memory. Small
	// reads still need the page cache, for its read-ahead and for the rest of their block.
	direct := len(p) >= minDirectBytes
	err := c.disk.do(callTimeout, func() error { return readFile(c.path(e), *buf, int(end-start), int64(start), direct) })
	if !errors.Is(err, errStalled) {
		defer putReadBuffer(buf)
	}
	if err != nil {
		return 0, err
	}
	data := (*buf)[:end-start]
	for at := start; at < end; at += block {
		if sumOf(data[at-start:min(at+block, end)-start]) != sums[at/block] {
			return 0, fmt.Errorf("checksum mismatch at offset %d", at)
		}
	}
	return copy(p, data[off-start:]), nil
}

// readFile reads n bytes of a file into buf, which must suit direct I/O, as must off.
func readFile(path string, buf []byte, n int, off int64, direct bool) error {
	flags := unix.O_RDONLY | unix.O_CLOEXEC
	if direct {
		flags |= unix.O_DIRECT
	}
	// os.OpenFile would add four system calls for its poller.
	fd, err := unix.Open(path, flags, 0)
	if err == nil {
		err = errors.Join(preadAtLeast(fd, buf[:roundUp(uint64(n))], n, off), unix.Close(fd))
	}
	if direct && errors.Is(err, unix.EINVAL) { // The file system has no direct I/O of this size.
		return readFile(path, buf, n, off, false)
	}
	if err != nil {
		return &os.PathError{Op: "read", Path: path, Err: err}
	}
	return nil
}

func preadAtLeast(fd int, buf []byte, n int, off int64) error {
	for done := 0; done < n; {
		read, err := unix.Pread(fd, buf[done:], off+int64(done))
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return err
		case read == 0:
			return io.ErrUnexpectedEOF
		default:
			done += read
		}
	}
	return nil
}

// discardLocked removes a copy whose read has failed with err, unless the copy is not the cause.
func (c *Cache) discardLocked(e *entry, err error) {
	for _, passing := range []error{errStalled, unix.EMFILE, unix.ENFILE, unix.ENOMEM, unix.EINTR} {
		if errors.Is(err, passing) {
			return
		}
	}
	if e.named && !c.closed {
		c.log.Warn("discarding a damaged file of the cache directory", "ino", uint64(e.key.Ino), "err", err)
		c.stats.damaged.Add(1)
		c.unnameLocked(e)
	}
}

// readBuffers has a pool of *[]byte for each power of two. Go aligns an allocation of such a size
// to a page; if it did not, readFile would fall back to the page cache.
var readBuffers [bits.UintSize]sync.Pool

func getReadBuffer(n int) *[]byte {
	class := bits.Len(uint(max(n, blockBytes) - 1))
	if buf, ok := readBuffers[class].Get().(*[]byte); ok {
		return buf
	}
	return new(make([]byte, 1<<class))
}

func putReadBuffer(buf *[]byte) { readBuffers[bits.Len(uint(len(*buf)-1))].Put(buf) }
