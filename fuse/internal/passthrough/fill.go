package passthrough

import (
	"context"
	"errors"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
)

const (
	// fillBytes is the size of one read that the daemon makes to fill the cache.
	fillBytes = 4 << 20
	// maxFetches limits such reads in flight, and so their buffers. Background fetches may use
	// maxBackgroundFills of them, which leaves the rest to "cfs cache warm".
	maxFetches         = 8
	maxBackgroundFills = 2
	// maxFills limits the partial files. Each takes a descriptor and about 100 KiB of memory
	// at most, besides the checksums of its data.
	maxFills = 1024
	// maxFillSyncs limits the threads that wait for the cache disk.
	maxFillSyncs = 16
	// completeAfterBytes is the length of a contiguous read after which the rest of a file is
	// fetched in the background.
	completeAfterBytes = 8 << 20
	// awaitedGapBytes is the most that may be missing for an open to wait for a background fetch.
	awaitedGapBytes = 8 << 20
	// fillKeyTimeout limits how long the first READ, or an unmount, waits for a file's cache key.
	fillKeyTimeout = 5 * time.Second
)

var (
	errFillChanged   = cfs.Errorf("fill the cache", cfs.Busy, "the file is being modified")
	errFillAbandoned = cfs.Errorf("fill the cache", cfs.Busy, "the file was closed or dropped")
)

// fillState is the stage of a fill. It only increases.
type fillState uint8

const (
	fillIdle    fillState = iota // nothing has been read, and there is no partial file
	fillActive                   // READs are copied to the partial file
	fillSyncing                  // all bytes are stored or queued, and the file is being synced
	fillDone                     // committed or aborted
)

// fill collects one version of a file in the cache directory. All handles that read the inode share
// it, and copy the data of their READs into it.
//
// The cache key is read before the first stored READ starts, and checked after the last one ends.
// If it is unchanged and this mount had no writer in between, all bytes are of that version.
type fill struct {
	m        *Manager
	n        *inode        // referenced until the fill is done
	opened   filecache.Key // at the first open, possibly with uncommitted writes
	fetching chan struct{} // held during a fetch, so that no range is fetched twice
	done     chan struct{} // closed in fillDone

	mu      sync.Mutex
	file    *filecache.Fill // owned by commit in fillSyncing
	key     filecache.Key
	changes uint64 // inode.changes when key was read
	err     error  // the result, in fillDone

	// Written with both mu and inode.mu held, so either suffices to read them.
	state    fillState
	progress filecache.Progress

	// Guarded by inode.mu.
	users      int  // handles, and the background fetch
	background bool // a background fetch has been started
	abandoned  bool // the last user has left, and is about to abort the fill
	explicit   bool // "cfs cache warm" drives the fill, so it stops with the command
}

// joinFill returns the inode's fill for the version in a, and creates it if necessary. The caller
// must call leave.
func (m *Manager) joinFill(a *cfs.Attr) *fill {
	n, key := m.inodes.acquire(a.Ino), filecache.KeyOf(a)
	defer m.inodes.release(n)
	for {
		n.mu.Lock()
		if n.fill == nil {
			n.fill = &fill{
				m: m, n: m.inodes.acquire(a.Ino), opened: key,
				fetching: make(chan struct{}, 1), done: make(chan struct{}),
			}
		}
		f := n.fill
		if f.state == fillSyncing || !f.abandoned && f.opened.SameContent(key) {
			f.users++
			n.mu.Unlock()
			return f
		}
		n.mu.Unlock()
		f.abort(errFillChanged)
	}
}

// unmodifiedLocked reports whether this mount has had no writer since n.changes had this value.
func (n *inode) unmodifiedLocked(changes uint64) bool {
	return n.writers == 0 && n.changes == changes && (n.pin == nil || !n.pin.modified)
}

// start must precede each read whose data is passed to store. The first call creates the partial
// file.
func (f *fill) start() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state != fillIdle {
		return
	}
	if err := f.createLocked(); err != nil {
		f.endLocked(err)
		return
	}
	f.publishLocked(fillActive)
}

func (f *fill) createLocked() error {
	m, n := f.m, f.n
	ctx, cancel := context.WithTimeout(m.ctx, fillKeyTimeout)
	defer cancel()
	m.awaitReleases(ctx, n, true)
	n.mu.Lock()
	f.changes = n.changes
	unmodified := n.unmodifiedLocked(f.changes)
	n.mu.Unlock()
	if !unmodified || m.cfg.Rights.Shared(n.ino) {
		return errFillChanged
	}
	// Only committed data may be cached: a copy of dirty data would survive the loss of that data.
	if err := m.cfg.Files.Commit(ctx, n.ino); err != nil {
		return err
	}
	a, err := m.cfg.Files.GetAttr(ctx, n.ino)
	if err != nil {
		return err
	}
	if f.key = filecache.KeyOf(&a); !f.key.SameContent(f.opened) {
		return errFillChanged
	}
	if !m.fills.TryAcquire(1) {
		return cfs.Errorf("fill the cache", cfs.Overloaded, "too many files are being cached")
	}
	if f.file, err = m.cfg.Cache.CreateSparse(f.key); err != nil {
		m.fills.Release(1)
	}
	return err
}

// publishLocked sets the state, and makes it and the progress visible to holders of inode.mu.
func (f *fill) publishLocked(state fillState) {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	f.state, f.progress = state, f.file.Progress()
}

// store queues the result of a read for the partial file, without waiting for the disk. It returns
// false if the disk lags and the data is still needed. A failure aborts the fill, and does not
// affect the read.
func (f *fill) store(data []byte, off uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state != fillActive {
		return true
	}
	stored, err := f.file.Offer(data, off)
	switch {
	case err != nil:
		f.endLocked(err)
	case f.file.Progress().MissingBytes > 0:
		f.publishLocked(fillActive)
	default:
		// The file is still open here, and commit checks that its version has not changed.
		f.file.SetFingerprint(f.m.fingerprint(f.m.ctx, f.n.ino))
		f.publishLocked(fillSyncing)
		f.m.startTask(f.commit)
	}
	return stored || err != nil
}

// commit syncs the complete file, and adds it to the cache if it is still the current version.
func (f *fill) commit() {
	m, n := f.m, f.n
	m.syncs <- struct{}{}
	err := f.file.Sync()
	<-m.syncs
	if err == nil {
		// An unmount right after the read must not discard the copy.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(m.ctx), fillKeyTimeout)
		defer cancel()
		var a cfs.Attr
		if a, err = m.cfg.Files.GetAttr(ctx, n.ino); err == nil && filecache.KeyOf(&a) != f.key {
			err = errFillChanged
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	n.mu.Lock()
	if err == nil && !n.unmodifiedLocked(f.changes) {
		err = errFillChanged
	}
	if err == nil {
		err, f.file = f.file.Commit(), nil
		m.fills.Release(1)
	}
	n.mu.Unlock()
	f.endLocked(err)
}

// abort ends a fill that is still incomplete.
func (f *fill) abort(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state < fillSyncing {
		f.endLocked(err)
	}
}

// endLocked records the result, and removes the partial file if there is one.
func (f *fill) endLocked(err error) {
	m, n := f.m, f.n
	if f.file != nil {
		if err := f.file.Abort(); err != nil {
			m.cfg.Logger.Warn("cannot remove a partial file from the cache directory", "err", err)
		}
		m.fills.Release(1)
	}
	if _, local := errors.AsType[*os.PathError](err); local {
		m.diskWarning.Do(func() { m.cfg.Logger.Warn("cannot write to the cache directory", "err", err) })
	}
	if err != nil && f.state != fillIdle {
		m.cfg.Logger.Debug("cannot cache a file", "ino", uint64(n.ino), "err", err)
	}
	n.mu.Lock()
	f.state, f.file, f.err, n.fill = fillDone, nil, err, nil
	n.mu.Unlock()
	close(f.done)
	m.inodes.release(n)
}

// leave undoes joinFill. If the last user leaves an incomplete fill, the rest of the file is either
// fetched in the background or the fill is aborted. f may be nil.
func (f *fill) leave() {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.n.mu.Lock()
	f.users--
	last := f.users == 0 && f.state < fillSyncing
	complete := last && !f.background && f.worthCompletingLocked()
	if complete {
		f.users, f.background = 1, true
	}
	f.abandoned = last && !complete
	f.n.mu.Unlock()
	if complete {
		f.m.startTask(f.complete)
	} else if last {
		f.endLocked(errFillAbandoned)
	}
}

// worthCompletingLocked reports whether readers used enough of the file to justify fetching the
// rest. The caller holds inode.mu.
func (f *fill) worthCompletingLocked() bool {
	read := f.progress
	return f.state == fillActive && !f.explicit &&
		(read.LongestRunBytes >= completeAfterBytes || read.StoredBytes+read.SkippedBytes >= read.MissingBytes-read.SkippedBytes)
}

// nearlyDoneLocked reports whether the fill will end soon once its handles are closed. The caller
// holds inode.mu.
func (f *fill) nearlyDoneLocked() bool {
	return f.state == fillSyncing || f.worthCompletingLocked() && f.progress.MissingBytes <= awaitedGapBytes
}

// complete fetches the ranges that the readers skipped or found in the page cache, and those that
// arrived while the disk lagged.
func (f *fill) complete() {
	m := f.m
	defer f.leave()
	f.n.mu.Lock()
	awaited := f.nearlyDoneLocked()
	f.n.mu.Unlock()
	if !awaited { // An open must not wait for the fetches of other, large files.
		m.backgroundFills <- struct{}{}
		defer func() { <-m.backgroundFills }()
	}
	src, err := m.cfg.Files.Open(m.ctx, f.n.ino, syscall.O_RDONLY)
	if err != nil {
		f.abort(err)
		return
	}
	for more := true; more && err == nil; {
		more, err = f.fetch(m.ctx, src)
	}
	if err != nil {
		f.abort(err)
	}
	if err := src.Close(context.WithoutCancel(m.ctx)); err != nil {
		m.cfg.Logger.Debug("cannot close a fetched file", "ino", uint64(f.n.ino), "err", err)
	}
}

// fetch reads up to fillBytes of the first missing range from src. It reports whether the fill
// needs more data.
func (f *fill) fetch(ctx context.Context, src File) (more bool, err error) {
	for _, slots := range []chan struct{}{f.fetching, f.m.fetches} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	var off, length uint64
	f.mu.Lock()
	if f.state == fillActive {
		off, length = f.file.FirstGap()
	}
	f.mu.Unlock()
	if length == 0 {
		return false, nil
	}
	buf, ok := f.m.fetchBuffers.Get().(*[fillBytes]byte)
	if !ok {
		buf = new([fillBytes]byte)
	}
	defer f.m.fetchBuffers.Put(buf)
	data := buf[:min(length, fillBytes-off%fillBytes)]
	n, err := src.Read(ctx, data, off)
	if err != nil {
		return false, err
	}
	if n < len(data) {
		f.abort(errFillChanged)
	}
	for stored := false; !stored; stored = f.store(data[:n], off) {
		if err := f.m.cfg.Cache.AwaitBuffers(ctx); err != nil {
			return false, err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state == fillActive, nil
}

// fingerprint returns the fingerprint of an open file, or 0 if it is unavailable.
func (m *Manager) fingerprint(ctx context.Context, ino cfs.Ino) uint64 {
	ctx, cancel := context.WithTimeout(ctx, fillKeyTimeout)
	defer cancel()
	fingerprint, err := m.cfg.Files.Fingerprint(ctx, ino)
	if err != nil {
		m.cfg.Logger.Debug("cannot fingerprint a file", "ino", uint64(ino), "err", err)
	}
	return fingerprint
}

// revalidate keeps the copy of an open file whose generation has changed but whose content has not.
// Size and mtime cannot prove that, because a writer can restore the mtime.
func (m *Manager) revalidate(ctx context.Context, a *cfs.Attr) {
	key := filecache.KeyOf(a)
	m.cfg.Cache.Revalidate(key, func() uint64 {
		fingerprint := m.fingerprint(ctx, key.Ino)
		if now, err := m.cfg.Files.GetAttr(ctx, key.Ino); err != nil || filecache.KeyOf(&now) != key {
			return 0
		}
		return fingerprint
	})
}
