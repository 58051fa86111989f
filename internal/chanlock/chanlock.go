// Package chanlock provides a mutex for locks that are held across I/O or a timer.
//
// A goroutine that waits for a sync.Mutex stops the clock of a testing/synctest bubble, which
// deadlocks if the holder waits for that clock. A goroutine that waits on a channel does not.
package chanlock

import "sync"

// Mutex is a first-in, first-out lock. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

func (m *Mutex) slot() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Lock waits until m is unlocked, and locks it.
func (m *Mutex) Lock() { m.slot() <- struct{}{} }

// TryLock locks m if it is unlocked, and reports whether it did.
func (m *Mutex) TryLock() bool {
	select {
	case m.slot() <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock unlocks m. It panics if m is not locked.
func (m *Mutex) Unlock() {
	select {
	case <-m.slot():
	default:
		panic("chanlock: unlock of an unlocked mutex")
	}
}
