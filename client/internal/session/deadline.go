package session

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/expiry"
)

// clockReading is the leader's time in a heartbeat's reply, and the local time at which that reply
// had arrived. The leader's clock was at least that far by then.
type clockReading struct {
	leader   cfs.LeaderTime
	received time.Time
}

// at returns the leader's time at a local time, or an earlier one. Only a duration passes between
// the machines, so their clocks need not agree.
func (r *clockReading) at(t time.Time) cfs.LeaderTime {
	if r == nil {
		return cfs.LeaderTime{NS: 1} // No leader has term 0, so the command is withdrawn and repeated.
	}
	// The monotonic clock stands still while the machine is suspended, and the wall clock can be set.
	ahead := min(t.Sub(r.received), t.Round(0).Sub(r.received))
	return cfs.LeaderTime{Term: r.leader.Term, NS: r.leader.NS + int64(ahead)}
}

// setDeadline gives a command the deadline of its context, if that has one; see package expiry.
func (m *Manager) setDeadline(ctx context.Context, k *Command) error {
	deadline := expiry.Deadline(ctx)
	if deadline.IsZero() {
		return nil
	}
	if ctx.Err() != nil {
		return ctxsync.Error(ctx, OpName(k.Ops, 0))
	}
	if m.Maps.Current().Level >= cfs.LevelContainment {
		k.Deadline = m.clock.Load().at(deadline)
	}
	return nil
}

// AwaitClock waits for a new reading of the leader's clock, or until ctx ends. A command that was
// refused as cfs.Expired before its time, as after an election, can then be repeated.
func (m *Manager) AwaitClock(ctx context.Context) {
	beat := m.beats.Next()
	m.Leases.HeartbeatNow()
	select {
	case <-beat:
		ctxtime.Sleep(ctx, minBackoff) // Each attempt takes a log entry.
	case <-ctx.Done():
	case <-m.ctx.Done():
	}
}
