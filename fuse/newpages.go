package fuse

import (
	"time"

	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

// A file that this mount has just created is read from the page cache. Two things would prevent
// that: the kernel does not trust a partly written page, and it drops all pages when it learns a
// new mtime. So a quick writer keeps the time of the creation, and the release of its handle stores
// the pages that the kernel lacks. kernelcache.Record.WriteNew has the conditions.

// maxCompleted bounds the bytes that a release stores, which delay later requests.
const maxCompleted = 4 << 20

// setsTime reports whether a request can set the mtime of an inode.
func (o op) setsTime() bool {
	switch o {
	case opSetAttr, opMknod, opMkdir, opUnlink, opRmdir, opRename, opLink, opSymlink, opCreate, opTmpfile,
		opWrite, opFallocate, opCopyFileRange:
		return true
	}
	return false
}

// countChange gives a request that can set an mtime its number.
func (r *request) countChange() { r.change = r.fs.changes.Add(1) }

// keepTimeFor converts the result of WriteNew to client.Origin.KeepTimeFor.
func (k *caches) keepTimeFor(h *openFile, until time.Duration) time.Duration {
	return max(0, until-k.since(h.opened))
}

// completePages stores the pages that the kernel lacks of a new file, if the client still has their
// data in memory. h is being released.
func (fs *fileSystem) completePages(h *openFile) {
	f, buffers := h.file.(bufferingFile)
	if !h.fresh || h.mode != kernel.IOCached || !buffers || fs.kernel == nil {
		return
	}
	k := fs.caches
	n := k.lock(h.ino)
	off, ok := n.BeginCompletion()
	if ok {
		n.BeginIO() // As after a READ, a recall then drops the pages.
	}
	n.Unlock()
	if !ok {
		return
	}
	defer k.record(h.ino, func(n *kernelcache.Record) {
		n.Fill()
		n.EndIO()
		n.EndStore()
	})
	buf := fs.giving.buffer()
	defer fs.giving.bufs.Put(buf)
	for {
		// This follows BeginCompletion, so an open either is noticed here or waits for EndStore. Its
		// writes could otherwise be overwritten with older data.
		read, size := f.ReadBuffered(buf[:], off)
		if read == 0 || size-off > maxCompleted {
			return
		}
		if err := fs.kernel.Store(h.ino, off, buf[:read]); err != nil {
			fs.log.Debug("cannot store written pages in the page cache", "ino", uint64(h.ino), "err", err)
			return
		}
		off += uint64(read)
		if off == size {
			return
		}
	}
}
