package simfs

import (
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
)

// AfterKill returns a copy of s as the next process would find it. No file is open or locked, and
// unsynced changes are still unsynced. s remains usable, so that the old process can shut down.
func (s *FS) AfterKill() *FS {
	s.mu.Lock()
	defer s.mu.Unlock()
	copies := inodeCopies{nil: nil}
	next := &FS{dir: s.dir, size: s.size, ballast: s.ballast, refused: s.refused, root: copies.of(s.root)}
	for _, c := range s.journal {
		c = slices.Clone(c)
		for i, e := range c {
			c[i] = entry{copies.of(e.dir), e.name, copies.of(e.node)}
		}
		next.journal = append(next.journal, c)
	}
	return next
}

type inodeCopies map[*inode]*inode

func (copies inodeCopies) of(n *inode) *inode {
	c, ok := copies[n]
	if !ok {
		c = newInode(n.mode)
		copies[n] = c
		c.allocated, c.mtime, c.data, c.syncedBytes = n.allocated, n.mtime, slices.Clone(n.data), n.syncedBytes
		maps.Copy(c.overwritten, n.overwritten)
		for name, child := range n.entries {
			c.entries[name] = copies.of(child)
		}
	}
	return c
}

// AfterPowerCut is like AfterKill, but loses a random part of the unsynced changes.
func (s *FS) AfterPowerCut(rng *rand.Rand) *FS {
	next := s.AfterKill()
	for _, c := range slices.Backward(next.journal[rng.IntN(len(next.journal)+1):]) {
		for _, e := range c {
			e.set(e.node)
		}
	}
	next.journal = nil
	next.root.loseUnsynced(rng)
	return next
}

func (n *inode) loseUnsynced(rng *rand.Rand) {
	kept := []float64{0, rng.Float64(), 1}[rng.IntN(3)]
	for _, off := range slices.Sorted(maps.Keys(n.overwritten)) {
		if rng.Float64() >= kept {
			copy(n.data[off:], n.overwritten[off])
		}
	}
	n.data = n.data[:n.syncedBytes+int(kept*float64(len(n.data)-n.syncedBytes))]
	n.markSynced()
	for _, name := range slices.Sorted(maps.Keys(n.entries)) {
		n.entries[name].loseUnsynced(rng)
	}
}

// Fill takes space, as another program would, until at most freeBytes remain. It first returns
// what an earlier call took.
func (s *FS) Fill(freeBytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ballast = max(0, s.size-s.root.usage()-freeBytes)
}

// RanOutOfSpace reports whether a write has ever failed with ENOSPC.
func (s *FS) RanOutOfSpace() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.refused
}

// FlipBit inverts a random bit of a file.
func (s *FS) FlipBit(path string, rng *rand.Rand) error {
	return s.at("flip a bit of", path, func(e entry) error {
		if e.node == nil || len(e.node.data) == 0 {
			return syscall.ENODATA
		}
		e.node.data[rng.IntN(len(e.node.data))] ^= 1 << rng.IntN(8)
		return nil
	})
}
