package fuse

import (
	"context"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
)

// unpinned returns the I/O mode of a new handle of an inode that is not pinned.
//
// An append is atomic only as a single WRITE, which the page cache would split. So an appending
// handle bypasses it even if the file is not shared yet: the mode cannot change later. Before Linux
// 6.6 such a handle cannot be mapped with MAP_SHARED, so there all others use the page cache.
//
// O_DIRECT does not select that mode. In it, the kernel sends the parts of one large call one after
// the other, so each would wait for a round trip to the servers.
func (fs *fileSystem) unpinned(i cfs.Ino, flags uint32) kernel.IOMode {
	if isAppender(flags) {
		return kernel.IOShared
	}
	if !fs.directMaps {
		return kernel.IOCached
	}
	truncatesShared := flags&syscall.O_TRUNC != 0 && fs.Shared(i)
	if fs.strict || fs.stream || truncatesShared || !fs.CachesPages(i) {
		return kernel.IOShared
	}
	return kernel.IOCached
}

// setMode records the I/O mode of a new handle, and puts it into the reply.
func (fs *fileSystem) setMode(h *openFile, mode kernel.IOMode, out *gofuse.OpenOut) {
	h.mode, h.slot = mode, fs.handleLog.AddHandle(out.Fh, h.ino, h.flags, mode, 0, h.opener)
	if mode.Backed() {
		fs.caches.record(h.ino, (*kernelcache.Record).UsePassthrough)
	}
	out.OpenFlags |= mode.OpenFlags()
	// Only O_DIRECT gives up the atomicity of overlapping writes. The kernel still serializes those
	// that extend the file, and all while a handle uses the page cache.
	if mode == kernel.IOShared && fs.directMaps && h.flags&syscall.O_DIRECT != 0 {
		out.OpenFlags |= gofuse.FOPEN_PARALLEL_DIRECT_WRITES
	}
	out.BackingID = h.pass.BackingID()
}

// newPassthrough returns the manager of the cache directory.
func (fs *fileSystem) newPassthrough(cache *filecache.Cache, writes bool) *passthrough.Manager {
	return passthrough.New(passthrough.Config{
		Cache: cache, Files: passFiles{fs.backend}, Rights: fs.backend, Logger: fs.log,
		Writes: writes, Tuning: fs.passTuning, UnpinnedMode: fs.unpinned,
		OnOpen:       func(o passthrough.Outcome) { fs.metrics.passed[o].Inc() },
		OnStalePages: fs.caches.distrustPages, OnMappedWrite: fs.warnOfSharedMapping, SaveRefused: fs.saveRefused,
	})
}

// passFiles adapts the backend to passthrough.Files.
type passFiles struct{ backend }

// Open implements passthrough.Files.
func (b passFiles) Open(ctx context.Context, ino cfs.Ino, flags int) (passthrough.File, error) {
	return b.inodes.Open(ctx, ino, flags)
}

// isAppender reports whether a handle with these open flags appends.
func isAppender(flags uint32) bool {
	return flags&syscall.O_APPEND != 0 && flags&syscall.O_ACCMODE != syscall.O_RDONLY
}

// evictBypassedPages writes back and drops the cached pages in a range that h reads or writes
// directly, so that mappings of the file stay coherent with h. Since Linux 6.6 the kernel does
// this itself. Calling it for a request that fills or writes back a page would deadlock.
func (fs *fileSystem) evictBypassedPages(h *openFile, off uint64, n int) {
	if fs.mustEvictPages(h) && n > 0 {
		fs.caches.tell(tellInode, fs.kernel.InvalidateInode(h.ino, int64(off), int64(n)))
	}
}

// mustEvictPages reports whether evictBypassedPages applies to a handle.
func (fs *fileSystem) mustEvictPages(h *openFile) bool {
	return !fs.directMaps && h.mode == kernel.IOShared
}
