package fuse

import (
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxInoTable bounds the inodes that each table remembers something of.
	maxInoTable    = 1 << 16
	inoTableShards = 16
)

// inoShards is a map with a lock for each shard. The zero value is empty.
type inoShards[V any] [inoTableShards]inoShard[V]

type inoShard[V any] struct {
	sync.Mutex
	value map[cfs.Ino]V
}

// lock locks and returns the shard of an inode.
func (m *inoShards[V]) lock(ino cfs.Ino) *inoShard[V] {
	s := &m[ino%inoTableShards]
	if s.Lock(); s.value == nil {
		s.value = map[cfs.Ino]V{}
	}
	return s
}

// inoTable caches a number for each inode. A full table evicts an arbitrary entry.
type inoTable struct{ shard inoShards[uint64] }

// swap stores v for ino, and returns the previous value.
func (t *inoTable) swap(ino cfs.Ino, v uint64) (old uint64, known bool) {
	s := t.shard.lock(ino)
	defer s.Unlock()
	old, known = s.value[ino]
	if !known && len(s.value) >= maxInoTable/inoTableShards {
		for victim := range s.value {
			delete(s.value, victim)
			break
		}
	}
	s.value[ino] = v
	return old, known
}

func (t *inoTable) get(ino cfs.Ino) (v uint64, known bool) {
	s := t.shard.lock(ino)
	defer s.Unlock()
	v, known = s.value[ino]
	return v, known
}

func (t *inoTable) forget(ino cfs.Ino) {
	s := t.shard.lock(ino)
	defer s.Unlock()
	delete(s.value, ino)
}
