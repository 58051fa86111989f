package passthrough

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

const (
	// writeBackInterval is how often open files under write passthrough are pushed. Each push reads
	// the whole file, so the pause after a round is also at least writeBackRest times as long as it.
	writeBackInterval = 30 * time.Second
	writeBackRest     = 20
)

// AnyWritten reports whether any inode is under write passthrough.
func (m *Manager) AnyWritten() bool { return m != nil && m.written.Load() > 0 }

// WrittenInodes returns the inodes that are under write passthrough.
func (m *Manager) WrittenInodes() (written []cfs.Ino) {
	if m.AnyWritten() {
		for _, ino := range m.Inodes() {
			m.withWritten(ino, func(*pin) { written = append(written, ino) })
		}
	}
	return written
}

// withWritten calls fn with the inode locked, if it is under write passthrough.
func (m *Manager) withWritten(ino cfs.Ino, fn func(*pin)) {
	if m.AnyWritten() {
		m.withInode(ino, func(n *inode) {
			if n.pin != nil && n.pin.hashes != nil {
				fn(n.pin)
			}
		})
	}
}

// PushInode pushes an inode if it is under write passthrough.
func (m *Manager) PushInode(ctx context.Context, ino cfs.Ino) error {
	return m.pushInode(ctx, ino, func(*pin) error { return nil })
}

// pushInode is PushInode, and calls then after a push.
func (m *Manager) pushInode(ctx context.Context, ino cfs.Ino, then func(*pin) error) error {
	written := false
	if m.withWritten(ino, func(*pin) { written = true }); !written {
		return nil
	}
	u, err := m.enterWriter(ino, syscall.O_WRONLY)
	if err != nil {
		return err
	}
	defer m.leave(u, nil)
	if u.pin == nil || u.pin.hashes == nil {
		return nil
	}
	if err := u.pin.push(ctx, 0, cfs.MaxFileSize); err != nil {
		return err
	}
	return then(u.pin)
}

// PushForCapability is PushInode before a file gets capabilities, which earlier writes must not
// remove. Later pushes do remove them.
func (m *Manager) PushForCapability(ctx context.Context, ino cfs.Ino) error {
	return m.pushInode(ctx, ino, func(p *pin) error {
		p.capable.Store(true)
		return nil
	})
}

// PushForRename is PushInode before a file replaces another. It also returns its write error.
func (m *Manager) PushForRename(r Request, ino cfs.Ino) error {
	if err := m.awaitFinalPush(r, ino); err != nil {
		return err
	}
	return m.pushInode(r, ino, (*pin).writeError)
}

// SetMtime calls set, which sets the mtime of an inode. Under write passthrough it pushes the
// kernel's writes first, because their commit would replace that mtime.
func (m *Manager) SetMtime(ctx context.Context, ino cfs.Ino, set func() (cfs.Attr, error)) (cfs.Attr, error) {
	if err := m.PushInode(ctx, ino); err != nil {
		return cfs.Attr{}, err
	}
	a, err := set()
	if err == nil {
		m.withWritten(ino, (*pin).resetTimes)
	}
	return a, err
}

func (m *Manager) writeBackLoop() {
	for wait := writeBackInterval; m.sleep(wait, nil); {
		start := time.Now()
		m.unlessFrozen(m.WriteBack)
		wait = max(writeBackInterval, writeBackRest*time.Since(start))
	}
}

// WriteBack runs one round of the periodic push of the files under write passthrough. It only logs
// errors, which fsync and close report.
func (m *Manager) WriteBack() {
	if !m.AnyWritten() {
		return
	}
	for _, ino := range m.Inodes() {
		if err := m.PushInode(m.ctx, ino); err != nil && m.ctx.Err() == nil {
			m.cfg.Logger.Warn("cannot write back an open passthrough file yet", "ino", uint64(ino), "err", err)
		}
	}
}

// PushAll gives the client all data that exists only in backing files.
func (m *Manager) PushAll(ctx context.Context) error {
	if m == nil {
		return nil
	}
	return m.pushEach(ctx, false)
}

// Drain implements client.Drainer. A close has pushed its file already, but a mapping outlives the
// descriptor, and later stores through it are only in the backing file.
func (m *Manager) Drain(ctx context.Context) error {
	if m == nil || !m.background.TryRLock() { // A handover moves the files as they are.
		return nil
	}
	defer m.background.RUnlock()
	if m.moved {
		return nil
	}
	// A file that cannot be written back must not hold up the cluster. Its fsync reports the error.
	if err := m.pushEach(ctx, true); err != nil && ctx.Err() == nil {
		m.cfg.Logger.Warn("cannot write back a closed passthrough file", "err", err)
	}
	return ctx.Err()
}

// pushEach pushes all pins, or only those that a writer has closed.
func (m *Manager) pushEach(ctx context.Context, closedOnly bool) (err error) {
	for _, ino := range m.Inodes() {
		n := m.inodes.acquire(ino)
		n.mu.Lock()
		if n.pin == nil || closedOnly && !n.pin.closed.Load() {
			n.mu.Unlock()
			m.inodes.release(n)
			continue
		}
		u := n.enterLocked(kernel.IOPassed, false)
		n.mu.Unlock()
		err = errors.Join(err, u.pin.push(ctx, 0, cfs.MaxFileSize))
		m.leave(u, nil)
	}
	return err
}
