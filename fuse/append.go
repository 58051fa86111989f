package fuse

import (
	"syscall"

	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// The cluster places each WRITE request of an O_APPEND handle atomically, so a write(2) is atomic
// if the kernel sends it as one request. That takes two things: the handle must bypass the page
// cache, which splits writes at page boundaries, and the request must have room for every page
// that the caller's buffer touches (kernel.MaxWriteBytes).

// isAppender reports whether a handle with these open flags appends.
func isAppender(flags uint32) bool {
	return flags&syscall.O_APPEND != 0 && flags&syscall.O_ACCMODE != syscall.O_RDONLY
}

// evictBypassedPages writes back and drops the cached pages in a range that h reads or writes
// directly, so that mappings of the file stay coherent with h. Since Linux 6.6 the kernel does
// this itself. Calling it for a request that fills or writes back a page would deadlock.
func (fs *fileSystem) evictBypassedPages(h *openFile, off uint64, n int) {
	if !fs.directMaps && h.mode == kernel.IOShared && n > 0 {
		fs.caches.tell(tellInode, fs.kernel.InvalidateInode(h.ino, int64(off), int64(n)))
	}
}
