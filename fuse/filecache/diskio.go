package filecache

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// probeInterval is how often the disk is probed while files are being opened.
	probeInterval = time.Second
	// evictBytes is the most that one ENOSPC evicts. A write to a full file system is slow, so it
	// must not happen for every block.
	evictBytes = 64 << 20
)

// Stalled reports whether the cache's disk has stopped responding. Meanwhile Get finds nothing, and
// calls that need the disk return cfs.Timeout.
func (c *Cache) Stalled() bool { return c.disk.stalled() }

// open opens an existing file. If that needs no I/O, it saves the switch to another goroutine.
func (c *Cache) open(path string) (*os.File, error) {
	how := unix.OpenHow{Flags: unix.O_RDWR | unix.O_CLOEXEC, Resolve: resolveCached}
	if fd, err := unix.Openat2(unix.AT_FDCWD, path, &how); err == nil {
		return os.NewFile(uintptr(fd), path), nil
	}
	return c.acquire(func() (*os.File, error) { return os.OpenFile(path, os.O_RDWR, 0) }, (*os.File).Close)
}

// resolveCached is RESOLVE_CACHED of linux/openat2.h.
const resolveCached = 0x20

// createTemp creates a file with a unique name, as os.CreateTemp does.
func (c *Cache) createTemp(pattern string) (f *os.File, err error) {
	err = c.evicting(blockBytes, 0, func() error {
		f, err = c.acquire(func() (*os.File, error) { return os.CreateTemp(c.dir, pattern) }, discard)
		return err
	})
	return f, err
}

// acquire returns the result of open. If the disk stalls, undo gets the file later.
func (c *Cache) acquire(open func() (*os.File, error), undo func(*os.File) error) (*os.File, error) {
	if c.Stalled() {
		return nil, errStalled
	}
	var f *os.File
	err := c.disk.run(callTimeout, func() (err error) {
		f, err = open()
		return err
	})
	if err != errStalled {
		return f, err
	}
	return nil, errors.Join(err, c.disk.cleanup(func() error {
		if f == nil {
			return nil
		}
		return undo(f)
	}))
}

// discard closes and removes a file.
func discard(f *os.File) error { return errors.Join(f.Close(), remove(f.Name())) }

// remove removes a file if it exists.
func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// probe reads a block from the device. Passed-through reads do not involve the Cache, so nothing
// else would detect a stall while all files are cached. Only the duration matters.
func (c *Cache) probe() {
	_ = c.disk.do(deviceTimeout, func() error {
		f, err := os.OpenFile(filepath.Join(c.dir, "..", clusterFile), os.O_RDONLY|unix.O_DIRECT, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		aligned, err := unix.Mmap(-1, 0, blockBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
		if err != nil {
			return err
		}
		_, err = f.Read(aligned)
		return errors.Join(err, unix.Munmap(aligned))
	})
}

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// evicting calls write, and evicts files and retries while the disk is full. The caller needs
// needBytes more in all, and accounts for ownBytes of the cache's size.
func (c *Cache) evicting(needBytes, ownBytes int64, write func() error) error {
	for {
		err := write()
		if !isFull(err) || !c.evict(min(needBytes, evictBytes), needBytes+ownBytes) {
			c.noteNoSpace(err)
			return err
		}
		c.stats.noSpace.Add(1)
	}
}

// evict tries to free bytes, and reports whether it has removed a file. It keeps all files if the
// cache is smaller than minSizeBytes, below which even emptying it would not help the caller.
func (c *Cache) evict(bytes, minSizeBytes int64) bool {
	c.mu.Lock()
	defer c.unlock()
	if c.closed || c.Stalled() || c.bytes < minSizeBytes {
		return false
	}
	before := c.bytes
	c.evictUntilLocked(func() bool { return before-c.bytes >= bytes })
	return c.bytes < before
}
