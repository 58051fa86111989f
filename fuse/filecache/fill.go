package filecache

import (
	"errors"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxRanges limits the separate byte ranges of a Fill, which take 16 bytes each. It also limits
	// how much a random reader can write to the cache.
	maxRanges = 1024
	// writebackBytes is how much a Fill writes before it starts writeback, which keeps Sync short.
	writebackBytes = 8 << 20

	fillOp = "fill the cache"
)

// Fill is a file that is being added to the cache. Its bytes may arrive in any order and more than
// once. It is not safe for concurrent use, and must end with Commit or Abort.
type Fill struct {
	c *Cache
	e *entry // e.bytes is the space reserved so far
	f *os.File

	have     ranges
	progress Progress
	next     uint64 // the offset of the next Write

	dirtyBytes  uint64 // written since writeback last started
	writingBack atomic.Bool
}

// Progress describes the content of a Fill.
type Progress struct {
	// StoredBytes and MissingBytes add up to the size of the file.
	StoredBytes, MissingBytes uint64
	// LongestRunBytes is the length of the longest contiguous stored range.
	LongestRunBytes uint64
}

// Create starts a Fill and reserves space for the whole file. It returns cfs.NoSpace if the file
// does not fit, and cfs.Busy if the inode already has a Fill.
func (c *Cache) Create(k Key) (*Fill, error) { return c.create(k, roundUp(k.SizeBytes)) }

// CreateSparse is like Create, but reserves space as bytes arrive. A Fill that is aborted early
// therefore evicts no more than it has stored.
func (c *Cache) CreateSparse(k Key) (*Fill, error) { return c.create(k, 0) }

func (c *Cache) create(k Key, reserveBytes int64) (*Fill, error) {
	e := &entry{key: k, bytes: reserveBytes}
	if err := c.admit(e); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(c.path(k)+partSuffix, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		c.release(e)
		c.noteNoSpace(err)
		return nil, cfs.E(fillOp, cfs.KindOf(err), err)
	}
	return &Fill{c: c, e: e, f: f, progress: Progress{MissingBytes: k.SizeBytes}}, nil
}

// Fits reports whether a file of the given size is within the cache's size limit.
func (c *Cache) Fits(sizeBytes uint64) bool { return roundUp(sizeBytes) <= c.limit }

// LimitBytes returns the cache's size limit.
func (c *Cache) LimitBytes() int64 { return c.limit }

// admit registers a new Fill and its initial reservation.
func (c *Cache) admit(e *entry) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return cfs.E(fillOp, cfs.Closed, nil)
	case c.filling[e.key.Ino]:
		return cfs.Errorf(fillOp, cfs.Busy, "inode %d is already being fetched", uint64(e.key.Ino))
	case time.Now().Before(c.paused):
		return cfs.Errorf(fillOp, cfs.NoSpace, "paused because the local file system was full")
	case !c.Fits(e.key.SizeBytes) || !c.makeRoomLocked(e.bytes, 1):
		return c.errFull(e)
	}
	c.filling[e.key.Ino] = true
	c.bytes += e.bytes
	return nil
}

// reserve raises the reservation of a Fill to at least totalBytes.
func (c *Cache) reserve(e *entry, totalBytes int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	more := totalBytes - e.bytes
	if more <= 0 {
		return nil
	}
	if !c.makeRoomLocked(more, 0) {
		return c.errFull(e)
	}
	e.bytes += more
	c.bytes += more
	return nil
}

func (c *Cache) errFull(e *entry) error {
	return cfs.Errorf(fillOp, cfs.NoSpace, "no space for %d bytes: %s", roundUp(e.key.SizeBytes), c.errString())
}

// release undoes admit and reserve.
func (c *Cache) release(e *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.filling, e.key.Ino)
	c.bytes -= e.bytes
}

// noteNoSpace stops filling for a while where the local file system is full.
func (c *Cache) noteNoSpace(err error) {
	if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		return
	}
	c.stats.noSpace.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = time.Now().Add(noSpacePause)
}

// Write stores p after the bytes of the previous Write.
func (w *Fill) Write(p []byte) (int, error) {
	if err := w.Store(p, w.next); err != nil {
		return 0, err
	}
	w.next += uint64(len(p))
	return len(p), nil
}

// Store stores the file's bytes at an offset. It returns cfs.NoSpace if the cache or its disk is
// full, cfs.Invalid for bytes past the end of the file, and cfs.Overloaded if the content is too
// fragmented. After an error, the caller must call Abort.
func (w *Fill) Store(p []byte, off uint64) error {
	if len(p) == 0 {
		return nil
	}
	if size := w.e.key.SizeBytes; off > size || uint64(len(p)) > size-off {
		return cfs.Errorf(fillOp, cfs.Invalid, "%d bytes at offset %d exceed the size of %d", len(p), off, size)
	}
	s := span{off, off + uint64(len(p))}
	added := w.have.missing(s)
	if added == 0 {
		return nil
	}
	if from, to := w.have.touching(s); from == to && len(w.have) >= maxRanges {
		return cfs.Errorf(fillOp, cfs.Overloaded, "more than %d separate ranges", maxRanges)
	}
	if err := w.c.reserve(w.e, roundUp(w.progress.StoredBytes+added)); err != nil {
		return err
	}
	if _, err := w.f.WriteAt(p, int64(off)); err != nil {
		w.c.noteNoSpace(err)
		return err
	}
	run := w.have.add(s)
	w.progress.StoredBytes += added
	w.progress.MissingBytes -= added
	w.progress.LongestRunBytes = max(w.progress.LongestRunBytes, run.end-run.start)
	if w.dirtyBytes += added; w.dirtyBytes >= writebackBytes && w.writingBack.CompareAndSwap(false, true) {
		w.dirtyBytes = 0
		go w.startWriteback()
	}
	return nil
}

// startWriteback submits the dirty pages to the disk. It ignores errors, because Sync reports them.
func (w *Fill) startWriteback() {
	defer w.writingBack.Store(false)
	if conn, err := w.f.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { _ = unix.SyncFileRange(int(fd), 0, 0, unix.SYNC_FILE_RANGE_WRITE) })
	}
}

// Progress returns how much of the file is stored.
func (w *Fill) Progress() Progress { return w.progress }

// FirstGap returns the first missing range. The length is 0 if the file is complete.
func (w *Fill) FirstGap() (off, length uint64) {
	gap := w.have.firstGap(w.e.key.SizeBytes)
	return gap.start, gap.end - gap.start
}

// Sync makes the bytes durable, which Commit relies on.
func (w *Fill) Sync() error {
	if w.progress.MissingBytes > 0 {
		return cfs.Errorf(fillOp, cfs.Invalid, "incomplete: got %d of %d bytes", w.progress.StoredBytes, w.e.key.SizeBytes)
	}
	if err := unix.Fdatasync(int(w.f.Fd())); err != nil {
		w.c.noteNoSpace(err)
		return &os.PathError{Op: "fdatasync", Path: w.f.Name(), Err: err}
	}
	return nil
}

// Commit makes the file one of the cache. It does not wait for the disk.
func (w *Fill) Commit() error {
	err := w.f.Close()
	if err == nil {
		err = os.Rename(w.f.Name(), w.c.path(w.e.key))
	}
	if err != nil {
		return errors.Join(err, w.remove())
	}
	c := w.c
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.filling, w.e.key.Ino)
	if old := c.files[w.e.key.Ino]; old != nil && old.key == w.e.key {
		c.forgetLocked(old) // the same name: the file is replaced already
	}
	w.e.noted = time.Now()
	c.addLocked(w.e)
	c.stats.filled.Add(1)
	c.stats.filledBytes.Add(w.e.key.SizeBytes)
	return nil
}

// Abort gives the file up.
func (w *Fill) Abort() error { return errors.Join(w.f.Close(), w.remove()) }

// remove deletes the partial file before it lets another Fill use the same name.
func (w *Fill) remove() error {
	defer w.c.release(w.e)
	return os.Remove(w.f.Name())
}
