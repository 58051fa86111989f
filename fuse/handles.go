package fuse

import (
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
)

const (
	// maxHandles bounds the open files, and separately the open directories, of a mount.
	maxHandles = handover.MaxHandles
	// handleShards keeps unrelated files off each other's lock. A power of two.
	handleShards = 64
)

// handles maps the numbers that the kernel holds to what is open. Numbers are
// given out in order and never used twice.
type handles[T any] struct {
	last  atomic.Uint64
	count atomic.Int64
	shard [handleShards]struct {
		sync.RWMutex
		open map[uint64]T
	}
}

// add gives v a number; cfs.Overloaded when there are too many.
func (h *handles[T]) add(v T) (uint64, error) {
	if h.count.Add(1) > maxHandles {
		h.count.Add(-1)
		return 0, cfs.Errorf("open", cfs.Overloaded, "too many open handles (limit %d)", maxHandles)
	}
	fh := h.last.Add(1)
	h.put(fh, v)
	return fh, nil
}

// restore adds v under the number that an earlier server gave it.
func (h *handles[T]) restore(fh uint64, v T) {
	h.count.Add(1)
	h.put(fh, v)
}

func (h *handles[T]) put(fh uint64, v T) {
	s := &h.shard[fh%handleShards]
	s.Lock()
	if s.open == nil {
		s.open = make(map[uint64]T)
	}
	s.open[fh] = v
	s.Unlock()
}

// get finds what has number fh.
func (h *handles[T]) get(fh uint64) (T, bool) {
	s := &h.shard[fh%handleShards]
	s.RLock()
	v, ok := s.open[fh]
	s.RUnlock()
	return v, ok
}

// remove forgets number fh and returns what had it.
func (h *handles[T]) remove(fh uint64) (T, bool) {
	s := &h.shard[fh%handleShards]
	s.Lock()
	v, ok := s.open[fh]
	delete(s.open, fh)
	s.Unlock()
	if ok {
		h.count.Add(-1)
	}
	return v, ok
}

// each calls fn with every open handle and its number.
func (h *handles[T]) each(fn func(uint64, T)) {
	for i := range h.shard {
		s := &h.shard[i]
		s.RLock()
		for fh, v := range s.open {
			fn(fh, v)
		}
		s.RUnlock()
	}
}

// sample returns up to n of the open handles.
func (h *handles[T]) sample(n int) (some []T) {
	for i := 0; i < handleShards && len(some) < n; i++ {
		s := &h.shard[i]
		s.RLock()
		for _, v := range s.open {
			if some = append(some, v); len(some) == n {
				break
			}
		}
		s.RUnlock()
	}
	return some
}

// drain forgets all and returns them.
func (h *handles[T]) drain() []T {
	var all []T
	for i := range h.shard {
		s := &h.shard[i]
		s.Lock()
		for _, v := range s.open {
			all = append(all, v)
		}
		s.open = nil
		s.Unlock()
	}
	h.count.Add(-int64(len(all)))
	return all
}
