package fuse

import (
	"context"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// A handover moves each pin as it is, with its descriptors and block hashes. The kernel goes on
// reading and writing the backing files meanwhile, and their IDs belong to the connection.

// startTask runs fn in the background. A handover waits for it.
func (p *passthrough) startTask(fn func()) {
	p.tasks.Add(1)
	p.wg.Go(func() {
		defer p.tasks.Add(-1)
		fn()
	})
}

// unlessFrozen calls fn when no handover is in progress, and not at all after one has succeeded.
func (p *passthrough) unlessFrozen(fn func()) {
	p.background.RLock()
	defer p.background.RUnlock()
	if !p.moved {
		fn()
	}
}

// freeze stops all background work, and aborts incomplete fills. No request may be running. If
// freeze succeeds, the caller must call thaw or release. p may be nil.
func (p *passthrough) freeze(ctx context.Context) error {
	if p == nil {
		return nil
	}
	p.eachInode(func(n *inodeIO) {
		n.mu.Lock()
		f := n.fill
		n.mu.Unlock()
		if f != nil {
			f.abort(errFillAbandoned)
		}
	})
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if !p.background.TryLock() {
			continue
		}
		if p.tasks.Load() == 0 {
			return nil
		}
		p.background.Unlock()
	}
	return cfs.E("wait for the cache directory", cfs.KindOf(ctx.Err()), ctx.Err())
}

func (p *passthrough) thaw() {
	if p != nil {
		p.background.Unlock()
	}
}

func (p *passthrough) eachInode(fn func(*inodeIO)) {
	for _, i := range p.inodes.all() {
		n := p.inodes.hold(i)
		fn(n)
		p.inodes.release(n)
	}
}

// frozenPins returns all pins. p may be nil.
func (p *passthrough) frozenPins() (pins []*pin) {
	if p == nil {
		return nil
	}
	p.eachInode(func(n *inodeIO) {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.pinned != nil {
			pins = append(pins, n.pinned)
		}
	})
	return pins
}

// save adds a frozen pin to s.
func (n *pin) save(s *handover.State) {
	r := handover.Pin{
		Key: n.file.Key(), BackingID: n.id, Writer: handover.ClientFileOf(n.writer),
		OpenedNS: handover.UnixNS(n.opened), LocalSinceNS: handover.UnixNS(n.localSince),
		FloorNS: n.times.floorNS.Load(), PushedNS: n.times.pushedNS.Load(),
		Changed: n.changed, Detached: n.detached, Capable: n.capable.Load(), Closed: n.closed.Load(),
		Shadow: n.shadow.Load() != nil,
	}
	if n.written != nil {
		r.Written, r.Seed, r.Sums = true, n.written.seed, uint32(len(n.written.of))
		s.Sums = append(s.Sums, n.written.of...)
	}
	s.Pins = append(s.Pins, r)
}

// release ends a frozen passthrough, and returns the descriptors of the pins. p may be nil.
func (p *passthrough) release(pins []*pin) (files []*os.File) {
	if p == nil {
		return nil
	}
	for _, pin := range pins {
		f, err := pin.file.Release()
		if err != nil {
			p.log.Warn("cannot remove the name of a passthrough file", "err", err)
		}
		files = append(files, f)
		if s := pin.shadow.Load(); s != nil {
			files = append(files, s)
		}
	}
	p.moved = true
	p.cancel()
	p.thaw()
	return files
}

// restore recreates the pins of s. It returns a use of each, which the caller must leave after it
// has restored the handles. writers has an entry for each pin.
func (p *passthrough) restore(s *handover.Mount) (uses []use) {
	hashes, files := s.Sums, s.PinFiles
	for i, r := range s.Pins {
		pin := &pin{
			p: p, ino: r.Key.Ino, id: r.BackingID, file: p.cache.Adopt(files[0], r.Key),
			awaited: make(chan struct{}, 1), changed: r.Changed, detached: r.Detached,
			opened: handover.TimeOf(r.OpenedNS), localSince: handover.TimeOf(r.LocalSinceNS),
		}
		if w := s.Writers[i]; w != nil {
			pin.writer = w
		}
		if files = files[1:]; r.Shadow {
			pin.shadow.Store(files[0])
			files = files[1:]
		}
		if r.Written {
			pin.written = &sums{seed: r.Seed, of: hashes[:r.Sums:r.Sums]}
			hashes = hashes[r.Sums:]
			p.written.Add(1)
		}
		pin.times.floorNS.Store(r.FloorNS)
		pin.times.pushedNS.Store(r.PushedNS)
		pin.capable.Store(r.Capable)
		pin.closed.Store(r.Closed)
		pin.locked.Store(true) // The state does not say.
		p.pins.Add(1)
		n := p.inodes.hold(pin.ino)
		n.mu.Lock()
		n.pinned = pin
		uses = append(uses, n.enterLocked(kernel.IOPassed, false))
		n.mu.Unlock()
		if r.Shadow || r.Written && r.Closed { // A mapping may have outlived its handle.
			pin.watchStores()
		}
	}
	return uses
}

// restoreUse returns the use of a handle whose mode an earlier server has chosen. p may be nil.
func (p *passthrough) restoreUse(i cfs.Ino, mode kernel.IOMode, write bool) use {
	if p == nil {
		return use{mode: mode}
	}
	n := p.inodes.hold(i)
	n.mu.Lock()
	u := n.enterLocked(mode, write)
	n.mu.Unlock()
	u.countHandle(1)
	return u
}
