package fuse

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
)

// handleShards keeps unrelated files off each other's lock. A power of two.
const handleShards = 64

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
	if h.count.Add(1) > handover.MaxHandles {
		h.count.Add(-1)
		return 0, cfs.Errorf("open", cfs.Overloaded, "too many open handles (limit %d)", handover.MaxHandles)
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

// all yields the open handles and their numbers, with a shard locked for reading.
func (h *handles[T]) all(yield func(uint64, T) bool) {
	for i, more := 0, true; i < handleShards && more; i++ {
		s := &h.shard[i]
		s.RLock()
		for fh, v := range s.open {
			if more = yield(fh, v); !more {
				break
			}
		}
		s.RUnlock()
	}
}

// drain removes all handles and returns them. No request may be running.
func (h *handles[T]) drain() (values []T) {
	for fh, v := range maps.Collect(h.all) {
		h.remove(fh)
		values = append(values, v)
	}
	return values
}
