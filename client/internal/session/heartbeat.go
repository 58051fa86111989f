package session

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// HeartbeatEvery is the longest interval between heartbeats.
	HeartbeatEvery = 500 * time.Millisecond
	// FloorAfter is how long a session's floor waits for a command that carries it.
	FloorAfter = time.Second
)

// RunHeartbeats keeps the session and its leases alive until the Conn ends.
func (m *Manager) RunHeartbeats() {
	tick := time.NewTicker(HeartbeatEvery)
	defer tick.Stop()
	for {
		err := m.Heartbeat()
		if err == nil {
			err = m.raiseFloor(m.Current())
		}
		if errors.Is(err, cfs.Denied) {
			m.logOutage("the cluster rejects this client", err)
		} else if err != nil && m.ctx.Err() == nil {
			m.log.Debug("heartbeat failed", "err", err)
		}
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		case <-m.Leases.heartbeatDue:
		}
	}
}

// Heartbeat renews the session and its leases. The first one of an epoch lists the open inodes.
func (m *Manager) Heartbeat() error {
	ctx, cancel := context.WithTimeout(m.ctx, 4*HeartbeatEvery)
	defer cancel()
	defer m.beats.Notify()
	s, st := m.Current(), m.Leases.State()
	req := &wirepb.Heartbeat{Session: uint64(s.ID), MapVersion: m.Maps.Current().Version, Epoch: st.Epoch, Space: s.Space.request()}
	req.Gateway, req.Demand = m.Gateway.Load(), wire.RateLimitToPB(cfs.RateLimit{Ops: m.Ops.Demand(), Bytes: m.Bytes.Demand()})
	m.hooks.Report(req, st.Epoch != 0 && s.opensSentIn != st.Epoch)
	if req.Replays, req.Replay = true, s.absence.request(); req.Replay != nil && !req.Replay.Done {
		req.Replay.Claims = m.hooks.Claims()
	}
	sent := m.Leases.Now() // no later than the attempt that is answered
	var reply wirepb.HeartbeatReply
	_, err := m.Call(ctx, wire.OpHeartbeat, req, &reply)
	if errors.Is(err, cfs.NoSession) {
		s.endedBy.CompareAndSwap(nil, &err)
		return m.Replace(ctx, s)
	}
	if err != nil {
		return err
	}
	m.Dates.note(reply.TimeNs, sent)
	if now := reply.Now; now != nil {
		m.clock.Store(&clockReading{cfs.LeaderTime{Term: now.Term, NS: now.Ns}, time.Now()})
	}
	if m.hooks.Reported(req); reply.Epoch == st.Epoch {
		s.opensSentIn = st.Epoch
	} else {
		m.noteEpoch(st.LeaseGen, reply.Epoch)
	}
	if m.noteAbsence(s, req.Replay, &reply) && reply.Epoch == st.Epoch {
		m.Leases.renew(st.LeaseGen, sent, time.Duration(reply.LeaseMs)*time.Millisecond)
	}
	m.Ops.SetRate(reply.Share.GetOps())
	m.Bytes.SetRate(reply.Share.GetBytes())
	m.InlineFull.Store(reply.InlineFull)
	m.MetadataFull.Store(reply.MetadataFull)
	if reply.Syncing {
		m.hooks.Syncing()
	}
	if m.SpaceLow.Store(reply.Space.GetLow()); reply.Space.GetLow() {
		m.SpaceLowNS.Store(time.Now().UnixNano())
	}
	s.Space.grant(reply.Space)
	if reply.MapVersion > m.Maps.Current().Version {
		return m.Maps.Refresh(ctx)
	}
	return nil
}

// raiseFloor sends a floor that no command has carried for a while. Abandoned and overwritten
// stripes take space until then.
func (m *Manager) raiseFloor(s *Session) error {
	if s.Absence() != 0 { // The command could wait for the heartbeats that it holds up.
		return nil
	}
	if s.stripes.lowest() <= s.ackedFloor.Load() || time.Since(time.Unix(0, s.lastSentNS.Load())) < FloorAfter && !s.Space.blocked() {
		return nil
	}
	return m.update(s, 4*HeartbeatEvery)
}

// noteEpoch handles the epoch in a response. The leader treats the first use of a new epoch as the
// return of all older leases, so the caches are dropped first.
func (m *Manager) noteEpoch(leaseGen, epoch uint64) {
	if epoch == m.Leases.State().Epoch {
		return
	}
	// Heartbeats and watches keep reporting the new epoch meanwhile, and must not start over.
	m.ending.Lock()
	defer m.ending.Unlock()
	left := time.Duration(m.Leases.State().ReadUntil - m.Leases.Now())
	if next, ok := m.Leases.endEpoch(leaseGen, epoch); ok {
		m.hooks.EpochEnded(epoch, left)
		leaseGen = next
	}
	m.Leases.startEpoch(leaseGen, epoch)
}

// RunWatches keeps a Watch in flight, on which the leader delivers recalls. Acknowledgements go out
// in a new Watch, which completes the waiting one.
func (m *Manager) RunWatches() {
	done := make(chan error, maxWatches)
	backoff := minBackoff
	var retry <-chan time.Time
	var leaseGen uint64 // of the last one
	for inFlight := 0; ; {
		st, acks := m.Leases.takeAcks(inFlight < maxWatches && retry == nil)
		needed := inFlight == 0 || st.LeaseGen != leaseGen && inFlight < maxWatches
		if needed && retry == nil || len(acks) > 0 {
			inFlight++
			leaseGen = st.LeaseGen
			go func() { done <- m.watchOnce(st, acks) }()
			continue
		}
		select {
		case <-m.ctx.Done():
			for ; inFlight > 0; inFlight-- {
				<-done
			}
			return
		case <-m.Leases.acked:
		case <-retry:
			retry = nil
		case err := <-done:
			inFlight--
			if err == nil {
				backoff = minBackoff
				break
			}
			m.log.Debug("watch failed", "err", err)
			if retry == nil {
				retry = time.After(backoff)
				backoff = min(2*backoff, MaxBackoff)
			}
		}
	}
}

// watchOnce sends one Watch. It is not retried, because its acknowledgements are only valid for
// this leader, which repeats unacknowledged recalls.
func (m *Manager) watchOnce(st *LeaseState, acks []*wirepb.Ack) error {
	req := &wirepb.Watch{Session: uint64(st.Session), Epoch: st.Epoch, Acks: acks, LeasesInUse: m.Leases.inUse.Swap(nil)}
	if st.Epoch != 0 && m.listDue.Swap(false) { // If this watch is lost, the leader asks again.
		req.Exclusive = &wirepb.ExclusiveLeases{Inos: m.hooks.ExclusiveLeases()}
	}
	var reply wirepb.WatchReply
	ctx, cancel := context.WithTimeout(m.ctx, watchTimeout)
	defer cancel()
	if err := m.Leader.Try(ctx, wire.OpWatch, req, &reply); err != nil {
		if errors.Is(err, cfs.NoSession) {
			m.Leases.HeartbeatNow() // which replaces the session
		}
		return err
	}
	m.noteEpoch(st.LeaseGen, reply.Epoch)
	if reply.ListExclusive {
		m.listDue.Store(true)
	}
	claimed := slices.DeleteFunc(reply.Recalls, func(r *wirepb.Recall) bool { return !m.Leases.claim(reply.Epoch, r.Id) })
	m.Leases.answerTogether(len(claimed))
	for _, r := range claimed {
		m.hooks.Recall(reply.Epoch, r)
	}
	return nil
}
