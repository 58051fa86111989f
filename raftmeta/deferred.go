package raftmeta

import (
	"sync"
	"time"
)

// deferredWork runs functions under a busy lock for callers that must not wait for it: the Raft
// loop and heartbeats. They run in the order of the calls. The queue holds at most one function for
// each proposal (Config.MaxProposals) and one for each session.
type deferredWork struct {
	lock *leaseLock
	// onAcquire is called under the lock before queued functions run, with the time that it took to
	// get the lock.
	onAcquire func(waited time.Duration)

	mu       sync.Mutex // a leaf
	queue    []func()
	draining bool
}

// tryLock takes the lock if it is free and no function is queued.
func (d *deferredWork) tryLock() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.draining && d.lock.TryLock()
}

// add queues fn.
func (d *deferredWork) add(fn func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.queue = append(d.queue, fn); !d.draining {
		d.draining = true
		go d.drain()
	}
}

func (d *deferredWork) drain() {
	for more := true; more; {
		start := time.Now()
		d.lock.Lock()
		d.onAcquire(time.Since(start))
		d.mu.Lock()
		batch := d.queue
		d.queue = nil
		d.mu.Unlock()
		for _, fn := range batch {
			d.lock.yield()
			fn()
		}
		d.lock.Unlock()
		d.mu.Lock()
		more = len(d.queue) > 0
		d.draining = more
		d.mu.Unlock()
	}
}
