package client

// minStaged is the size from which a write copies its bytes without the inode's lock. Below it,
// taking the lock twice costs more than other threads gain.
const minStaged = 64 << 10

// staged describes the next bytes of a write, if it has copied them to a slab ahead of time, so
// that threads that write one file can copy in parallel. Nothing else sees them there: the slab is
// the write's spare, or they lie after the end of a chunk.
type staged struct {
	slab *slab
	at   int
	n    int
	// id is chunk.stagedID, for a chunk's slab. The chunk resets that if the bytes may be overwritten.
	id uint64
}

// finish puts p into k at off, and copies it only if it is not there yet. fresh is set if k is new.
func (s *staged) finish(k *chunk, p []byte, off uint64, fresh bool) {
	inPlace := s.slab == k.slab && s.at == int(off-k.off) && s.n >= len(p) && s.id == k.stagedID
	// A spare slab may have gone to a growing chunk instead, whose old bytes have replaced these.
	if inPlace && fresh == (s.id == 0) {
		k.filled(off + uint64(len(p)))
	} else {
		k.fill(p, off)
	}
	*s = staged{}
}

// stageInSpare copies p to the start of a spare slab, which is about to become a new chunk's.
func (s *supplies) stageInSpare(p []byte) {
	if len(p) >= minStaged {
		s.staged = staged{slab: s.slab, n: copy(s.slab.b, p)}
	}
}

// stageLocked copies the start of p after the end of the open chunk that it continues, if there is
// one with room. It unlocks the inode meanwhile.
func (n *inode) stageLocked(p []byte, off uint64, limit int, spare *supplies) {
	k := n.dirty.chunkFor(off, off+uint64(len(p)), limit)
	if k == nil || k.end() != off || k.stagedID != 0 {
		return
	}
	p = p[:min(len(p), limit-k.n)]
	if len(p) < minStaged || k.room(off) < len(p) {
		return
	}
	n.dirty.stagings++
	k.stagedID = n.dirty.stagings
	spare.staged = staged{slab: k.slab, at: k.n, n: len(p), id: k.stagedID}
	to := k.slab.b[k.n:]
	k.copying.Lock()
	n.mu.Unlock()
	copy(to, p)
	k.copying.Unlock() // first, because unstage waits for it under the inode's lock
	n.mu.Lock()
}

// unstage waits for a copy into the chunk's slab, and voids it. It must precede every write to the
// slab, and its release to a put or to the pool.
func (k *chunk) unstage() {
	if k.stagedID != 0 {
		k.copying.Lock()
		defer k.copying.Unlock()
		k.stagedID = 0
	}
}
