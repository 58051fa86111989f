package passthrough

import (
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// close(2) waits for FLUSH but not for RELEASE, so the next OPEN can overtake the RELEASE. The old
// handle then still counts as a user of the page cache, which rules out passthrough. awaitCopy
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

// awaitCopy delays an open for reading if that lets it use a copy that is about to be complete, or
// be passed through. All other handles must have just been closed.
func (m *Manager) awaitCopy(r Request, ino cfs.Ino) {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	n.mu.Lock()
	f := n.fill
	worthwhile := f != nil && f.nearlyDoneLocked() || n.cached > 0 && m.canPin() && m.cfg.Cache.HasInode(ino)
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
		_ = await(ctx, f.done) // After a timeout, the open reads from the cluster.
	}
}

// awaitVerified delays an open while a copy from an earlier mount is verified. If that takes too
// long, the open reads from the cluster and the verification goes on.
func (m *Manager) awaitVerified(r Request, a *cfs.Attr) {
	if done := m.cfg.Cache.Verify(filecache.KeyOf(a)); done != nil {
		ctx, cancel := m.openDeadline(r)
		defer cancel()
		_ = await(ctx, done)
	}
}

// await waits until done is closed, or returns the error of ctx.
func await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// elfHeadBytes is how much of a file is searched for its ELF program headers.
const elfHeadBytes = 4096

// checkProgram returns ETXTBSY if h would load a program or a shared library from an outdated
// backing file. That file cannot be updated, because the old version may be running.
func (m *Manager) checkProgram(r Request, h *Handle) error {
	pin, exec := h.pin, h.flags&kernel.OpenExec != 0
	if pin == nil || !exec && h.mode == kernel.IOPassed && pin.hashes == nil {
		return nil
	}
	if _, current, err := pin.current(r); current || err != nil {
		return err
	}
	if !exec { // The dynamic loader's open looks like any other.
		head := make([]byte, elfHeadBytes)
		if n, err := h.file.Read(r, head, 0); err != nil || !isSharedLibrary(head[:n]) {
			return err
		}
	}
	err := pin.reconcile(r,
		func(_, _ uint64) error { return syscall.ETXTBSY },
		func(_, _ []byte, _ uint64) error { return syscall.ETXTBSY })
	if !errors.Is(err, syscall.ETXTBSY) {
		return err
	}
	m.programWarning.Do(func() {
		m.cfg.Logger.Warn("refusing to load a program that another mount has overwritten: "+
			"its old version is still open or running on this machine", "ino", uint64(pin.ino))
	})
	return syscall.ETXTBSY
}

// awaitUnpinned waits briefly for the RELEASEs of an outdated pin that the kernel no longer uses,
// so that a file that has just been closed does not make checkProgram fail.
func (m *Manager) awaitUnpinned(r Request, ino cfs.Ino) {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	for start := time.Now(); time.Since(start) < m.cfg.ReleaseGrace; time.Sleep(time.Millisecond) {
		n.mu.Lock()
		pin := n.pin
		closing := pin != nil && pin.users > 0 && !pin.file.InUse()
		n.mu.Unlock()
		if !closing {
			return
		}
		if a, err := m.cfg.Files.GetAttr(r, ino); err != nil || filecache.KeyOf(&a) == pin.file.Key() {
			return
		}
	}
}

// isSharedLibrary reports whether head is the start of a 64-bit ELF shared object that names no
// interpreter, unlike a position-independent program.
func isSharedLibrary(head []byte) bool {
	var file elf.Header64
	if _, err := binary.Decode(head, binary.NativeEndian, &file); err != nil ||
		string(file.Ident[:len(elf.ELFMAG)]) != elf.ELFMAG ||
		elf.Class(file.Ident[elf.EI_CLASS]) != elf.ELFCLASS64 || elf.Type(file.Type) != elf.ET_DYN {
		return false
	}
	rest := head[min(file.Phoff, uint64(len(head))):]
	for range file.Phnum {
		var segment elf.Prog64
		n, err := binary.Decode(rest, binary.NativeEndian, &segment)
		if err != nil {
			break
		}
		if elf.ProgType(segment.Type) == elf.PT_INTERP {
			return false
		}
		rest = rest[n:]
	}
	return true
}
