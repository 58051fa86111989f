package filecache

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// callTimeout limits a call that a reader waits for, and that normally ends in the page cache.
	callTimeout = 3 * time.Second
	// deviceTimeout limits a call that has to wait in the device's queue.
	deviceTimeout = 15 * time.Second
	// maxDiskCalls limits the threads that a stalled disk can block.
	maxDiskCalls = 256
)

var errStalled = cfs.Errorf("cache directory", cfs.Timeout, "its disk does not respond")

// disk runs system calls that can block on the cache's disk. Such a call cannot be interrupted, so
// it has its own goroutine, which the caller abandons after a timeout. The disk is stalled until
// all abandoned calls have returned.
type disk struct {
	log   *slog.Logger
	slots chan struct{}

	mu        sync.Mutex
	abandoned atomic.Int32 // written under mu
	// postponed has the cleanups that wait for the end of a stall. No file is created or opened
	// meanwhile, so the number of files bounds it.
	postponed []func()
}

func newDisk(log *slog.Logger) *disk {
	return &disk{log: log, slots: make(chan struct{}, maxDiskCalls)}
}

func (d *disk) stalled() bool { return d.abandoned.Load() > 0 }

// do returns the result of call, or errStalled. In the second case call may still be running, and
// only a cleanup may read the variables that it sets.
func (d *disk) do(timeout time.Duration, call func() error) error {
	if d.stalled() {
		return errStalled
	}
	return d.run(timeout, call)
}

func (d *disk) run(timeout time.Duration, call func() error) error {
	result := make(chan error, 1)
	go func() {
		d.slots <- struct{}{}
		result <- call()
		<-d.slots
	}()
	select {
	case err := <-result:
		return err
	case <-time.After(timeout):
	}
	d.mu.Lock()
	first := d.abandoned.Add(1) == 1
	d.mu.Unlock()
	go func() { // The log may be on the same disk.
		if first {
			d.log.Warn("the disk of the cache directory does not respond: bypassing it", "waited", timeout)
		}
		<-result
		d.resume()
	}()
	return errStalled
}

// resume records that an abandoned call has returned. The last one runs the postponed cleanups.
func (d *disk) resume() {
	d.mu.Lock()
	for d.abandoned.Load() == 1 && len(d.postponed) > 0 {
		batch := d.postponed
		d.postponed = nil
		d.mu.Unlock()
		for _, cleanup := range batch {
			cleanup()
		}
		d.mu.Lock()
	}
	last := d.abandoned.Add(-1) == 0
	d.mu.Unlock()
	if last {
		d.log.Info("the disk of the cache directory responds again")
	}
}

// cleanup is like do for a call that must not be skipped. During a stall it returns nil, and call
// runs after the abandoned calls.
func (d *disk) cleanup(call func() error) error {
	d.mu.Lock()
	if d.stalled() {
		defer d.mu.Unlock()
		d.postponed = append(d.postponed, func() {
			if err := call(); err != nil {
				d.log.Warn("cannot clean up the cache directory", "err", err)
			}
		})
		return nil
	}
	d.mu.Unlock()
	if err := d.run(callTimeout, call); err != errStalled {
		return err
	}
	return nil
}
