package fuse

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
)

// The cluster places each WRITE request of an O_APPEND handle atomically, so a write(2) is atomic
// if the kernel sends it as one request. That takes two things: the handle must bypass the page
// cache, which splits writes at page boundaries, and the request must have room for every page
// that the caller's buffer touches.

const (
	// maxAppendBytes is the largest atomic append. It fits in one stripe of any geometry.
	maxAppendBytes = cfs.MaxShardSize
	// maxWriteBytes is the largest WRITE. go-fuse derives the page limit of a request from it, and
	// an append from an unaligned buffer touches one more page than its size suggests.
	maxWriteBytes = maxAppendBytes + 4096

	// pageLimitSysctl caps the pages in a request of any new FUSE mount (Linux 6.13).
	pageLimitSysctl = "/proc/sys/fs/fuse/max_pages_limit"
	// defaultPageLimit is the default of pageLimitSysctl, and the fixed limit of older kernels.
	defaultPageLimit = 256
)

// isAppender reports whether a handle with these open flags appends.
func isAppender(flags uint32) bool {
	return flags&syscall.O_APPEND != 0 && flags&syscall.O_ACCMODE != syscall.O_RDONLY
}

// raisePageLimit makes room in a request for maxWriteBytes by raising the sysctl at path. It
// returns an error if the limit stays too low. It never overrides an administrator's value.
func raisePageLimit(path string, pageBytes int) error {
	need := payloadBytes(pageBytes) / pageBytes
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		if need <= defaultPageLimit {
			return nil
		}
		return fmt.Errorf("before Linux 6.13 a request holds at most %d pages", defaultPageLimit)
	}
	if err != nil {
		return err
	}
	switch limit, err := strconv.Atoi(strings.TrimSpace(string(text))); {
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	case limit >= need:
		return nil
	case limit != defaultPageLimit:
		return fmt.Errorf("%s is %d, want at least %d", path, limit, need)
	}
	return os.WriteFile(path, []byte(strconv.Itoa(need)), 0)
}

// evictBypassedPages writes back and drops the cached pages in a range that h reads or writes
// directly, so that mappings of the file stay coherent with h. Since Linux 6.6 the kernel does
// this itself. Calling it for a request that fills or writes back a page would deadlock.
func (fs *fileSystem) evictBypassedPages(h *openFile, off uint64, n int) {
	if !fs.directMaps && h.use.mode == ioShared && n > 0 {
		fs.caches.tell(tellInode, fs.kernel.invalInode(h.ino, int64(off), int64(n)))
	}
}
