package fuse

import (
	"runtime"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

// Two mounts that write one file through the page cache recall each other's leases. A WRITE that
// ends inside a page may keep that page locked until its reply, so each recall would wait for the
// other. The recall therefore drops the pages around that one. If the page is locked it holds no
// valid data, and stays so after the reply.

// lockedAfter is how often the invalidation of one page is checked for a wait on the page's lock.
const lockedAfter = 2 * time.Millisecond

// pageUse is how a WRITE relates to the page cache.
type pageUse int

const (
	// writesCached is a write(2) through the page cache.
	writesCached pageUse = iota
	// writesBack has pages that a mapping has changed.
	writesBack
	// writesDirect is a write past the pages that the kernel sends under the inode's lock.
	writesDirect
	// writesConcurrently is a write with O_DIRECT. It may be asynchronous, and then the kernel does
	// not drop the pages after it.
	writesConcurrently
)

func (h *openFile) pageUse(in *gofuse.WriteIn) pageUse {
	switch {
	case in.WriteFlags&gofuse.WRITE_CACHE != 0:
		return writesBack
	case h.usesPages(in.Flags):
		return writesCached
	case in.Flags&syscall.O_DIRECT != 0:
		return writesConcurrently
	}
	return writesDirect
}

// beginWrite records a WRITE of size bytes before the client gets its data. It returns
// client.Origin.KeepTimeFor.
func (k *caches) beginWrite(r *request, h *openFile, in *gofuse.WriteIn, size int) time.Duration {
	use := h.pageUse(in)
	if use != writesCached && use != writesBack {
		return 0
	}
	n := k.lock(h.ino)
	defer n.Unlock()
	if h.usesPages(in.Flags) {
		n.BeginIO()
	}
	if use == writesBack {
		n.WriteBack()
		return 0
	}
	written := kernelcache.Range{Off: in.Offset, End: in.Offset + uint64(size)}
	n.BeginCachedWrite(written)
	return k.keepTimeFor(h, n.WriteNew(written, r.change))
}

// endWrite reverses beginWrite, when the client has taken some bytes. It drops the pages that may
// have been read without them.
func (k *caches) endWrite(h *openFile, in *gofuse.WriteIn, written int) {
	use, r := h.pageUse(in), kernelcache.Range{Off: in.Offset, End: in.Offset + uint64(written)}
	n := k.lock(h.ino)
	if use == writesCached && n.Refilled() {
		w := n.CachedWrite()
		n.Unlock()
		k.dropRefilled(h.ino, w)
		n = k.lock(h.ino)
	}
	if written > 0 {
		n.Wrote(r.End)
	}
	mayBeStale := false // pages in the range were read before the client had the data
	switch {
	case use == writesCached:
		n.EndCachedWrite()
	case use == writesBack || h.mode.Backed():
	case use == writesDirect:
		if in.Flags&syscall.O_APPEND != 0 {
			r.End = kernelcache.WholeFile().End // The true end may be beyond the kernel's.
		}
		mayBeStale = n.WroteDirectly(r)
	case h.mode == kernel.IOCached || n.HasPages():
		mayBeStale = n.HasPages()
		n.Bypass()
	}
	if h.usesPages(in.Flags) {
		n.EndIO()
	}
	bypassed := n.Bypassed()
	n.Unlock()
	if mayBeStale && written > 0 {
		k.dropOverwritten(h.ino, r)
	}
	if bypassed {
		k.dropSoon(h.ino)
	}
}

// dropOverwritten drops the pages in the range of a write that has gone past them, before its
// reply. Older kernels drop them only before such a write, and a READ may fill them again
// meanwhile.
func (k *caches) dropOverwritten(i cfs.Ino, r kernelcache.Range) {
	// A READ that the daemon is serving may have old data, and ends by itself.
	k.awaitIO(i)
	done := make(chan struct{})
	go func() {
		defer close(done)
		k.tell(tellInode, k.dropPages(i, r))
	}()
	// One that the kernel has queued behind this WRITE gets the new data, but holds its page's lock
	// until after the reply.
	awaitUnlessStalled(done)
}

// awaitUnlessStalled waits until done is closed, for at most stallTimeout.
func awaitUnlessStalled(done <-chan struct{}) {
	stalled := time.NewTimer(stallTimeout)
	defer stalled.Stop()
	select {
	case <-done:
	case <-stalled.C:
	}
}

// dropRefilled drops the pages of a cached write. A READ that has locked one may be queued behind
// that WRITE, so the wait is bounded.
func (k *caches) dropRefilled(i cfs.Ino, w kernelcache.CachedWrite) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		k.dropAround(i, w, w.Range)
	}()
	awaitUnlessStalled(done)
}

// dropAroundWrites drops the pages of a shared file whenever a cached write could hold up a recall,
// until stop is called. The channel receives when that is complete.
func (k *caches) dropAroundWrites(i cfs.Ino) (dropped <-chan struct{}, stop func()) {
	if !k.fs.directMaps || !k.holds(i, (*kernelcache.Record).IsOpen) || !k.fs.Shared(i) {
		return nil, func() {}
	}
	done, stopped := make(chan struct{}, 1), make(chan struct{})
	go func() {
		poll := time.NewTicker(lockedAfter / 2)
		defer poll.Stop()
		for last := uint64(0); ; {
			n := k.lock(i)
			w := n.CachedWrite()
			n.Unlock()
			if w.Active && w.Seq != last { // The last attempt may be waiting for this write's page.
				last = w.Seq
				go func() {
					k.dropAround(i, w, kernelcache.WholeFile())
					select {
					case done <- struct{}{}:
					default:
					}
				}()
			}
			select {
			case <-poll.C:
			case <-stopped:
				return
			}
		}
	}()
	return done, func() { close(stopped) }
}

// dropAround drops a file's attributes and the pages in a range that contains w, without waiting
// for the reply to w.
func (k *caches) dropAround(i cfs.Ino, w kernelcache.CachedWrite, all kernelcache.Range) {
	drop := func(r kernelcache.Range) {
		if r.Off < r.End {
			k.tell(tellInode, k.dropPages(i, r))
		}
	}
	page, partial := w.PartialPage()
	if !partial {
		drop(all)
		return
	}
	drop(kernelcache.Range{Off: page.End, End: all.End})
	drop(kernelcache.Range{Off: all.Off, End: page.Off})
	if k.holds(i, (*kernelcache.Record).HasPages) {
		k.dropUnlessLocked(func() { drop(page) })
	}
}

// dropUnlessLocked calls drop, and waits until it has returned or waits for a page's lock. On a
// loaded machine, the time alone would not show that it has started.
func (k *caches) dropUnlessLocked(drop func()) {
	thread, done := make(chan uint32, 1), make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- uint32(unix.Gettid())
		drop()
	}()
	_, real := k.fs.threads.(procThreads)
	for tid := <-thread; ; {
		select {
		case <-done:
			return
		case <-time.After(lockedAfter):
		}
		if !real || k.fs.foreignProc || goneOrBlocked(tid) {
			return
		}
	}
}
