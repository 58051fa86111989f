package client

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/client/internal/dirty"
)

// dirtyEnv carries out the effects of an inode's dirty.File. inode.mu is held.
type dirtyEnv struct{ n *inode }

func (n *inode) env() dirty.Env { return dirtyEnv{n} }

// Free implements dirty.Env.
func (e dirtyEnv) Free(k *dirty.Chunk) { e.n.c.free(chunkOf(k)) }

// Salvage implements dirty.Env.
func (e dirtyEnv) Salvage(k *dirty.Chunk, cause error) { e.n.salvageLocked(k, cause) }

// Lose implements dirty.Env.
func (e dirtyEnv) Lose(cause error) { e.n.loseLocked(cause) }

// ReleaseNames implements dirty.Env.
func (e dirtyEnv) ReleaseNames() { e.n.releaseClosesLocked(nil) }

// PutAgain implements dirty.Env.
func (e dirtyEnv) PutAgain(chunks []*dirty.Chunk) {
	c := e.n.c
	for _, k := range chunks {
		chunkOf(k).settle()
	}
	for _, set := range together(slices.Clone(chunks)) {
		c.wg.Go(func() {
			// The map that has ended the epoch may be newer than this client's.
			if err := c.maps.Refresh(c.ctx); err != nil {
				c.log.Debug("cluster map refresh failed", "err", err)
			}
			e.n.put(set)
		})
	}
}

// IsAbandoned implements dirty.Env.
func (e dirtyEnv) IsAbandoned(request *dirty.Request) bool {
	r := requestOf(request)
	return r.isAbandoned(e.n.c) || !time.Now().Before(r.deadline)
}
