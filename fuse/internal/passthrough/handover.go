package passthrough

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
func (m *Manager) startTask(fn func()) {
	m.tasks.Add(1)
	m.wg.Go(func() {
		defer m.tasks.Add(-1)
		fn()
	})
}

// unlessFrozen calls fn when no handover is in progress, and not at all after one has succeeded.
func (m *Manager) unlessFrozen(fn func()) {
	m.background.RLock()
	defer m.background.RUnlock()
	if !m.moved {
		fn()
	}
}

// Frozen is a Manager whose background work has stopped. It is nil for a nil Manager.
type Frozen struct {
	m    *Manager
	pins []*pin
}

// Freeze stops all background work, and aborts incomplete fills. No request may be running. If
// Freeze succeeds, the caller must call Thaw or Release.
func (m *Manager) Freeze(ctx context.Context) (*Frozen, error) {
	if m == nil {
		return nil, nil
	}
	for _, ino := range m.Inodes() {
		m.abortFill(ino)
	}
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if !m.background.TryLock() {
			continue
		}
		if m.tasks.Load() == 0 {
			return &Frozen{m, m.allPins()}, nil
		}
		m.background.Unlock()
	}
	return nil, cfs.E("wait for the cache directory", cfs.KindOf(ctx.Err()), ctx.Err())
}

func (m *Manager) allPins() (pins []*pin) {
	for _, ino := range m.Inodes() {
		m.withInode(ino, func(n *inode) {
			if n.pin != nil {
				pins = append(pins, n.pin)
			}
		})
	}
	return pins
}

// Thaw restarts the background work.
func (f *Frozen) Thaw() {
	if f != nil {
		f.m.background.Unlock()
	}
}

// Save adds the pins to s.
func (f *Frozen) Save(s *handover.State) {
	if f == nil {
		return
	}
	for _, p := range f.pins {
		r := handover.Pin{
			Key: p.file.Key(), BackingID: p.id, Writer: handover.ClientFileOf(p.writer),
			OpenedNS: handover.UnixNS(p.opened), LocalSinceNS: handover.UnixNS(p.localSince),
			FloorNS: p.times.floorNS.Load(), PushedNS: p.times.pushedNS.Load(),
			Changed: p.modified, Detached: p.detached, Capable: p.capable.Load(), Closed: p.closed.Load(),
			Shadow: p.shadow.Load() != nil,
		}
		if p.hashes != nil {
			r.Written, r.Seed, r.Sums = true, p.hashes.seed, uint32(len(p.hashes.sums))
			s.Sums = append(s.Sums, p.hashes.sums...)
		}
		s.Pins = append(s.Pins, r)
	}
}

// Release stops the Manager, and returns the pins' files for handover.Mount.PinFiles.
func (f *Frozen) Release() (files []*os.File) {
	if f == nil {
		return nil
	}
	for _, p := range f.pins {
		file, err := p.file.Release()
		if err != nil {
			f.m.cfg.Logger.Warn("cannot remove the name of a passthrough file", "err", err)
		}
		files = append(files, file)
		if s := p.shadow.Load(); s != nil {
			files = append(files, s)
		}
	}
	f.m.moved = true
	f.m.cancel()
	f.Thaw()
	return files
}

// Restore recreates the pins of a previous daemon. They cannot end until the caller has restored
// the handles and calls done. m may be nil only if there are no pins.
func (m *Manager) Restore(s *handover.Mount) (done func()) {
	var uses []use
	sums, files := s.Sums, s.PinFiles
	for i, r := range s.Pins {
		p := m.newPin(r.Key.Ino, r.BackingID, m.cfg.Cache.Adopt(files[0], r.Key))
		p.modified, p.detached = r.Changed, r.Detached
		p.opened, p.localSince = handover.TimeOf(r.OpenedNS), handover.TimeOf(r.LocalSinceNS)
		if w := s.Writers[i]; w != nil {
			p.writer = w
		}
		if files = files[1:]; r.Shadow {
			p.shadow.Store(files[0])
			files = files[1:]
		}
		if r.Written {
			p.hashes, sums = &blockHashes{seed: r.Seed, sums: sums[:r.Sums:r.Sums]}, sums[r.Sums:]
			m.written.Add(1)
		}
		p.times.floorNS.Store(r.FloorNS)
		p.times.pushedNS.Store(r.PushedNS)
		p.capable.Store(r.Capable)
		p.closed.Store(r.Closed)
		p.locked.Store(true) // The state does not say.
		n := m.inodes.acquire(p.ino)
		n.mu.Lock()
		n.pin = p
		uses = append(uses, n.enterLocked(kernel.IOPassed, false))
		n.mu.Unlock()
		if r.Shadow || r.Written && r.Closed { // A mapping may have outlived its handle.
			p.watchStores()
		}
	}
	return func() {
		for _, u := range uses {
			m.leave(u, nil) // A pin without handles lingers.
		}
	}
}

// RestoreHandle is Open for a handle whose mode a previous daemon has chosen.
func (m *Manager) RestoreHandle(h *Handle, r *handover.File, f File) {
	if m == nil {
		return
	}
	h.m, h.file, h.flags = m, f, r.Flags
	n := m.inodes.acquire(r.File.Ino)
	n.mu.Lock()
	h.use = n.enterLocked(r.Mode, r.Write)
	n.mu.Unlock()
	h.opened()
}

// SetLog records the current and all later pins in l. No request may be running.
func (m *Manager) SetLog(l *handover.Log) {
	if m != nil {
		m.handleLog = l
		for _, p := range m.allPins() {
			p.slot = l.AddPin(p.ino, p.id, p.file.File)
			if p.watched.Load() {
				l.SetPinFlags(p.slot, handover.PinMappable, 0)
			}
		}
	}
}

// Synced records that the handle's file has been synced.
func (h *Handle) Synced() {
	if h.pin != nil {
		h.pin.markSynced()
	}
}

// MarkSynced records that the data of some results of WrittenInodes has been synced.
func (m *Manager) MarkSynced(inodes []cfs.Ino) {
	for _, ino := range inodes {
		m.withWritten(ino, (*pin).markSynced)
	}
}

func (p *pin) markSynced() { p.m.handleLog.SetPinFlags(p.slot, 0, handover.PinUnsynced) }
