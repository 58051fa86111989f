package passthrough

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/notify"
)

// lateUploads are the pushes that go on after their close has timed out or was killed.
type lateUploads struct {
	count atomic.Int64
	ended notify.Notifier
}

// AwaitClosed waits until the client has the data of all closed files, or that is lost. A change
// of names must not overtake it.
func (m *Manager) AwaitClosed(ctx context.Context) error {
	for m != nil && m.late.count.Load() > 0 {
		ended := m.late.ended.Next()
		if m.late.count.Load() == 0 { // The last one may have ended before Next.
			break
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// pushClosed pushes a file that a writer has closed. The program may ignore the error, and go on to
// publish the file, so the data is never just left in the backing file.
func (p *pin) pushClosed(ctx context.Context) error {
	err := p.pushOrDrop(ctx)
	if err == nil || ctx.Err() == nil {
		return err
	}
	m := p.m
	m.late.count.Add(1)
	p.late.Add(1)
	m.handleLog.SetPinFlags(p.slot, handover.PinUnpushed, 0)
	// The pin must not end before the upload, or its slot in the log could be another record's.
	n := m.inodes.acquire(p.ino)
	n.mu.Lock()
	u := n.enterLocked(kernel.IOPassed, false)
	n.mu.Unlock()
	m.startTask(func() {
		_ = p.pushOrDrop(context.WithoutCancel(m.ctx)) // It records the loss.
		if p.late.Add(-1) == 0 {
			m.handleLog.SetPinFlags(p.slot, 0, handover.PinUnpushed)
		}
		m.late.count.Add(-1)
		m.late.ended.Notify()
		m.leave(u, nil)
	})
	return err
}

// pushOrDrop pushes the whole file. If that fails, and not because ctx has ended, it gives up the
// data that the client has not taken.
func (p *pin) pushOrDrop(ctx context.Context) error {
	err := p.push(ctx, 0, cfs.MaxFileSize)
	if err == nil || ctx.Err() != nil {
		return err
	}
	a, attrErr := p.m.cfg.Files.GetAttr(ctx, p.ino)
	isUnlinked := attrErr == nil && a.Nlink == 0
	if isUnlinked || isGone(attrErr) {
		return err
	}
	p.order.Lock()
	defer p.order.Unlock()
	p.dropping = err
	if readErr := p.pushLocked(ctx, 0, cfs.MaxFileSize); readErr != nil {
		p.m.cfg.SaveRefused(p.ino, nil, 0, readErr)
	}
	p.dropping = nil
	return err
}

// isFinalRefusal reports whether a write was refused because another client's may be newer.
func isFinalRefusal(err error) bool {
	return errors.Is(err, cfs.NoSession) || errors.Is(err, cfs.Superseded)
}
