package node

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
)

// replayPoll is the interval between checks for the end of the log replay.
const replayPoll = 20 * time.Millisecond

// AwaitReplay returns when n's replica has applied the committed entries that its log had at the
// start, or has stopped, or ctx ends. It needs no other server.
func (n *Node) AwaitReplay(ctx context.Context) {
	for n.raft.unreplayed() > 0 && ctx.Err() == nil {
		ctxtime.Sleep(ctx, replayPoll)
	}
}

// unreplayed returns the number of log entries that are left to replay.
func (r *replica) unreplayed() uint64 {
	raft, end := r.raft.Load(), r.replayEnd.Load()
	if raft == nil || end == 0 || raft.Err() != nil {
		return 0
	}
	if applied := raft.BriefStatus().AppliedIndex; applied < end {
		return end - applied
	}
	r.replayEnd.CompareAndSwap(end, 0)
	return 0
}
