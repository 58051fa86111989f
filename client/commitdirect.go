package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

// directWait bounds how long a flush blocks its thread for a reply. It cannot be interrupted
// meanwhile.
const directWait = 5 * time.Millisecond

// commitDirectLocked commits on the thread of a flush, which has become the committer. That saves
// four hand-overs between threads. Anything that could take long is left to a goroutine, so that
// the flush can still be interrupted. It unlocks n.mu meanwhile.
func (n *inode) commitDirectLocked(ctx context.Context) {
	defer optrace.From(ctx).Since(optrace.Commit, time.Now())
	n.waiting++
	n.mu.Unlock()
	w := n.takeWork()
	if w != nil && n.sendDirect(w) {
		n.commitWork(w)
		w = n.takeWork()
	}
	if w != nil {
		go n.commitPut(w)
	}
	n.mu.Lock()
	n.waiting--
}

// sendDirect sends w if the client has no other command queued or in flight, so at most one thread
// is blocked. It reports whether w has succeeded.
func (n *inode) sendDirect(w *work) bool {
	c := n.c
	if w.lazy || w.returnsLease || c.queue.length.Load() != 0 || !c.sessions.Idle() {
		return false
	}
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	k, err := c.beginCommand(noWait, w.sess, cfs.Cred{}, w.ops)
	if err != nil {
		return false
	}
	c.stats.commits.Add(1)
	w.sent = k
	w.traceCtx, w.traceEnd = c.beganCommit(n, w)
	return c.sessions.Start(w.traceCtx, &k.Command, directWait)
}
