package procjobs

import (
	"sync"
	"time"
)

// maxMemoKeys and memoTTL bound a Memo. A process ID is not reused so soon.
const (
	maxMemoKeys = 4096
	memoTTL     = time.Second
)

// Memo remembers for a moment what searches of /proc have found. The zero value is empty.
type Memo[K comparable, V any] struct {
	mu    sync.Mutex
	since time.Time
	found map[K]V
}

// Get returns the value of a key. If that is not cached, it calls find, which reports whether its
// result may be.
func (m *Memo[K, V]) Get(key K, find func() (v V, keep bool)) V {
	m.mu.Lock()
	if len(m.found) >= maxMemoKeys || time.Since(m.since) > memoTTL {
		m.found, m.since = map[K]V{}, time.Now()
	}
	v, ok := m.found[key]
	m.mu.Unlock()
	if ok {
		return v
	}
	// A read of /proc can wait for a process whose own request needs the lock.
	v, keep := find()
	if keep {
		m.mu.Lock()
		m.found[key] = v
		m.mu.Unlock()
	}
	return v
}
