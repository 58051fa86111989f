package raftmeta

import (
	"runtime"
	"sync"
	"time"
)

// leaseStepWork is the budget of one hold of leases.mu. A unit takes about a microsecond.
const leaseStepWork = 1024

// leaseLock is the mutex of the lease table. Each hold is one step of the table. The lock measures
// the steps, and runs a sweeper while they have left work.
type leaseLock struct {
	l *leases

	mu       sync.Mutex
	longest  int // the most work in one step
	sweeping bool
}

// Lock takes the lock, and begins a step.
func (m *leaseLock) Lock() {
	m.mu.Lock()
	m.l.t.BeginStep()
}

// TryLock is like Lock, but returns false instead of waiting.
func (m *leaseLock) TryLock() bool {
	if !m.mu.TryLock() {
		return false
	}
	m.l.t.BeginStep()
	return true
}

// Unlock ends the step, and releases the lock.
func (m *leaseLock) Unlock() {
	if work := m.l.t.StepWork(); work > m.longest {
		m.longest = work
		m.l.n.metrics.leaseStep.Set(float64(work))
	}
	if !m.sweeping && m.l.t.NeedsSweep() {
		m.sweeping = true
		go m.sweep()
	}
	m.mu.Unlock()
}

// yield releases the lock for a moment if the step has spent its budget.
func (m *leaseLock) yield() {
	if m.l.t.StepWork() >= leaseStepWork {
		m.Unlock()
		runtime.Gosched() // Otherwise this goroutine has the lock again before a waiter has woken.
		m.Lock()
	}
}

// sweep runs until the table has no work left, or the leadership ends.
func (m *leaseLock) sweep() {
	for l := m.l; !l.over(); {
		m.Lock()
		start := l.now()
		l.t.Sweep(start)
		l.tickLocked()
		more, took := l.t.NeedsSweep(), l.now()-start
		m.sweeping = more
		m.Unlock()
		if !more {
			return
		}
		// A request takes the lock several times, and would otherwise wait for a step each time.
		time.Sleep(took)
	}
}
