package client

import (
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/client/internal/session"
)

// chunk is a dirty.Chunk with the resources that it holds. inode.mu guards those while the chunk is
// open. After that they belong to its put, and then to its commit.
type chunk struct {
	dirty.Chunk
	slab     slab
	sess     *session.Session
	reserved uint64  // bytes of the session's credit
	shared   *shared // nil unless its bytes are in stripes
}

func newChunk(sess *session.Session) *chunk {
	k := &chunk{sess: sess}
	k.Value = k
	return k
}

func chunkOf(k *dirty.Chunk) *chunk { return k.Value.(*chunk) }

// dirtySession returns a session as package dirty identifies it.
func dirtySession(s *session.Session) dirty.Session { return dirty.Session{ID: s.ID, Value: s} }

// together divides chunks into the sets that are put together. Those that could be inline form one
// set, and each of the others is alone. The sets take over the slice.
func together(chunks []*dirty.Chunk) (sets [][]*dirty.Chunk) {
	small := chunks[:0]
	for _, k := range chunks {
		if k.Len() <= cfs.MaxInline {
			small = append(small, k)
		} else {
			sets = append(sets, []*dirty.Chunk{k})
		}
	}
	if len(small) > 0 {
		sets = append(sets, small)
	}
	return sets
}

// shared is the stripes in which some chunks were put together. The session's floor may pass them
// once the last of those chunks is settled.
type shared struct {
	sess    *session.Session
	chunks  atomic.Int32
	stripes []cfs.Extent // Off is the offset in the packed data
}

// settle records that the chunk's stripes are committed or abandoned.
func (k *chunk) settle() {
	if s := k.shared; s != nil && s.chunks.Add(-1) == 0 {
		s.sess.SettleStripes(s.stripes)
	}
	k.shared = nil
}

// free releases the stripes, the memory and the reservation of a chunk.
func (c *Client) free(k *chunk) {
	k.settle()
	c.memory.put(&k.slab)
	k.sess.Space.Spend(k.reserved)
	k.reserved = 0
}
