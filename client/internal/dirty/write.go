package dirty

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// MaxOpen bounds the open chunks of a file. It lets small random writes share a large stripe.
	MaxOpen = 256
	// manyOpen is the number of open chunks from which they may have only one stripe of data.
	manyOpen = 64
	// rangedStripes is how many stripes of ranged data are gathered for one commit.
	rangedStripes = 3
	// minPadded is the size from which a chunk is continued across a gap.
	minPadded = 64 << 10
)

// Write describes the bytes that are left of a write.
type Write struct {
	Key
	Off uint64
	Len int
	// Appends is set for a handle with O_APPEND, whatever its Mode is.
	Appends bool
	// Begun is set once some of the write's bytes are in a chunk.
	Begun bool
	// Borrowed are extents of another file that hold exactly the bytes of the write, or nil.
	Borrowed []cfs.Extent
}

// Slot is the place for the first bytes of a write.
type Slot struct {
	// Chunk is the chunk that takes them. If it is nil, the caller must Add one.
	Chunk *Chunk
	// Take is the number of bytes that fit, and Len the length that they extend the chunk to.
	Take, Len int
	// Buffer is 0 if the chunk has room. Otherwise it is the size of the buffer that it needs.
	Buffer int
	// SealFirst is set if the caller must seal all chunks before it adds the new one.
	SealFirst bool
}

// Place finds the slot for a write. stripeBytes bounds the length of a chunk.
func (f *File) Place(w *Write, stripeBytes int) (s Slot) {
	k := f.chunkFor(w, stripeBytes)
	if k != nil && w.Appends && !w.Begun && w.Len <= stripeBytes && k.Len()+w.Len > stripeBytes {
		// An append must stay in one chunk. Otherwise a recall between the two commits could let
		// another client's append come between its parts. The old chunk counts as full.
		f.fullEnd = k.end()
		k, s.SealFirst = nil, true
	}
	if k != nil && k.key == w.Key {
		at := int(w.Off - k.off)
		s.Chunk, s.Take = k, min(w.Len, stripeBytes-at)
		s.Len = at + s.Take
		if s.Len > k.Capacity() {
			s.Buffer = s.Len
		}
		return s
	}
	s.Take = min(w.Len, stripeBytes)
	s.Len, s.Buffer = s.Take, s.Take
	if w.Off == f.fullEnd && w.Off > 0 {
		// A sequential writer will fill the stripe, so a smaller buffer would only be copied again.
		s.Buffer = stripeBytes
	}
	return s
}

// chunkFor returns the open chunk that a write continues or overwrites, whatever its key is.
func (f *File) chunkFor(w *Write, stripeBytes int) *Chunk {
	if f.open == 0 {
		return nil
	}
	if w.Mode.floats() {
		// The commit moves a floating chunk as a whole, so it takes only whole appends at its end.
		if k := f.newest(); k.key.Mode.floats() && k.end() == w.Off && k.Len()+w.Len <= stripeBytes {
			return k
		}
		return nil
	}
	open := f.Open()
	for i := len(open) - 1; i >= 0; i-- {
		k := open[i]
		adjoins := k.off <= w.Off && w.Off <= k.end() && w.Off-k.off < uint64(stripeBytes)
		if adjoins && !k.key.Mode.floats() {
			return k
		}
		if k.overlaps(w.Off, w.Off+uint64(w.Len)) {
			// This chunk would cover the new bytes if they went into an older one.
			return nil
		}
	}
	return nil
}

// IsCrowded reports whether the caller must seal all chunks before it adds one of a mode.
func (f *File) IsCrowded(m Mode, stripeBytes int) bool {
	if f.open >= MaxOpen {
		return true
	}
	var limit int
	switch {
	case f.open >= manyOpen:
		// More data would only take memory, and delay its put.
		limit = stripeBytes
	case m.ranged():
		// A recall of the range lease waits for all of these bytes.
		limit = rangedStripes * stripeBytes
	default:
		return false
	}
	bytes := 0
	for _, k := range f.Open() {
		bytes += k.Len()
	}
	return bytes >= limit
}

// Add makes k the newest chunk, for a write whose Slot has none. The caller must Fill it at once.
// buffer stays in use until Env.Free, or until Chunk.Grow replaces it.
func (f *File) Add(k *Chunk, w *Write, buffer []byte, now time.Time) {
	if r := w.Request; r != nil {
		if r.lastSeq == 0 {
			r.afterSeq = f.lastSeq
		}
		r.lastSeq = f.lastSeq + 1
	}
	f.lastSeq++
	*k = Chunk{Value: k.Value, key: w.Key, appended: true, seq: f.lastSeq, born: now, off: w.Off, data: buffer[:0]}
	f.chunks = append(f.chunks, k)
	f.open++
}

// Fill copies p, which is the first Slot.Take bytes of a write, to its chunk. atNS is the write's
// timestamp. If the chunk is now full, Fill returns true, and the caller must seal up to it.
func (f *File) Fill(k *Chunk, p []byte, w *Write, atNS int64, stripeBytes int) (full bool) {
	isNew, at := k.Len() == 0, int(w.Off-k.off)
	k.data = k.data[:max(k.Len(), at+len(p))]
	// The caller may have copied a large write to the new chunk's buffer already, without its lock.
	if &k.data[at] != &p[0] {
		copy(k.data[at:], p)
	}
	k.appended = k.appended && w.Appends

	// Borrowed extents stand for exactly the bytes of one write, so any other byte voids them.
	k.borrowed = nil
	if isWhole := !w.Begun && len(p) == w.Len; isNew && isWhole && !w.Appends {
		k.borrowed = w.Borrowed
	}

	f.wroteNS, f.mtimeNS = atNS, atNS
	f.attrs.wrote(k)
	if k.Len() < stripeBytes {
		return false
	}
	f.fullEnd = k.end()
	return true
}

// Gap returns the size of a hole of less than a block that a write at off would leave after a large
// open chunk at the end of the file, as HDF5 does for its headers, or else 0. A caller that owns
// the file's content can write zeros there, which keeps the stripe whole.
func (f *File) Gap(off, committedSize uint64) uint64 {
	if f.open == 0 {
		return 0
	}
	k := f.newest()
	if gap := off - k.end(); gap < cfs.BlockSize && gap > 0 && k.Len() >= minPadded && k.end() == f.End(committedSize) {
		return gap
	}
	return 0
}
