package fuse

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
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

// defersPassthrough reports whether other opens cannot be passed through until this use ends.
func (u *use) defersPassthrough() bool { return u.inode != nil && u.pin == nil }

// noteClosing records a FLUSH of h, or the start of its RELEASE.
func (fs *fileSystem) noteClosing(h *openFile, released bool) {
	if !h.use.defersPassthrough() {
		return
	}
	n := h.use.inode
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closing == nil {
		n.closing = map[*openFile]closing{}
	}
	c := n.closing[h]
	if c.released = released; !c.outlived {
		c.deadline = time.Now().Add(fs.pass.releaseGrace.get())
	}
	n.closing[h] = c
	n.left.Notify()
}

// awaitReleases waits until the inode has no page cache handles, or none that can write. It returns
// false as soon as one of them appears to stay open.
func (p *passthrough) awaitReleases(ctx context.Context, n *inodeIO, writersOnly bool) bool {
	for {
		n.mu.Lock()
		open, left := n.cached, n.left.Next()
		if writersOnly {
			open = n.writers
		}
		expected, wait := 0, reopenTimeout
		var first *openFile // has the earliest deadline
		for h, c := range n.closing {
			remaining := time.Until(c.deadline)
			if writersOnly && !h.use.write || !c.released && remaining <= 0 {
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
func (p *passthrough) openDeadline(r *request) (context.Context, context.CancelFunc) {
	limit := reopenTimeout
	if timeout := p.fs.timeout.get(); timeout > 0 {
		limit = min(limit, timeout/2) // The open must not fail because of the cache.
	}
	return context.WithDeadline(r, r.start.Add(limit))
}

// awaitCopy delays an open for reading if that lets it be passed through: the file is cached or
// about to be, and all other handles have just been closed.
func (p *passthrough) awaitCopy(r *request, ino cfs.Ino) {
	n := p.inodes.hold(ino)
	defer p.inodes.release(n)
	n.mu.Lock()
	f := n.fill
	worthwhile := f != nil && f.nearlyDoneLocked() || n.cached > 0 && p.cache.HasInode(ino)
	n.mu.Unlock()
	if !worthwhile || p.cache.Stalled() {
		return
	}
	ctx, cancel := p.openDeadline(r)
	defer cancel()
	if !p.awaitReleases(ctx, n, false) || f == nil {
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
