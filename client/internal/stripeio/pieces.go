package stripeio

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/bufpool"
)

// Pieces are consecutive bytes that lie in several buffers.
type Pieces [][]byte

// Len returns the number of bytes.
func (p Pieces) Len() (n int) {
	for _, piece := range p {
		n += len(piece)
	}
	return n
}

// Drop removes the first n bytes.
func (p *Pieces) Drop(n int) {
	for len(*p) > 0 && len((*p)[0]) <= n {
		n -= len((*p)[0])
		*p = (*p)[1:]
	}
	if n > 0 {
		(*p)[0] = (*p)[0][n:]
	}
}

// within returns the bytes [off, end) if one piece has them all, and otherwise nil.
func (p Pieces) within(off, end int) []byte {
	for _, piece := range p {
		if off < len(piece) {
			if end > len(piece) {
				return nil
			}
			return piece[off:end]
		}
		off, end = off-len(piece), end-len(piece)
	}
	return nil
}

// copyTo fills dst with the bytes at off, which it encrypts unless key is nil.
func (p Pieces) copyTo(dst []byte, off int, key *stripeCipher) {
	start := 0 // of the piece
	for _, piece := range p {
		if from, to := max(start, off), min(start+len(piece), off+len(dst)); from < to {
			key.apply(dst[from-off:to-off], piece[from-start:to-start], uint32(from))
		}
		start += len(piece)
	}
}

// dataShards sets shards to the data shards of a stripe that has the first n bytes of p. A shard
// that lies within one piece is sent from there. The others are copied to a buffer, which the
// caller frees. So are encrypted ones, because readers and a retry need the plain text.
func (c *Client) dataShards(shards [][]byte, g cfs.Geometry, p Pieces, n int, key *stripeCipher) bufpool.Buffer {
	size, copied := int(g.ShardSize(uint32(n))), 0
	for i := range shards {
		if end := (i + 1) * size; key == nil && end <= n {
			shards[i] = p.within(i*size, end)
		}
		if shards[i] == nil {
			copied += size
		}
	}
	copies := c.buffers.Get(copied)
	rest := copies.Bytes
	for i := range shards {
		if shards[i] != nil {
			continue
		}
		shards[i], rest = rest[:size], rest[size:]
		data := min(size, max(0, n-i*size))
		p.copyTo(shards[i][:data], i*size, key)
		clear(shards[i][data:]) // The buffer may hold another file's bytes.
	}
	return copies
}
