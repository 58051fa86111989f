package filecache

import (
	"errors"
	"os"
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
	f *partFile

	have     ranges // written or queued
	seen     ranges // have, and the bytes that Offer has skipped
	sums     blockSums
	progress Progress
	next     uint64 // the offset of the next Write

	queue        writeQueue
	writtenBytes int64 // owned by the queue while that is writing
}

// Progress describes the content of a Fill.
type Progress struct {
	// StoredBytes and MissingBytes add up to the size of the file.
	StoredBytes, MissingBytes uint64
	// SkippedBytes is the part of MissingBytes that Offer has skipped.
	SkippedBytes uint64
	// LongestRunBytes is the length of the longest contiguous range of stored or skipped bytes.
	LongestRunBytes uint64
}

// Create starts a Fill and reserves space for the whole file. It returns cfs.NoSpace if the file
// does not fit, and cfs.Busy if the inode already has a Fill.
func (c *Cache) Create(k Key) (*Fill, error) { return c.create(k, roundUp(k.SizeBytes)) }

// CreateSparse is like Create, but reserves space as bytes arrive. A Fill that is aborted early
// therefore evicts no more than it has stored.
func (c *Cache) CreateSparse(k Key) (*Fill, error) { return c.create(k, 0) }

func (c *Cache) create(k Key, reserveBytes int64) (*Fill, error) {
	e := &entry{label: label{key: k}, key: k, bytes: reserveBytes, verified: true}
	if err := c.admit(e); err != nil {
		return nil, err
	}
	f, err := c.createTemp(k.name() + "-*" + partSuffix)
	if err != nil {
		c.release(e)
		return nil, cfs.E(fillOp, cfs.KindOf(err), err)
	}
	w := &Fill{c: c, e: e, f: &partFile{File: f}, progress: Progress{MissingBytes: k.SizeBytes}}
	w.sums = newBlockSums(c.sumBlockBytes, k.SizeBytes)
	w.queue = writeQueue{pool: c.buffers, writers: c.writers, write: w.writeAt, copied: w.noteStored}
	return w, nil
}

// Fits reports whether a file of the given size is within the cache's size limit.
func (c *Cache) Fits(sizeBytes uint64) bool { return roundUp(sizeBytes) <= c.limit }

// LimitBytes returns the cache's size limit.
func (c *Cache) LimitBytes() int64 { return c.limit }

// admit registers a new Fill and its initial reservation.
func (c *Cache) admit(e *entry) error {
	c.mu.Lock()
	defer c.unlock()
	switch {
	case c.closed:
		return cfs.E(fillOp, cfs.Closed, nil)
	case c.Stalled():
		return errStalled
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
	defer c.unlock()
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
	if !isFull(err) {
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
	s, added, err := w.prepare(p, off)
	if added == 0 || err != nil {
		return err
	}
	if err := w.queue.flush(); err != nil {
		return err
	}
	if err := w.writeAt([][]byte{p[s.start-off : s.end-off]}, s.start, false); err != nil {
		return err
	}
	w.noteStored(p, off)
	return nil
}

// Offer is like Store, but copies p and writes it in the background. A later Offer, Sync or Commit
// returns the error of that write. If the disk lags by Config.BufferBytes, Offer skips p instead
// of waiting, and returns false: the bytes remain missing. p must not exceed 8 MiB.
func (w *Fill) Offer(p []byte, off uint64) (stored bool, err error) {
	s, added, err := w.prepare(p, off)
	if added == 0 || err != nil {
		return err == nil, err
	}
	// The first gap is always accepted, so that the file can be completed.
	if s.start == 0 || w.have.accepts(s) {
		if stored, err = w.queue.add(p[s.start-off:s.end-off], s.start); err != nil {
			return false, err
		}
	}
	if !stored {
		w.c.stats.skippedBytes.Add(w.noteSeen(s))
	}
	return stored, nil
}

// prepare checks the arguments of Store, and reserves space. It returns the number of new bytes,
// and the smallest span that contains them.
func (w *Fill) prepare(p []byte, off uint64) (s span, added uint64, err error) {
	if len(p) == 0 {
		return s, 0, nil
	}
	if size := w.e.key.SizeBytes; off > size || uint64(len(p)) > size-off {
		return s, 0, cfs.Errorf(fillOp, cfs.Invalid, "%d bytes at offset %d exceed the size of %d", len(p), off, size)
	}
	for gap := range w.have.gaps(span{off, off + uint64(len(p))}) {
		if added == 0 {
			s.start = gap.start
		}
		s.end, added = gap.end, added+gap.end-gap.start
	}
	if added == 0 {
		return s, 0, nil
	}
	if !w.seen.accepts(s) {
		return s, 0, cfs.Errorf(fillOp, cfs.Overloaded, "more than %d separate ranges", maxRanges)
	}
	return s, added, w.c.reserve(w.e, roundUp(w.progress.StoredBytes+added))
}

// noteSeen records that the bytes of s have arrived, and returns how many are new. They count as
// skipped until noteStored.
func (w *Fill) noteSeen(s span) (added uint64) {
	for gap := range w.seen.gaps(s) {
		added += gap.end - gap.start
	}
	run := w.seen.add(s)
	w.progress.SkippedBytes += added
	w.progress.LongestRunBytes = max(w.progress.LongestRunBytes, run.end-run.start)
	return added
}

// noteStored records that p is written or queued.
func (w *Fill) noteStored(p []byte, off uint64) {
	s := span{off, off + uint64(len(p))}
	w.noteSeen(s)
	for gap := range w.have.gaps(s) {
		w.sums.add(p[gap.start-off:gap.end-off], gap.start)
		added := gap.end - gap.start
		w.progress.StoredBytes += added
		w.progress.MissingBytes -= added
		w.progress.SkippedBytes -= added
	}
	w.have.add(s)
}

// writeAt writes to the partial file. A write that has stalled may read data after the caller has
// reused it, but such a file is never committed.
func (w *Fill) writeAt(data [][]byte, off uint64, aligned bool) error {
	w.c.mu.Lock()
	reserved := w.e.bytes
	w.c.mu.Unlock()
	size := int64(totalBytes(data))
	needed := max(size, int64(w.e.key.SizeBytes)-w.writtenBytes)
	w.writtenBytes += size
	return w.c.evicting(needed, reserved, func() error {
		return w.c.disk.do(deviceTimeout, func() error { return w.f.writeBuffers(data, off, aligned) })
	})
}

// SetFingerprint records a non-zero value that changes whenever the file's content does. It lets
// the copy outlive its generation: see [Cache.Revalidate].
func (w *Fill) SetFingerprint(fingerprint uint64) { w.e.label.fingerprint = fingerprint }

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
	if err := w.queue.flush(); err != nil {
		return err
	}
	w.finishSums() // Commit may be called with locks held.
	// Waiting in steps distinguishes a slow disk from a stalled one.
	fd := int(w.f.Fd())
	var err error
	for off := int64(0); off+writebackBytes < int64(w.e.key.SizeBytes) && err == nil; off += writebackBytes {
		err = w.c.disk.do(deviceTimeout, func() error {
			return unix.SyncFileRange(fd, off, writebackBytes, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
		})
	}
	if err == nil {
		err = w.c.disk.do(deviceTimeout, func() error { return unix.Fdatasync(fd) })
	}
	if err != nil {
		w.c.noteNoSpace(err)
		return &os.PathError{Op: "fdatasync", Path: w.f.Name(), Err: err}
	}
	return nil
}

// finishSums computes the checksums of a complete file, once.
func (w *Fill) finishSums() {
	if w.e.sums == nil {
		w.e.sums, w.e.label.sum = w.sums.finish()
	}
}

// Commit makes the file one of the cache. After Sync, it does not wait for the disk.
func (w *Fill) Commit() error {
	if err := w.queue.flush(); err != nil {
		return errors.Join(err, w.Abort())
	}
	w.finishSums()
	c, path := w.c, w.c.path(w.e)
	err := c.disk.cleanup(w.f.Close)
	if err == nil {
		err = c.evicting(blockBytes, w.e.bytes, func() error {
			return c.disk.do(callTimeout, func() error { return os.Rename(w.f.Name(), path) })
		})
	}
	if err != nil {
		defer c.release(w.e)
		// A rename that has stalled may still succeed.
		return errors.Join(err, c.disk.cleanup(func() error { return errors.Join(remove(w.f.Name()), remove(path)) }))
	}
	c.mu.Lock()
	defer c.unlock()
	delete(c.filling, w.e.key.Ino)
	if old := c.files[w.e.key.Ino]; old != nil && old.label == w.e.label {
		c.forgetLocked(old) // the same name: the file is replaced already
	}
	w.e.noted = time.Now()
	c.addLocked(w.e)
	c.stats.filled.Add(1)
	c.stats.filledBytes.Add(w.e.key.SizeBytes)
	return nil
}

// Abort gives the file up.
func (w *Fill) Abort() error {
	defer w.c.release(w.e)
	w.queue.cancel()
	return w.c.disk.cleanup(func() error { return discard(w.f.File) })
}
