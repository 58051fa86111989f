package client

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// sliceIdle is the pause after which the holder of a time slice makes way for the next.
	sliceIdle = 4 * time.Millisecond
	// sliceWatch exceeds the longest slice. A lease that lasts longer is not wanted by others.
	sliceWatch = 50 * time.Millisecond
)

// requestCount counts the starts and ends of requests.
type requestCount struct{ begun, ended atomic.Uint64 }

// isQuietSince reports whether no request was in flight since ended had this value.
func (r *requestCount) isQuietSince(ended uint64) bool { return r.begun.Load() == ended }

// returnIdleSlice returns the lease of a directory as soon as the client pauses in its time slice.
// The other members would otherwise wait for the rest of it. Waiting for the cluster is no pause.
func (c *Client) returnIdleSlice(dir cfs.Ino) {
	n := c.inodes.find(dir)
	for start := time.Now(); n != nil && time.Since(start) < sliceWatch; {
		since, queries, sending := time.Now(), c.queries.ended.Load(), !c.sessions.Idle()
		if ctxtime.Sleep(c.ctx, sliceIdle) != nil {
			return
		}
		n.mu.Lock()
		held, used := n.state.State().IsExclusive(), n.state.LastUsed().After(since)
		n.mu.Unlock()
		if !held {
			return
		}
		if !used && !sending && c.sessions.Idle() && c.queries.isQuietSince(queries) {
			c.exclusive.freezeForRecall(dir)
			n.startReturn()
			return
		}
	}
}
