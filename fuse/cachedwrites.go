package fuse

import (
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Two mounts that write one file through the page cache recall each other's leases. A WRITE that
// ends inside a page may keep that page locked until its reply, so each recall would wait for the
// other. The recall therefore drops the pages around that one. If the page is locked it holds no
// valid data, and stays so after the reply.

// lockedAfter is how often the invalidation of one page is checked for a wait on the page's lock.
const lockedAfter = 2 * time.Millisecond

func pageBytes() uint64 { return uint64(os.Getpagesize()) }

// cachedWrite is a write(2) through the page cache that is in progress. The kernel sends one at a
// time for each file.
type cachedWrite struct {
	seq      uint64 // rises with each WRITE
	active   bool
	off, end uint64
	bypassed bool // a recall has dropped pages meanwhile
}

// partialPage returns the offset of the page that the write may have locked.
func (w *cachedWrite) partialPage() (off uint64, ok bool) {
	off = (w.end - 1) &^ (pageBytes() - 1)
	return off, w.end%pageBytes() != 0 || w.off > off
}

// beginWrite records a cached WRITE, until end is called before its reply.
func (k *caches) beginWrite(r *request, h *openFile, off uint64, size int) (end func()) {
	v := h.view
	v.update(func() {
		v.write = cachedWrite{seq: v.write.seq + 1, active: size > 0, off: off, end: off + uint64(size)}
		if page, partial := v.write.partialPage(); !partial || off < page { // It fills a page.
			v.fills++
		}
	})
	return func() {
		var w cachedWrite
		var dropped bool
		v.update(func() {
			w, v.write.active = v.write, false
			dropped = w.bypassed || v.dropping > 0 || v.droppedAt.After(r.start.Add(-2*intoKernel))
		})
		if dropped && k.filledDuring(r, h.ino) {
			k.dropRefilled(h.ino, v, &w)
		}
	}
}

// dropRefilled is called if the pages of a write may have been dropped and read again before the
// client had its data. The kernel unlocks them before it sends the WRITE. A READ that has locked
// one may be queued behind that WRITE, so the wait is bounded.
func (k *caches) dropRefilled(i cfs.Ino, v *view, w *cachedWrite) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		k.dropAround(i, v, w)
	}()
	stalled := time.NewTimer(stallTimeout)
	defer stalled.Stop()
	select {
	case <-done:
	case <-stalled.C:
	}
}

// dropAroundWrites drops the pages of a shared file whenever a cached write could hold up a recall,
// until stop is called. The channel receives when that is complete.
func (k *caches) dropAroundWrites(i cfs.Ino) (dropped <-chan struct{}, stop func()) {
	v := k.fs.sizer.views.get(i)
	if v == nil || !k.fs.directMaps || !k.fs.Shared(i) {
		return nil, func() {}
	}
	done, stopped := make(chan struct{}, 1), make(chan struct{})
	go func() {
		poll := time.NewTicker(lockedAfter / 2)
		defer poll.Stop()
		for last := uint64(0); ; {
			var w cachedWrite
			v.update(func() {
				v.write.bypassed = v.write.bypassed || v.write.active
				w = v.write
			})
			if w.active && w.seq != last { // The last attempt may be waiting for this write's page.
				last = w.seq
				go func() {
					k.dropAround(i, v, &w)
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

// dropAround drops a file's attributes and pages, without waiting for the reply to w.
func (k *caches) dropAround(i cfs.Ino, v *view, w *cachedWrite) {
	k.awaitProtected(i)
	drop := func(off, size uint64) { k.tell(tellInode, k.fs.kernel.InvalidateInode(i, int64(off), int64(size))) }
	page, partial := w.partialPage()
	if !partial {
		drop(0, 0)
		return
	}
	if drop(page+pageBytes(), 0); page > 0 {
		drop(0, page)
	}
	var filled bool
	if v.update(func() { filled = v.fills > v.dropped }); !filled {
		return
	}
	k.dropUnlessLocked(func() { drop(page, pageBytes()) })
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
