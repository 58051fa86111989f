package fuse

import (
	"context"
	"sync"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxGiven is the size, in bytes, below which a file's content is given to the kernel with its open: larger ones are passed through.
	maxGiven = cfs.SmallStripe
	// maxGiving bounds the opens that do so at a time: the kernel takes pages without waiting, but for memory.
	maxGiving = 2
)

// giving is the files whose pages are just being given to the kernel, for small files that are opened for reading, so that read(2) makes
// no request. Between the look at a file and the kernel's having its pages nobody here may change it, or have pages locked: the kernel
// hears of no other open meanwhile, and no size is set.
type giving struct {
	mu     sync.Mutex
	of     map[cfs.Ino]chan struct{} // each closed when it is over
	resize map[cfs.Ino]int           // requests that set the size of an inode
	bufs   sync.Pool                 // *[maxGiven]byte
}

// begin reports that nothing stands against giving an inode's pages, until end.
func (g *giving) begin(i cfs.Ino) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.of) >= maxGiving || g.of[i] != nil || g.resize[i] > 0 {
		return false
	}
	g.of[i] = make(chan struct{})
	return true
}

func (g *giving) end(i cfs.Ino) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.of[i])
	delete(g.of, i)
}

// wait waits while an inode's pages are given. The error is that ctx has ended.
func (g *giving) wait(ctx context.Context, i cfs.Ino) error {
	g.mu.Lock()
	over := g.of[i]
	g.mu.Unlock()
	if over == nil {
		return nil
	}
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return cfs.E("wait for pages", cfs.Canceled, context.Cause(ctx))
	}
}

// resizing keeps an inode's pages from being given until resized.
func (g *giving) resizing(ctx context.Context, i cfs.Ino) error {
	g.mu.Lock()
	g.resize[i]++
	g.mu.Unlock()
	return g.wait(ctx, i)
}

func (g *giving) resized(i cfs.Ino) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.resize[i]--; g.resize[i] == 0 {
		delete(g.resize, i)
	}
}

// give gives the kernel all pages of a file that is being opened, if this is the only open of it and they are in the client's memory.
// Whatever pages the kernel had are written over.
func (fs *fileSystem) give(r *request, h *openFile) bool {
	if fs.kernel == nil || h.writes() || h.flags&syscall.O_DIRECT != 0 || fs.caches.arePassed(h.ino) || !fs.giving.begin(h.ino) {
		return false
	}
	defer fs.giving.end(h.ino)
	if !fs.AtHand(h.ino, maxGiven-1) { // after begin: who opens it from now on waits
		return false
	}
	buf, ok := fs.giving.bufs.Get().(*[maxGiven]byte)
	if !ok {
		buf = new([maxGiven]byte)
	}
	defer fs.giving.bufs.Put(buf)
	fs.caches.pages.begin(h.ino) // as a READ, after which a recall drops them
	defer fs.caches.pages.end(h.ino)
	n, err := h.file.Read(r, buf[:], 0)
	if err != nil || n == 0 || n == len(buf) { // another has changed it
		return false
	}
	if err := fs.kernel.Store(h.ino, buf[:n]); err != nil {
		fs.log.Debug("cannot store prefetched pages in the page cache", "ino", uint64(h.ino), "err", err)
		return false
	}
	fs.caches.pagesFilled(h.ino)
	return true
}
