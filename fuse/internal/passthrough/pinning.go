package passthrough

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
)

// A pin without handles is checked for mappings after lingerFirst, and then at doubling intervals
// up to lingerMax, or lingerWritable if a mapping may write to it.
const (
	lingerFirst    = 5 * time.Millisecond
	lingerMax      = 5 * time.Second
	lingerWritable = time.Second
)

// pinCachedLocked pins an inode to its cached copy. It returns Passed, or why it did not.
func (m *Manager) pinCachedLocked(n *inode, key filecache.Key) Outcome {
	if m.cfg.Cache.Verify(key) != nil { // Get would wait.
		return Absent
	}
	f := m.cfg.Cache.Get(key)
	if f == nil {
		return Absent
	}
	return m.pinLocked(n, f)
}

// pinLocked makes f the backing file of an inode. It returns Passed, or closes f.
func (m *Manager) pinLocked(n *inode, f *filecache.File) Outcome {
	id, err := m.kernel.OpenBacking(int(f.Fd()))
	if err != nil {
		m.cfg.Logger.Warn("cannot use passthrough for a cached file", "ino", uint64(n.ino), "err", errors.Join(err, f.Close()))
		return Failed
	}
	n.pin = m.newPin(n.ino, id, f)
	return Passed
}

func (m *Manager) newPin(ino cfs.Ino, id int32, f *filecache.File) *pin {
	m.pins.Add(1)
	return &pin{m: m, ino: ino, id: id, file: f, slot: m.handleLog.AddPin(ino, id, f.File), awaited: make(chan struct{}, 1)}
}

// unpinIdleLocked ends a pin that is neither used nor mapped, unless it needs linger's final push.
func (m *Manager) unpinIdleLocked(n *inode) {
	if p := n.pin; p != nil && p.users == 0 && !p.needsPush() && !p.file.InUse() {
		m.unpinLocked(n)
	}
}

func (m *Manager) unpinLocked(n *inode) {
	p := n.pin
	n.pin = nil
	m.handleLog.Remove(p.slot)
	p.progress.Notify()
	m.pins.Add(-1)
	if p.hashes != nil {
		m.written.Add(-1)
	}
	if p.modified {
		n.changes++
		m.cfg.Cache.Drop(n.ino) // The file may have been warmed again while it was pinned.
		m.cfg.OnStalePages(n.ino)
	}
	m.startTask(p.close)
}

// linger keeps a pin without handles while it is mapped: a mapping of a backing file does not keep
// its handle open. Meanwhile the mapping sees this mount's writes, and its stores are pushed.
func (m *Manager) linger(n *inode, p *pin) {
	defer m.inodes.release(n)
	for wait, more := lingerFirst, true; more; wait = min(2*wait, lingerMax) {
		if p.needsPush() {
			wait = min(wait, lingerWritable)
		}
		stopped := !m.sleep(wait, p.awaited)
		more = false
		m.unlessFrozen(func() { more = m.checkLingering(n, p, stopped) })
	}
}

// checkLingering pushes and ends a pin that has no handle, if it is not mapped or m is stopped. It
// reports whether the pin still lingers.
func (m *Manager) checkLingering(n *inode, p *pin, stopped bool) bool {
	n.mu.Lock()
	if n.pin != p || p.users > 0 {
		p.lingering = false
		n.mu.Unlock()
		return false
	}
	idle, totalUsers := stopped || !p.file.InUse(), p.totalUsers
	n.mu.Unlock()
	if !idle {
		return true
	}
	// The push follows the check, so it includes every store through a mapping that is gone.
	if err := p.push(context.WithoutCancel(m.ctx), 0, cfs.MaxFileSize); err != nil && !isGone(err) {
		m.cfg.Logger.Error("cannot write back a passthrough file", "ino", uint64(n.ino), "err", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pin != p || p.totalUsers != totalUsers {
		p.progress.Notify() // Waiters must check again.
		return true
	}
	m.unpinLocked(n)
	return false
}

// awaitFinalPush waits while an inode has a pin that is ending. Progress extends r's timeout.
func (m *Manager) awaitFinalPush(r Request, ino cfs.Ino) error {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	for {
		n.mu.Lock()
		m.unpinIdleLocked(n)
		p := n.pin
		if p == nil || !p.endingLocked() {
			n.mu.Unlock()
			return nil
		}
		progress := p.progress.Next()
		n.mu.Unlock()
		select {
		case p.awaited <- struct{}{}:
		default:
		}
		select {
		case <-progress:
			r.Progress()
		case <-r.Done():
			return r.Err()
		}
	}
}
