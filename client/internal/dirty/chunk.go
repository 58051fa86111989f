package dirty

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// state is a node of the drawing in the package doc.
type state uint8

const (
	open state = iota
	sealed
	stored
	committing
	dropped
)

// Session identifies a session of the client.
type Session struct {
	ID cfs.SessionID
	// Value is the caller's. It takes part in comparisons, because a restored cluster reuses IDs.
	Value any
}

// Request is a gateway's write that has not been acknowledged. If its client abandons it, its
// chunks are dropped. That is no loss, because the write then returns an error.
type Request struct {
	Value   any // the caller's
	dropped bool
	// Its chunks are among those after afterSeq, up to lastSeq. lastSeq is 0 if it has had none.
	afterSeq, lastSeq uint64
}

// Dropped reports whether the request's data was dropped after its commit had been withdrawn.
func (r *Request) Dropped() bool { return r.dropped }

// Key is what the writes of one chunk have in common.
type Key struct {
	// Session is part of the key because the data of an ended session is lost with it. A new write
	// that joined such a chunk would be lost too.
	Session Session
	Mode    Mode
	// Request is nil unless the write can still be abandoned.
	Request *Request
}

// Chunk is a contiguous run of dirty bytes. Its bytes do not change once it is sealed, so its put
// may call Off, Len, Data and SetLocation without the caller's lock.
type Chunk struct {
	// Value is the caller's.
	Value any

	key      Key
	state    state
	appended bool   // all of its bytes were written with O_APPEND
	seq      uint64 // its position among the file's chunks
	born     time.Time
	off      uint64
	data     []byte // its capacity is that of the buffer

	bytesBefore int64 // index.bytes when the index began to cover it

	extents []cfs.Extent // where the bytes are stored
	epochs  []cfs.PGEpoch
	// borrowed are another file's extents that hold the same bytes, or nil.
	borrowed []cfs.Extent
}

// Detach makes k a sealed chunk that belongs to no file, for a caller that only puts it.
func (k *Chunk) Detach(data []byte) { k.state, k.data = sealed, data }

// Off returns the offset of the chunk in its file.
func (k *Chunk) Off() uint64 { return k.off }

// Len returns the number of its bytes.
func (k *Chunk) Len() int { return len(k.data) }

// Data returns its bytes.
func (k *Chunk) Data() []byte { return k.data }

// Capacity returns the size of its buffer.
func (k *Chunk) Capacity() int { return cap(k.data) }

// Request returns the request that the chunk belongs to, or nil.
func (k *Chunk) Request() *Request { return k.key.Request }

// Mark returns the position just after the chunk.
func (k *Chunk) Mark() Mark { return Mark{seq: k.seq} }

// NeedsPut reports whether a chunk that Seal has returned must be put.
func (k *Chunk) NeedsPut() bool { return k.state == sealed }

// Dropped reports whether the chunk has left its file, so that its put need not go on.
func (k *Chunk) Dropped() bool { return k.state == dropped }

// Location returns what SetLocation has set.
func (k *Chunk) Location() ([]cfs.Extent, []cfs.PGEpoch) { return k.extents, k.epochs }

// SetLocation records where a put has stored the bytes, and the epochs of those stripes' groups.
func (k *Chunk) SetLocation(extents []cfs.Extent, epochs []cfs.PGEpoch) {
	k.extents, k.epochs = extents, epochs
}

// Grow moves the bytes of an open chunk to a larger buffer.
func (k *Chunk) Grow(buffer []byte) { k.data = append(buffer[:0], k.data...) }

func (k *Chunk) end() uint64 { return k.off + uint64(len(k.data)) }

func (k *Chunk) overlaps(off, end uint64) bool { return k.off < end && off < k.end() }

// moveTo gives a stored chunk another offset. Its stripes stay as they are.
func (k *Chunk) moveTo(off uint64) {
	for i := range k.extents {
		k.extents[i].Off += off - k.off
	}
	k.off = off
}
