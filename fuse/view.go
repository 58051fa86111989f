package fuse

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/notify"
)

// view is what the daemon knows about the kernel's size and pages of an open file. The kernel does
// not report whether it has stored a reply, so the size is known only within bounds.
//
// The methods that record an event do nothing on a nil view, which stands for a closed file.
type view struct {
	refs atomic.Int32 // handles and truncations; it changes under the lock of the shard

	mu     sync.Mutex
	backed bool // a handle has used passthrough
	// storers counts the handles that allow a shared writable mapping.
	storers int
	write   cachedWrite

	// The file may have changed on another mount if recalls is greater than synced.
	recalls, synced uint64
	// The kernel may have pages if fills is greater than dropped. They are not older than content.
	fills, dropped uint64
	content        contentVersion
	dropping       int       // notifications in progress that drop the pages
	droppedAt      time.Time // the end of the last one, or the last open that dropped them

	floor, ceiling uint64      // the bounds of the kernel's size
	latest         observation // the newest size that was prepared for the kernel
	access         accessAttrs // the first that were read; the zero value before that
	accessChanged  bool

	truncating  int    // this mount's truncations in progress
	truncations uint64 // those that have ended
	growing     int    // notifications in progress that raise the size
	grown       notify.Notifier
}

// contentVersion is a fileVersion that also tells apart this mount's buffered appends.
type contentVersion struct {
	fileVersion
	size uint64
}

func (c contentVersion) matches(o contentVersion) bool {
	return c.gen == o.gen && c.size == o.size || c.mark != 0 && c.mark == o.mark
}

// observation is a file's size in a generation, and when the daemon learned it.
type observation struct {
	gen, size uint64
	at        time.Time
}

// supersedes reports whether o is newer than the attributes that r has read.
func (o observation) supersedes(r *request, a *cfs.Attr) bool {
	return o.gen > a.Gen && !o.at.Before(r.start)
}

// accessAttrs are the attributes by which the kernel allows a call.
type accessAttrs struct{ mode, uid, gid, nlink uint32 }

func accessOf(a *cfs.Attr) accessAttrs { return accessAttrs{a.Mode, a.UID, a.GID, a.Nlink} }

// views holds the view of each open file. The zero value is empty.
type views struct{ shards inoShards[*view] }

// get returns a file's view, or nil.
func (t *views) get(ino cfs.Ino) *view {
	s := t.shards.lock(ino)
	defer s.Unlock()
	return s.value[ino]
}

// ref adds (1) or removes (-1) a reference to a file's view. A new view assumes the worst.
func (t *views) ref(ino cfs.Ino, by int) *view {
	s := t.shards.lock(ino)
	defer s.Unlock()
	v := s.value[ino]
	if v == nil {
		v = &view{recalls: 1, fills: 1}
		s.value[ino] = v
	}
	if v.refs.Add(int32(by)) == 0 {
		delete(s.value, ino)
	}
	return v
}

// isExclusive reports whether the caller holds the only reference to the view.
func (v *view) isExclusive() bool { return v.refs.Load() == 1 }

// update calls f under the view's lock.
func (v *view) update(f func()) {
	if v != nil {
		v.mu.Lock()
		defer v.mu.Unlock()
		f()
	}
}

// mayLagLocked reports whether another mount may have changed the size unknown to the kernel.
func (v *view) mayLagLocked(shared bool) bool { return !v.backed && (shared || v.recalls > v.synced) }

// hasOutdatedPagesLocked reports whether the kernel may have pages from before a version.
func (v *view) hasOutdatedPagesLocked(now contentVersion) bool {
	return v.fills > v.dropped && !v.content.matches(now)
}

// trust records that no other mount has changed the file lately, so that the kernel has its size.
// It has an effect only at the first open.
func (v *view) trust() {
	v.update(func() {
		if v.isExclusive() && v.recalls == 1 {
			v.synced = 1
		}
	})
}

// opened records the attributes at an open. Before the first call on the only handle, the kernel
// either drops the pages or has those of this version.
func (v *view) opened(a *cfs.Attr, version fileVersion) {
	v.update(func() {
		if !v.isExclusive() {
			return
		}
		v.content, v.access = contentVersion{version, a.Size}, accessOf(a)
		if v.ceiling = max(v.ceiling, a.Size); v.synced == v.recalls {
			v.floor = a.Size
		}
	})
}

// emptied records an open after which the kernel drops the pages. That is certain to precede their
// next use only if there is no other handle.
func (v *view) emptied() {
	v.update(func() {
		if v.droppedAt = time.Now(); v.isExclusive() {
			v.dropped = v.fills
		}
	})
}

// setMode records the I/O mode of a handle.
func (v *view) setMode(mode kernel.IOMode) { v.update(func() { v.backed = v.backed || mode.Backed() }) }

// recalled records that another mount may change the file.
func (v *view) recalled() { v.update(func() { v.recalls++ }) }

// filled records that the kernel has, or is about to have, pages of the file.
func (v *view) filled() { v.update(func() { v.fills++ }) }

// dropPages calls drop, which drops all pages of the file.
func (v *view) dropPages(drop func() error) error {
	var fills uint64
	v.update(func() { fills, v.dropping = v.fills, v.dropping+1 })
	err := drop()
	v.update(func() {
		if v.dropping, v.droppedAt = v.dropping-1, time.Now(); err == nil {
			v.dropped = max(v.dropped, fills)
		}
	})
	return err
}

// keepsAccessLocked records attributes, and reports whether the kernel allows the same calls
// without them. It does not if they are the first, or if they have ever changed.
func (v *view) keepsAccessLocked(a *cfs.Attr) bool {
	if v.access == (accessAttrs{}) {
		v.access = accessOf(a)
		return false
	}
	v.accessChanged = v.accessChanged || v.access != accessOf(a)
	return !v.accessChanged
}

// reported records attributes in a reply, which the kernel may store.
func (v *view) reported(a *cfs.Attr) {
	v.update(func() { v.floor, v.ceiling = min(v.floor, a.Size), max(v.ceiling, a.Size) })
}

// readShort records a READ of pages that met the end of the file. The kernel may lower its size.
func (v *view) readShort(end uint64) { v.update(func() { v.floor = min(v.floor, end) }) }

// wrote records a WRITE, to whose end the kernel raises its size.
func (v *view) wrote(end uint64) { v.update(func() { v.ceiling = max(v.ceiling, end) }) }

// keepSize raises the size in a reply that the kernel always stores, if the kernel has been given a
// newer one since r began.
func (v *view) keepSize(r *request, a *cfs.Attr) {
	v.update(func() {
		if v.latest.supersedes(r, a) {
			a.Size = max(a.Size, v.latest.size)
		}
	})
}

// truncate calls do, which sets the file's size. No notification restores an earlier size then.
func (v *view) truncate(do func() (cfs.Attr, error)) (cfs.Attr, error) {
	v.update(func() { v.truncating++ })
	v.awaitGrowth()
	a, err := do()
	v.update(func() {
		v.truncating--
		if v.truncations++; err == nil {
			v.floor, v.ceiling, v.latest = min(v.floor, a.Size), a.Size, observation{}
		}
	})
	return a, err
}

// awaitGrowth waits for the notifications that raise the size. One that takes longer than
// stallTimeout has done that, and waits for a page, whose write-back may wait for the caller.
func (v *view) awaitGrowth() {
	var stalled <-chan time.Time
	for {
		var grown <-chan struct{}
		v.update(func() {
			if v.growing > 0 {
				grown = v.grown.Next()
			}
		})
		if grown == nil {
			return
		}
		if stalled == nil {
			stalled = time.After(stallTimeout)
		}
		select {
		case <-grown:
		case <-stalled:
			return
		}
	}
}
