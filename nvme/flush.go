package nvme

import (
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
)

// flusher makes writes durable. A write that the kernel holds in its page cache fails when it goes to the device, and whoever
// flushes then is told so, once: a later flush, or one at the same time, says nothing of it. So flushes go one at a
// time, and one that succeeds counts for what was written since the last one that did not.
type flusher struct {
	dev    Device
	mu     chanlock.Mutex
	failed atomic.Uint64
}

// began is what a writer asks for before it writes, and gives to flush afterwards.
func (f *flusher) began() uint64 { return f.failed.Load() }

// flush makes everything durable that was written before the call by those who began at since or later.
func (f *flusher) flush(since uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.dev.Flush(); err != nil {
		f.failed.Add(1)
		return err
	}
	if f.failed.Load() != since {
		return cfs.Errorf("flush "+f.dev.Info().Path, cfs.IO, "an earlier flush failed, so the write may be lost")
	}
	return nil
}
