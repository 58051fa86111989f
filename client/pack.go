package client

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/internal/optrace"
)

// packer collects small chunks of any inodes, and writes them into shared stripes. That takes fewer
// requests and less space than a stripe for each. It belongs to one goroutine.
type packer struct{ parts []packPart }

type packPart struct {
	n      *inode
	k      *dirty.Chunk
	volume cfs.VolumeID
}

// mayPackLocked reports whether the file's chunks may share stripes with others.
func (n *inode) mayPackLocked() bool {
	// A nearly full cluster does not pack, because deleting a packed file frees its space only after
	// the others have been rewritten.
	if n.c.maps.Current().Level < cfs.LevelSharing || n.c.sessions.SpaceLow.Load() {
		return false
	}
	return n.sizeLocked() <= cfs.MaxPacked || !n.rightsLocked().Has(coherence.Unshared)
}

// takeLocked takes those sealed chunks that should share a stripe, and returns the others that need
// a put. The caller must call start.
func (p *packer) takeLocked(n *inode, sealed []*dirty.Chunk) (others []*dirty.Chunk) {
	fits := func(k *dirty.Chunk) bool { return k.Len() > cfs.MaxInline && k.Len() <= cfs.MaxPacked }
	mayPack := slices.ContainsFunc(sealed, fits) && n.mayPackLocked()
	for _, k := range sealed {
		switch {
		case !k.NeedsPut():
		case mayPack && fits(k):
			volume, _ := n.volumeLocked(0)
			p.parts = append(p.parts, packPart{n, k, volume})
		default:
			others = append(others, k)
		}
	}
	return others
}

// start writes the chunks in the background. A stripe never mixes volumes, and has its chunks in
// the order of a sequential read.
func (p *packer) start(c *Client) {
	slices.SortStableFunc(p.parts, func(a, b packPart) int {
		return cmp.Or(cmp.Compare(a.volume, b.volume), cmp.Compare(a.n.ino, b.n.ino), cmp.Compare(a.k.Off(), b.k.Off()))
	})
	for len(p.parts) > 0 {
		pack := p.parts[:nextPack(p.parts, c.maps.Current().StripeBytes())]
		p.parts = p.parts[len(pack):]
		c.wg.Go(func() { c.putPack(pack) })
	}
}

// nextPack returns how many parts go into the next stripe. Stripes get about equal shares, because
// in a short one more files would span two shards.
func nextPack(parts []packPart, stripeBytes int) (count int) {
	total := 0
	for i := 0; i < len(parts) && parts[i].volume == parts[0].volume; i++ {
		total += parts[i].k.Len()
	}
	share := total / ((total + stripeBytes - 1) / stripeBytes)
	for size := 0; size < share && (count == 0 || size+parts[count].k.Len() <= stripeBytes); count++ {
		size += parts[count].k.Len()
	}
	return count
}

// putPack writes one stripe. After a failure each chunk is put alone, with the usual retries and
// errors.
func (c *Client) putPack(pack []packPart) {
	if len(pack) == 1 {
		pack[0].n.put([]*dirty.Chunk{pack[0].k})
		return
	}
	chunks := make([]*dirty.Chunk, len(pack))
	for i, part := range pack {
		chunks[i] = part.k
	}
	ctx, end := c.conn.BeginTrace(optrace.Commit, 0)
	err := c.putChunks(ctx, c.sessions.Current(), chunks)
	end(err)
	if err != nil {
		for _, part := range pack {
			chunkOf(part.k).settle()
			c.wg.Go(func() { part.n.put([]*dirty.Chunk{part.k}) })
		}
		return
	}
	c.queue.Together(func() {
		for from, to := 0, 1; to <= len(pack); to++ { // An inode's chunks share a commit.
			if to == len(pack) || pack[to].n != pack[from].n {
				pack[from].n.finishPut(chunks[from:to], nil)
				from = to
			}
		}
	})
}

// sealTogether starts to write back all dirty data of the inodes.
func (c *Client) sealTogether(inodes []*inode) {
	var pack packer
	for _, n := range inodes {
		n.mu.Lock()
		n.sealIntoLocked(&pack, n.dirty.Mark(), true)
		n.advanceLocked()
		n.mu.Unlock()
	}
	pack.start(c)
}
