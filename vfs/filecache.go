package vfs

import (
	"cmp"
	"container/list"
	"context"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/notify"
)

// DefaultMaxOpenFiles is the default of Export.MaxOpenFiles.
const DefaultMaxOpenFiles = 4096

// idleTimeout is how long an unused file stays open. It is short, because other clients must commit
// every write to a file while it is open here.
const idleTimeout = 2 * time.Second

// fileKey identifies a cached handle. Readers have their own, so that they do not count as writers.
type fileKey struct {
	ino   cfs.Ino
	write bool
}

// cachedFile is an entry of a fileCache.
type cachedFile struct {
	key  fileKey
	file *client.File

	// Guarded by fileCache.mu.
	busy     bool // it is being opened or closed
	refs     int
	idle     *list.Element // in fileCache.idle, if refs is 0 and it is not busy
	idleFrom time.Time
	checked  time.Time // earlier write losses are reflected in the verifier
}

// fileCache keeps files open between stateless calls. A file is committed before it leaves the
// cache, and the verifier changes if that fails, so a file without an entry has no writes at risk.
type fileCache struct {
	c        *client.Client
	limit    int
	verifier atomic.Uint64
	changed  notify.Notifier // an entry was opened, released or removed

	ctx    context.Context // of evictions
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu       sync.Mutex
	files    map[fileKey]*cachedFile
	idle     list.List // of *cachedFile, least recently used first
	evicting int
	waiting  int // callers that need a free slot
	closed   bool
	closeErr error // the first failed eviction after close
}

func newFileCache(c *client.Client, limit int) *fileCache {
	fc := &fileCache{c: c, limit: limit, files: map[fileKey]*cachedFile{}}
	fc.verifier.Store(rand.Uint64())
	fc.ctx, fc.cancel = context.WithCancel(context.Background())
	fc.wg.Go(fc.evictIdle)
	return fc
}

// acquire returns the entry for key, which the caller releases. If there is none, it opens the file
// or, with open false, returns nil. It waits while all entries are in use.
func (fc *fileCache) acquire(ctx context.Context, key fileKey, open bool) (*cachedFile, error) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	for {
		f, needsSlot := fc.files[key], 0
		switch {
		case fc.closed:
			return nil, cfs.Errorf("", cfs.Closed, "the export is closed")
		case f == nil && !open:
			return nil, nil
		case f == nil && len(fc.files) < fc.limit:
			return fc.openLocked(ctx, key)
		case f == nil:
			if needsSlot = 1; fc.evicting <= fc.waiting && fc.idle.Len() > 0 {
				fc.evictOldestLocked()
			}
		case !f.busy:
			if f.refs++; f.idle != nil {
				fc.idle.Remove(f.idle)
				f.idle = nil
			}
			return f, nil
		}
		fc.waiting += needsSlot
		err := fc.waitLocked(ctx)
		if fc.waiting -= needsSlot; err != nil {
			return nil, err
		}
	}
}

// waitLocked releases fc.mu until the cache changes.
func (fc *fileCache) waitLocked(ctx context.Context) error {
	changed := fc.changed.Next()
	fc.mu.Unlock()
	defer fc.mu.Lock()
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		if ctx.Err() == context.DeadlineExceeded {
			return cfs.E("wait for an open file", cfs.Timeout, ctx.Err())
		}
		return cfs.E("wait for an open file", cfs.Canceled, ctx.Err())
	}
}

// openLocked adds an entry. It releases fc.mu while it opens the file.
func (fc *fileCache) openLocked(ctx context.Context, key fileKey) (_ *cachedFile, err error) {
	f := &cachedFile{key: key, busy: true, refs: 1, checked: time.Now()}
	fc.files[key] = f
	flags := os.O_RDONLY
	if key.write {
		flags = os.O_WRONLY
	}
	fc.mu.Unlock()
	f.file, err = fc.c.Open(ctx, key.ino, flags)
	fc.mu.Lock()
	f.busy = false
	fc.changed.Notify()
	if err != nil {
		delete(fc.files, key)
		return nil, err
	}
	return f, nil
}

func (fc *fileCache) release(f *cachedFile) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if f.refs--; f.refs > 0 {
		return
	}
	if f.idle, f.idleFrom = fc.idle.PushBack(f), time.Now(); fc.closed {
		fc.evictOldestLocked()
	}
	fc.changed.Notify()
}

// noteLoss changes the verifier if writes to f have been lost. It does not rely on the error of a
// Sync, which only one of several concurrent callers receives.
func (fc *fileCache) noteLoss(f *cachedFile) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if now := time.Now(); fc.c.WritesLost(f.key.ino, f.checked) != nil {
		fc.verifier.Add(1)
		f.checked = now
	}
}

// evictOldestLocked commits and closes the least recently used idle file in the background.
func (fc *fileCache) evictOldestLocked() {
	f := fc.idle.Remove(fc.idle.Front()).(*cachedFile)
	f.idle, f.busy = nil, true
	fc.evicting++
	fc.wg.Go(func() {
		var err error
		if f.key.write {
			err = f.file.Sync(fc.ctx)
			fc.noteLoss(f)
		}
		if err = cmp.Or(err, f.file.Close(fc.ctx)); err != nil {
			fc.verifier.Add(1) // Nothing watches the data that is still dirty.
		}
		fc.mu.Lock()
		defer fc.mu.Unlock()
		delete(fc.files, f.key)
		if fc.evicting--; fc.closed {
			fc.closeErr = cmp.Or(fc.closeErr, err)
		}
		fc.changed.Notify()
	})
}

func (fc *fileCache) evictIdle() {
	ctxtime.Every(fc.ctx, idleTimeout/4, func(now time.Time) { fc.evictIdleSince(now.Add(-idleTimeout)) })
}

// evictIdleSince evicts the files that have not been used after t.
func (fc *fileCache) evictIdleSince(t time.Time) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	for fc.idle.Len() > 0 && !fc.idle.Front().Value.(*cachedFile).idleFrom.After(t) {
		fc.evictOldestLocked()
	}
}

// close evicts all files, and returns the first error of committing them.
func (fc *fileCache) close(ctx context.Context) (err error) {
	fc.mu.Lock()
	fc.closed = true
	fc.changed.Notify()
	for fc.idle.Len() > 0 {
		fc.evictOldestLocked()
	}
	for len(fc.files) > 0 && err == nil {
		err = fc.waitLocked(ctx)
	}
	done := err == nil
	err = cmp.Or(err, fc.closeErr)
	fc.mu.Unlock()
	if fc.cancel(); done { // Otherwise calls in progress may still start evictions.
		fc.wg.Wait()
	}
	return err
}
