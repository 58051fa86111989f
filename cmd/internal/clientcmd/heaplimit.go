package clientcmd

import (
	"runtime/debug"
	"sync"
)

// heapLimit keeps the Go heap and the dirty data, which lies outside it, under one soft limit. The
// zero value has no limit. It is safe for concurrent use.
type heapLimit struct {
	mu           sync.Mutex
	total, dirty int64 // in bytes
}

func (l *heapLimit) set(totalBytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total = totalBytes
	l.applyLocked()
}

// addDirty is client.Config.OnDirtyMemory.
func (l *heapLimit) addDirty(bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dirty += bytes
	l.applyLocked()
}

func (l *heapLimit) applyLocked() {
	if l.total > 0 {
		// If the limit is too low for the dirty data, constant collections would not help.
		debug.SetMemoryLimit(max(l.total-l.dirty, l.total/4))
	}
}
