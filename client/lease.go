package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/boottime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// leaseTime bounds how long a heartbeat renews the read leases for, whatever the leader says.
	leaseTime = 1500 * time.Millisecond
	// sessionTime is how long after the sending of its last confirmed heartbeat the session certainly
	// lives, and with it what it owns: the cluster may end it after 10 s of silence.
	sessionTime = 8 * time.Second
	// watchAttempt bounds one Watch: the leader answers one after about a second.
	watchAttempt = 3 * time.Second
	// endAttempt bounds the telling that the session ends: else it does by its silence.
	endAttempt = time.Second
	// maxWatches bounds the Watches in flight: one that waits, and those with acknowledgements.
	maxWatches = 4
	// maxAcks bounds the acknowledgements that wait; what is not acknowledged is asked again.
	maxAcks = 64 << 10
	// maxAcksSent bounds those of one Watch.
	maxAcksSent = 1024
	// While at least ackBatchFrom recalls are being served, acknowledgements wait up to ackDelay, so that
	// they share a Watch.
	ackBatchFrom = 16
	ackDelay     = 2 * time.Millisecond
)

// leaseState is what this client may answer from memory, and until when. It is replaced as a
// whole, so that a lease generation is never taken with the time of another.
type leaseState struct {
	session cfs.SessionID
	epoch   uint64 // as the leader numbers it; 0: none yet
	// lease generation numbers sessions and epochs for this client: what was granted in another one is void.
	leaseGen uint64
	until    int64 // CLOCK_BOOTTIME at which the read leases lapse; 0: there are none
	alive    int64 // the same for what the session owns
}

// leases keeps the session's leases: renews them, and gives them back.
type leases struct {
	state atomic.Pointer[leaseState]
	boot  func() int64
	beat  chan struct{} // a heartbeat is due at once
	acked chan struct{} // acknowledgements wait

	mu      sync.Mutex // changes state, and guards what follows; nothing is called under it
	acks    []*wirepb.Ack
	batched bool                // acks wait for more
	serving map[uint64]struct{} // recalls of this lease generation that are worked on and will be acknowledged
}

func newLeases(boot func() int64) *leases {
	if boot == nil {
		boot = boottime.New().Now
	}
	l := &leases{boot: boot, beat: make(chan struct{}, 1), acked: make(chan struct{}, 1), serving: map[uint64]struct{}{}}
	l.state.Store(&leaseState{})
	return l
}

// begin starts a new lease generation: of a session, or of an epoch of it. The old one's leases are void, and
// acknowledgements of its recalls say nothing to the new one's leader. alive is kept within a session.
func (l *leases) begin(session cfs.SessionID, epoch uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beginLocked(session, epoch)
}

func (l *leases) beginLocked(session cfs.SessionID, epoch uint64) {
	old := l.state.Load()
	next := &leaseState{session: session, epoch: epoch, leaseGen: old.leaseGen + 1}
	if session == old.session {
		next.alive = old.alive
	}
	l.state.Store(next)
	l.acks, l.serving = nil, map[uint64]struct{}{}
	ctxsync.Signal(l.beat)
	ctxsync.Signal(l.acked) // the Watch that waits is of before
}

// adopt takes note of the epoch that the leader has told in an answer to a request of lease generation; what it
// told in an earlier lease generation may be older than what is known.
func (l *leases) adopt(leaseGen, epoch uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.state.Load(); s.leaseGen == leaseGen && epoch != 0 && epoch != s.epoch {
		l.beginLocked(s.session, epoch)
	}
}

// void ends the leases of an epoch where the leader has told of another one, and returns the lease generation after them; false
// where there is nothing to end.
func (l *leases) void(leaseGen, epoch uint64) (uint64, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state.Load()
	if s.leaseGen != leaseGen || s.epoch == 0 || epoch == 0 || epoch == s.epoch {
		return 0, false
	}
	next := *s
	next.leaseGen, next.until = s.leaseGen+1, 0
	l.state.Store(&next)
	return next.leaseGen, true
}

// newEpoch takes note of the epoch that the leader has told in an answer to a request of lease generation. With its first use the
// leader takes the leases of the one before for given up, so that what is kept above goes first.
func (c *Client) newEpoch(leaseGen, epoch uint64) {
	if voided, ok := c.leases.void(leaseGen, epoch); ok {
		c.above(Observer.ForgetAll)
		leaseGen = voided
	}
	c.leases.adopt(leaseGen, epoch)
}

// forget voids what is kept without the leader's word: under the same epoch, in a new lease generation.
func (l *leases) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := *l.state.Load()
	next.leaseGen++
	// Recalls of the epoch go on; those that are worked on are acknowledged all the same.
	l.state.Store(&next)
}

// renew counts the leases from sent on, when a heartbeat of lease generation was sent that the leader has confirmed.
func (l *leases) renew(leaseGen uint64, sent int64, lease time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state.Load()
	if s.leaseGen != leaseGen {
		return
	}
	next := *s
	next.alive = max(s.alive, sent+int64(sessionTime))
	if s.epoch != 0 {
		next.until = max(s.until, sent+int64(min(lease, leaseTime)))
	}
	l.state.Store(&next)
}

// failing reports whether no recent heartbeat has been confirmed.
func (l *leases) failing() bool {
	alive := l.state.Load().alive
	return alive != 0 && l.boot() > alive-int64(sessionTime-leaseTime)
}

// left is how long the read leases have still to run.
func (l *leases) left() time.Duration {
	return time.Duration(max(0, l.state.Load().until-l.boot()))
}

// grantOf is what is granted from now on to a session is kept under.
func (c *Client) grantOf(s *session) metacache.Grant {
	asked := c.cache.Clock() // before the lease generation: a recall counts in the lease generation that it comes in
	st := c.leases.state.Load()
	return metacache.Grant{LeaseGen: st.leaseGen, Clock: asked}.If(st.session == s.id && st.epoch != 0)
}

// heartbeats keeps the session and its leases alive and learns of changes of the map.
func (c *Client) heartbeats() {
	tick := time.NewTicker(heartbeatEvery)
	defer tick.Stop()
	for {
		err := c.heartbeat()
		if err == nil {
			err = c.raiseFloor(c.session.Load())
		}
		if err != nil && c.ctx.Err() == nil {
			c.log.Debug("heartbeat failed", "err", err)
		}
		select {
		case <-c.ctx.Done():
			return
		case <-tick.C:
		case <-c.leases.beat:
		}
	}
}

// heartbeat renews the session and its leases, and tells a leader that does not know which inodes are open.
func (c *Client) heartbeat() error {
	ctx, cancel := context.WithTimeout(c.ctx, 4*heartbeatEvery)
	defer cancel()
	s, st := c.session.Load(), c.leases.state.Load()
	req := &wirepb.Heartbeat{Session: uint64(s.id), MapVersion: c.maps.Current().Version, Epoch: st.epoch, Space: s.space.request()}
	req.Gateway, req.Unreachable = c.gateway.Load(), c.unreachable()
	if st.epoch != 0 && s.attached != st.epoch {
		opens, written := c.inodes.opens()
		req.Opens, req.Written = opens, uint32(written)
	}
	sent := c.leases.boot() // of the first attempt, which is before the one that is answered
	var reply wirepb.HeartbeatReply
	_, err := c.toLeader(ctx, wire.OpHeartbeat, req, &reply)
	if errors.Is(err, cfs.NoSession) {
		return c.sessionLost(ctx, s)
	}
	if err != nil {
		return err
	}
	if reply.Epoch == st.epoch {
		s.attached = st.epoch
		c.leases.renew(st.leaseGen, sent, time.Duration(reply.LeaseMs)*time.Millisecond)
	} else {
		c.newEpoch(st.leaseGen, reply.Epoch)
	}
	c.inlineFull.Store(reply.InlineFull)
	c.metadataFull.Store(reply.MetadataFull)
	if reply.Syncing {
		c.closed.commitAtClose()
	}
	if c.spaceLow.Store(reply.Space.GetLow()); reply.Space.GetLow() {
		c.spaceLowNS.Store(time.Now().UnixNano())
	}
	s.space.grant(reply.Space)
	if reply.MapVersion > c.maps.Current().Version {
		return c.maps.Refresh(ctx)
	}
	return nil
}

// unreachable returns the nodes that this client cannot reach directly.
func (c *Client) unreachable() []uint32 {
	for _, n := range c.maps.Current().Nodes {
		if n.Addr == c.leader.Addr() && c.leader.Relayed() {
			c.stripes.Suspect(n.ID)
		}
	}
	return c.stripes.Unreachable()
}

// endSession gives all leases and locks back at once, so that nobody waits for them to lapse. Heartbeats have ended.
func (c *Client) endSession(ctx context.Context) {
	c.leases.begin(0, 0)
	if o := c.observer.Load(); o != nil {
		(*o).ForgetAll()
	}
	ctx, cancel := context.WithTimeout(ctx, endAttempt)
	defer cancel()
	last := &wirepb.Heartbeat{Session: uint64(c.session.Load().id), Last: true}
	if _, err := c.toLeader(ctx, wire.OpHeartbeat, last, nil); err != nil {
		c.log.Debug("failed to close the session; it will expire", "err", err)
	}
}

// watchLeases keeps a Watch in flight, by which the leader recalls leases. Acknowledgements
// do not wait for its answer: they go with another one, which ends the one that waits.
func (c *Client) watchLeases() {
	done := make(chan error, maxWatches)
	backoff := minBackoff
	var retry <-chan time.Time
	var leaseGen uint64 // of the last one
	for flying := 0; ; {
		st, acks := c.leases.takeAcks(flying < maxWatches && retry == nil)
		anew := flying == 0 || st.leaseGen != leaseGen && flying < maxWatches
		if anew && retry == nil || len(acks) > 0 {
			flying++
			leaseGen = st.leaseGen
			go func() { done <- c.watchOnce(st, acks) }()
			continue
		}
		select {
		case <-c.ctx.Done():
			for ; flying > 0; flying-- {
				<-done
			}
			return
		case <-c.leases.acked:
		case <-retry:
			retry = nil
		case err := <-done:
			flying--
			if err == nil {
				backoff = minBackoff
				break
			}
			c.log.Debug("watch failed", "err", err)
			if retry == nil {
				retry = time.After(backoff)
				backoff = min(2*backoff, maxBackoff)
			}
		}
	}
}

// takeAcks is what the next Watch acknowledges, and under which epoch.
func (l *leases) takeAcks(now bool) (*leaseState, []*wirepb.Ack) {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := l.state.Load()
	if !now || len(l.acks) == 0 || l.batched {
		return st, nil
	}
	n := min(len(l.acks), maxAcksSent)
	acks := l.acks[:n:n]
	l.acks = l.acks[n:]
	if len(l.acks) > 0 {
		ctxsync.Signal(l.acked)
	}
	return st, acks
}

// watchOnce asks one server, which is the leader or says who is: another attempt must not carry
// acknowledgements that were for this one. What they were of is asked again.
func (c *Client) watchOnce(st *leaseState, acks []*wirepb.Ack) error {
	req := &wirepb.Watch{Session: uint64(st.session), Epoch: st.epoch, Acks: acks}
	var reply wirepb.WatchReply
	ctx, cancel := context.WithTimeout(c.ctx, watchAttempt)
	defer cancel()
	if err := c.leader.Try(ctx, wire.OpWatch, req, &reply); err != nil {
		if errors.Is(err, cfs.NoSession) {
			ctxsync.Signal(c.leases.beat) // which finds the same, and acts on it
		}
		return err
	}
	c.newEpoch(st.leaseGen, reply.Epoch)
	for _, r := range reply.Recalls {
		c.recall(reply.Epoch, r)
	}
	return nil
}

// claim reports that a recall of an epoch is to be worked on: it is not already.
func (l *leases) claim(epoch, id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.serving[id]; known || l.state.Load().epoch != epoch {
		return false
	}
	l.serving[id] = struct{}{}
	return true
}

// acknowledge answers a recall of an epoch.
func (l *leases) acknowledge(epoch uint64, a *wirepb.Ack) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.Load().epoch != epoch {
		return
	}
	delete(l.serving, a.Id) // also where there is no room: then it is served again
	if len(l.acks) >= maxAcks {
		return
	}
	l.acks = append(l.acks, a)
	switch {
	case len(l.serving) == 0:
		l.batched = false
	case len(l.acks) == 1 && len(l.serving) >= ackBatchFrom && !l.batched:
		l.batched = true
		time.AfterFunc(ackDelay, l.endBatch)
	}
	if !l.batched {
		ctxsync.Signal(l.acked)
	}
}

func (l *leases) endBatch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.batched = false
	ctxsync.Signal(l.acked)
}
