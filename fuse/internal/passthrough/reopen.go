package passthrough

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
)

// close(2) waits for FLUSH but not for RELEASE, so the next OPEN can overtake the RELEASE. The old
// handle then still counts as a user of the page cache, which rules out passthrough. The code here
// makes such an open wait. FLUSH does not say whether it is for the last descriptor, so the wait
// for a RELEASE to arrive is short.

const (
	// releaseGrace is how long after its FLUSH a handle's RELEASE is expected.
	releaseGrace = 200 * time.Millisecond
	// reopenTimeout limits the total wait of an open, in case the cache disk hangs.
	reopenTimeout = 20 * time.Second
)

// closing describes a page cache handle that may have been closed for the last time.
type closing struct {
	deadline time.Time // for the arrival of RELEASE
	released bool      // RELEASE is being handled
	outlived bool      // an open has waited in vain, so later FLUSHes are ignored
}

// WantsFlush reports whether other opens cannot be passed through until h is released.
func (h *Handle) WantsFlush() bool { return h.inode != nil && h.pin == nil }

// Flushed must be called at the end of each FLUSH.
func (h *Handle) Flushed() { h.noteClosing(false) }

// noteClosing records a FLUSH of h, or the start of its RELEASE.
func (h *Handle) noteClosing(released bool) {
	if !h.WantsFlush() {
		return
	}
	n := h.inode
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closing == nil {
		n.closing = map[*Handle]closing{}
	}
	c := n.closing[h]
	if c.released = released; !c.outlived {
		c.deadline = time.Now().Add(h.m.cfg.ReleaseGrace)
	}
	n.closing[h] = c
	n.left.Notify()
}

// awaitReleases waits until the inode has no page cache handles, or none that can write. It returns
// false as soon as one of them appears to stay open.
func (m *Manager) awaitReleases(ctx context.Context, n *inode, writersOnly bool) bool {
	for {
		n.mu.Lock()
		open, left := n.cached, n.left.Next()
		if writersOnly {
			open = n.writers
		}
		expected, wait := 0, reopenTimeout
		var first *Handle // has the earliest deadline
		for h, c := range n.closing {
			remaining := time.Until(c.deadline)
			if writersOnly && !h.write || !c.released && remaining <= 0 {
				continue
			}
			if expected++; !c.released && remaining < wait {
				first, wait = h, remaining
			}
		}
		n.mu.Unlock()
		if open == 0 || expected < open {
			return open == 0
		}
		select {
		case <-left:
		case <-time.After(wait):
			n.mu.Lock()
			if c, ok := n.closing[first]; ok {
				c.outlived = true
				n.closing[first] = c
			}
			n.mu.Unlock()
		case <-ctx.Done():
			return false
		}
	}
}

// openDeadline limits how long an open waits for the cache directory.
func (m *Manager) openDeadline(r Request) (context.Context, context.CancelFunc) {
	limit := reopenTimeout
	start, timeout := r.Timing()
	if timeout > 0 {
		limit = min(limit, timeout/2) // The open must not fail because of the cache.
	}
	return context.WithDeadline(r, start.Add(limit))
}

// awaitCopy delays an open for reading if that lets it be passed through: the file is cached or
// about to be, and all other handles have just been closed.
func (m *Manager) awaitCopy(r Request, ino cfs.Ino) {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	n.mu.Lock()
	f := n.fill
	worthwhile := f != nil && f.nearlyDoneLocked() || n.cached > 0 && m.cfg.Cache.HasInode(ino)
	n.mu.Unlock()
	if !worthwhile || m.cfg.Cache.Stalled() {
		return
	}
	ctx, cancel := m.openDeadline(r)
	defer cancel()
	if !m.awaitReleases(ctx, n, false) || f == nil {
		return
	}
	n.mu.Lock()
	ending := f.nearlyDoneLocked()
	n.mu.Unlock()
	if ending {
		select {
		case <-f.done:
		case <-ctx.Done():
		}
	}
}

// awaitVerified delays an open while a copy from an earlier mount is verified. If that takes too
// long, the open reads from the cluster and the verification goes on.
func (m *Manager) awaitVerified(r Request, a *cfs.Attr) {
	done := m.cfg.Cache.Verify(filecache.KeyOf(a))
	if done == nil {
		return
	}
	ctx, cancel := m.openDeadline(r)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}
