package fuse

import (
	"context"
	"sync"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

const (
	// maxGiven is the size, in bytes, below which a file's content is given to the kernel with its
	// open. Larger files are passed through.
	maxGiven = cfs.SmallStripe
	// maxGiving bounds the opens that do so at a time. The kernel waits only for memory to take pages.
	maxGiving = 2
)

// giving holds the resources of the opens that fill the page cache, so that read(2) makes no request.
type giving struct {
	slots chan struct{} // a semaphore
	bufs  sync.Pool     // *[maxGiven]byte
}

// buffer returns a buffer, which the caller puts back into bufs.
func (g *giving) buffer() *[maxGiven]byte {
	if buf, ok := g.bufs.Get().(*[maxGiven]byte); ok {
		return buf
	}
	return new([maxGiven]byte)
}

// awaitStore waits while the daemon is filling a file's pages. It fails if ctx ends first.
func (k *caches) awaitStore(ctx context.Context, i cfs.Ino) error {
	// Done starts to watch a request, so it is called only if there is a wait.
	storing := (*kernelcache.Record).Storing
	if k.holds(i, storing) && !k.awaitRecord(ctx.Done(), i, storing) {
		return cfs.E("wait for pages", cfs.Canceled, context.Cause(ctx))
	}
	return nil
}

// give fills the kernel's pages of a file that is being opened, if this is its only open and the
// client has its content. It overwrites the pages that the kernel had.
func (fs *fileSystem) give(r *request, h *openFile) bool {
	if fs.kernel == nil || h.writes() || h.flags&syscall.O_DIRECT != 0 {
		return false
	}
	select {
	case fs.giving.slots <- struct{}{}:
		defer func() { <-fs.giving.slots }()
	default:
		return false
	}
	k := fs.caches
	if !k.holds(h.ino, (*kernelcache.Record).BeginStore) {
		return false
	}
	defer k.record(h.ino, (*kernelcache.Record).EndStore)
	if !fs.AtHand(h.ino, maxGiven-1) { // after BeginStore, so that any later open waits
		return false
	}
	buf := fs.giving.buffer()
	defer fs.giving.bufs.Put(buf)
	k.record(h.ino, (*kernelcache.Record).BeginIO) // As after a READ, a recall then drops the pages.
	defer k.record(h.ino, (*kernelcache.Record).EndIO)
	n, err := h.file.Read(r, buf[:], 0)
	if err != nil || n == 0 || n == len(buf) { // Another client has changed the file.
		return false
	}
	if err := fs.kernel.Store(h.ino, 0, buf[:n]); err != nil {
		fs.log.Debug("cannot store prefetched pages in the page cache", "ino", uint64(h.ino), "err", err)
		return false
	}
	k.pagesFilled(h.ino)
	return true
}
