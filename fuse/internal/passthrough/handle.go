package passthrough

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// Handle is the passthrough state of an open file. The zero Handle has no cache directory.
type Handle struct {
	m     *Manager
	file  File
	flags uint32
	use

	fill     atomic.Pointer[fill] // receives the data of READs; nil if the file is not being cached
	joining  sync.Mutex           // held while warm sets fill
	modified atomic.Bool          // the handle has changed an unpinned inode
}

func (h *Handle) writes() bool { return h.flags&syscall.O_ACCMODE != syscall.O_RDONLY }

// canStore reports whether the handle allows a shared writable mapping.
func (h *Handle) canStore() bool { return h.flags&syscall.O_ACCMODE == syscall.O_RDWR }

// Open initializes h for f, a file that was opened with flags, and returns its I/O mode. The caller
// must release h even if Open fails. m must not be nil.
func (m *Manager) Open(r Request, h *Handle, ino cfs.Ino, f File, flags uint32) (_ kernel.IOMode, err error) {
	m.Start()
	h.m, h.file, h.flags = m, f, flags
	defer h.opened()
	if flags&kernel.OpenExec != 0 {
		m.awaitUnpinned(r, ino)
	}
	if err := m.awaitFinalPush(r, ino); err != nil {
		return 0, err
	}
	if !h.writes() {
		err = m.openReader(r, h, ino)
	} else if h.use, err = m.openWriter(r, ino, flags); h.pin != nil && h.canStore() && flags&syscall.O_TRUNC == 0 {
		err = h.pin.refresh(r)
	}
	return h.mode, err
}

// OpenNew is Open for a file that has just been created with the attributes a.
func (m *Manager) OpenNew(ctx context.Context, h *Handle, a *cfs.Attr, f File, flags uint32) kernel.IOMode {
	m.Start()
	h.m, h.file, h.flags = m, f, flags
	h.use = m.enterNew(ctx, h, a)
	h.opened()
	return h.mode
}

// opened records that the kernel gets the handle.
func (h *Handle) opened() {
	if h.pin != nil {
		if h.countPinHandle(1); h.canStore() {
			h.pin.watchStores()
		}
	}
}

func (h *Handle) countPinHandle(by int) {
	h.inode.mu.Lock()
	defer h.inode.mu.Unlock()
	h.pin.handles += by
	h.pin.progress.Notify()
}

// UsesCache reports whether a READ may involve a file in the cache directory.
func (h *Handle) UsesCache() bool { return h.pin != nil || h.fill.Load() != nil || h.mayReadCopy() }

// mayReadCopy reports whether the cache has some version of an unpinned handle's file.
func (h *Handle) mayReadCopy() bool {
	return h.inode != nil && h.pin == nil && h.m.cfg.Cache.HasInode(h.inode.ino)
}

// BackingID returns the backing file's ID for the reply to OPEN, or 0.
func (h *Handle) BackingID() int32 {
	if h.pin == nil {
		return 0
	}
	return h.pin.id
}

// BeginRelease must precede the close of the handle's file.
func (h *Handle) BeginRelease() {
	if h.noteClosing(true); h.pin != nil {
		h.countPinHandle(-1)
	}
	if h.pin == nil {
		return
	}
	if h.canStore() || h.pin.late.Load() > 0 {
		h.pin.keepOpen()
	}
}

// EndRelease must follow the close of the handle's file.
func (h *Handle) EndRelease() {
	h.fill.Load().leave()
	h.m.leave(h.use, h)
}

// Read reads from the cache if that has the current version of f, the handle's file. Otherwise it
// reads from f, and copies the data to the cache if a fill is in progress.
func (h *Handle) Read(r Request, f File, buf []byte, off uint64) (int, error) {
	if h.mayReadCopy() {
		n, ok, err := h.readCopy(r, f, buf, off)
		if ok || err != nil {
			return n, err
		}
	}
	fill := h.fill.Load()
	if fill == nil {
		return f.Read(r, buf, off)
	}
	if fill.start(); h.m.cfg.Cache.Stalled() {
		r.Progress() // The wait for the cache's disk must not use up the timeout.
	}
	n, err := f.Read(r, buf, off)
	if err == nil {
		fill.store(buf[:n], off)
	}
	return n, err
}

// readCopy reads from the cache. ok is false if the data must come from the cluster.
//
// The version is checked for each read, not at the open, so the handle sees every change that a
// handle without a cache would. A change after the check is concurrent with the read.
func (h *Handle) readCopy(r Request, f File, buf []byte, off uint64) (n int, ok bool, err error) {
	cache := h.m.cfg.Cache
	if cache.Stalled() {
		return 0, false, nil
	}
	a, ok, err := f.Committed(r)
	if !ok {
		return 0, false, err
	}
	n, ok = cache.ReadAt(filecache.KeyOf(&a), buf, off)
	if !ok && cache.Stalled() {
		r.Progress() // The wait for the cache's disk must not use up the timeout.
	}
	return n, ok, nil
}

// Write writes to f, and to the backing file if there is one. appending is set if f has O_APPEND.
func (h *Handle) Write(r Request, f File, data []byte, off uint64, appending bool) (int, error) {
	if h.pin != nil {
		return h.pin.write(r, f, data, off, appending)
	}
	h.dropCopy()
	return f.Write(r, data, off)
}

// Change calls do, which changes a range of the file in the cluster and perhaps its size, and
// copies the result to the backing file if there is one.
func (h *Handle) Change(r Request, off, length uint64, do func() error) error {
	if h.pin != nil {
		return h.pin.change(r, h.file, off, length, do)
	}
	h.dropCopy()
	return do()
}

// dropCopy removes the inode from the cache before the handle's first change.
func (h *Handle) dropCopy() {
	if h.m != nil && h.modified.CompareAndSwap(false, true) {
		h.m.cfg.Cache.Drop(h.inode.ino)
	}
}

// Push gives the client the data in a range that exists only in the backing file.
func (h *Handle) Push(ctx context.Context, off, length uint64) error {
	if h.pin == nil {
		return nil
	}
	return h.pin.push(ctx, off, length)
}

// PushForClose is Push before a descriptor is closed. A reader pushes only if it may be unlocking.
func (h *Handle) PushForClose(ctx context.Context) error {
	if h.pin == nil || !h.writes() && !h.pin.locked.Load() {
		return nil
	}
	if h.writes() {
		h.pin.closed.Store(true)
		return h.pin.pushClosed(ctx)
	}
	return h.pin.push(ctx, 0, cfs.MaxFileSize)
}

// PushForLock is Push before a lock changes. The handle must have a backing file.
func (h *Handle) PushForLock(ctx context.Context) error {
	h.pin.locked.Store(true)
	return h.pin.push(ctx, 0, cfs.MaxFileSize)
}

// Refresh merges other mounts' changes into a backing file that programs can write to.
func (h *Handle) Refresh(ctx context.Context) error {
	if h.pin == nil {
		return nil
	}
	return h.pin.refresh(ctx)
}

// WriteError returns the error with which the cluster has lost pushed data, or nil.
func (h *Handle) WriteError() error {
	if h.pin == nil {
		return nil
	}
	return h.pin.writeError()
}

// CheckCopySource fails with cfs.Unsupported if the handle reads a version other than the
// cluster's. The kernel then copies the bytes that it reads.
func (h *Handle) CheckCopySource(ctx context.Context) error {
	if h.pin == nil || h.pin.hashes != nil {
		return nil
	}
	if a, err := h.m.cfg.Files.GetAttr(ctx, h.pin.ino); err != nil || h.pin.file.Key() != filecache.KeyOf(&a) {
		return errors.Join(err, cfs.Errorf("copy_file_range", cfs.Unsupported, "the source is open at an older cached version"))
	}
	return nil
}
