package client

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// chunkState is how far a chunk has come.
type chunkState uint8

const (
	chunkOpen       chunkState = iota // takes writes
	chunkSealed                       // is being put
	chunkPut                          // its bytes are durable (or inline): to be committed
	chunkCommitting                   // is in the commit on its way
	chunkDropped                      // given up: its putter or committer frees it
)

// chunk is a run of written bytes on its way to the cluster. Only an open chunk
// changes; inode.mu guards its fields until it is sealed, then its putter has them
// until it is put, then the committer.
type chunk struct {
	off   uint64
	n     int // bytes
	slab  *slab
	state chunkState
	born  time.Time
	seq   uint64 // of the inode's chunks
	atEnd bool   // it belongs at the end of the file, wherever that is when it is committed
	// tentative marks an append that competes with other clients. Its offset may still change, so
	// reads and stat ignore it, and its write waits for the commit.
	tentative bool
	appended  bool // all of its bytes were written with O_APPEND
	awaited   bool // its writes wait for the commit; see cfs.WriteAwaited
	// request is the gateway's write that the chunk belongs to, until that is acknowledged. inode.mu
	// always guards it.
	request *writeRequest

	ranged   bool   // it was written under a range lease
	reserved uint64 // bytes of the session's credit

	// borrowed are another file's extents with the same bytes; see File.QueueCopy.
	borrowed []cfs.Extent

	stagedID uint64     // not 0 while a write has bytes after the chunk's end; see staged
	copying  sync.Mutex // held while it copies them

	sess    *session.Session
	extents []cfs.Extent // where the bytes are, once put
	shared  *shared      // nil: in no stripe
}

// together is which of some chunks are put together: those that could be inline are, the others go alone.
func together(ks []*chunk) (sets [][]*chunk) {
	var few []*chunk
	for _, k := range ks {
		if k.n <= cfs.MaxInline {
			few = append(few, k)
		} else {
			sets = append(sets, []*chunk{k})
		}
	}
	if len(few) > 0 {
		sets = append(sets, few)
	}
	return sets
}

// shared is the stripes that chunks were put in together. They are done with when the last of these is.
type shared struct {
	sess    *session.Session
	chunks  atomic.Int32
	stripes []cfs.Extent  // Off is the offset in the packed data
	epochs  []cfs.PGEpoch // under which they were put
}

func (k *chunk) end() uint64 { return k.off + uint64(k.n) }

func (k *chunk) data() []byte { return k.slab.b[:k.n] }

func (k *chunk) overlaps(off, end uint64) bool { return k.off < end && off < k.end() }

// takes reports that a write at off can go into the chunk, whose bytes stay one
// run of at most limit bytes.
func (k *chunk) takes(off uint64, limit int) bool {
	return k.state == chunkOpen && !k.atEnd && off >= k.off && off <= k.end() && off-k.off < uint64(limit)
}

// room is how many bytes of the slab lie at and after off.
func (k *chunk) room(off uint64) int { return k.slab.size() - int(off-k.off) }

// fill copies p to the chunk at off.
func (k *chunk) fill(p []byte, off uint64) {
	k.unstage()
	copy(k.slab.b[off-k.off:], p)
	k.filled(off + uint64(len(p)))
}

// filled records that the chunk has new bytes that end at end.
func (k *chunk) filled(end uint64) {
	k.n, k.borrowed, k.stagedID = max(k.n, int(end-k.off)), nil, 0
}

// seal ends the writes to an open chunk.
func (k *chunk) seal() {
	k.unstage()
	k.state = chunkSealed
}

// move moves a chunk that is put to another place of the file.
func (k *chunk) move(off uint64) {
	for i := range k.extents {
		k.extents[i].Off += off - k.off
	}
	k.off = off
}

// epochs are those that the chunk's stripes were put under.
func (k *chunk) epochs() []cfs.PGEpoch {
	if k.shared == nil {
		return nil
	}
	return k.shared.epochs
}

// settle says that the chunk is committed or abandoned.
func (k *chunk) settle() {
	if s := k.shared; s != nil && s.chunks.Add(-1) == 0 {
		s.sess.SettleStripes(s.stripes)
	}
	k.extents, k.shared, k.borrowed = nil, nil, nil
}
