package fuse

import (
	"context"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
)

// unpinned returns the I/O mode of a new handle of an inode that is not pinned.
//
// An appending handle always bypasses the page cache, even if the file is not shared yet: the mode
// cannot change later, and the page cache would split its writes. Before Linux 6.6 such a handle
// cannot be mapped with MAP_SHARED, so there all other handles use the page cache.
func (fs *fileSystem) unpinned(i cfs.Ino, flags uint32) kernel.IOMode {
	if isAppender(flags) || fs.directMaps && (fs.strict || fs.Shared(i)) {
		return kernel.IOShared
	}
	return kernel.IOCached
}

// setMode records the I/O mode of a new handle, and puts it into the reply.
func (fs *fileSystem) setMode(h *openFile, mode kernel.IOMode, out *gofuse.OpenOut) {
	h.mode, h.slot = mode, fs.handleLog.AddHandle(out.Fh, h.ino, h.flags, mode)
	out.OpenFlags |= mode.OpenFlags()
	out.BackingID = h.pass.BackingID()
}

// newPassthrough returns the manager of the cache directory.
func (fs *fileSystem) newPassthrough(cache *filecache.Cache, writes bool) *passthrough.Manager {
	return passthrough.New(passthrough.Config{
		Cache: cache, Files: passFiles{fs.backend}, Rights: fs.backend, Logger: fs.log,
		Writes: writes, Tuning: fs.passTuning, UnpinnedMode: fs.unpinned,
		OnOpen:       func(o passthrough.Outcome) { fs.metrics.passed[o].Inc() },
		OnStalePages: fs.pageCache.invalidate, OnMappedWrite: fs.warnOfSharedMapping,
	})
}

// passFiles adapts the backend to passthrough.Files.
type passFiles struct{ backend }

// Open implements passthrough.Files.
func (b passFiles) Open(ctx context.Context, ino cfs.Ino, flags int) (passthrough.File, error) {
	return b.inodes.Open(ctx, ino, flags)
}
