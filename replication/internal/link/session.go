package link

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/replication/internal/relay"
)

const (
	// heartbeatInterval is the time between pings on a lane.
	heartbeatInterval = time.Second
	// handshakeTimeouts is the time for a handshake, in units of Config.Timeout. It covers a dozen
	// round trips and two commits.
	handshakeTimeouts = 3
	// dialTimeouts is the time to resolve the target and open a TCP connection, in units of
	// Config.Timeout.
	dialTimeouts = 3
)

// session is one attempt to connect and, if that succeeds, the connection.
type session struct {
	cfg     *Config
	ctx     context.Context
	fail    context.CancelCauseFunc // The first cause is the reason why the session ended.
	workers sync.WaitGroup
	lanes   lanes
}

// runSession connects and serves until the connection fails or series ends.
func (l *Link) runSession(series context.Context) {
	cfg := l.cfg
	cfg.Pair = func(ctx context.Context, peer Peer, old, next Trust) error {
		err := l.cfg.Pair(ctx, peer, old, next)
		if err == nil { // An earlier refusal does not apply to the new pairing.
			l.update(series, func() { l.status.Err, l.status.Refused = nil, false })
		}
		return err
	}
	s := &session{cfg: &cfg}
	s.ctx, s.fail = context.WithCancelCause(series)
	peer, err := s.connect(func(peer string) { l.update(series, func() { l.setWaiting(peer) }) },
		func(peer string) { l.update(series, func() { l.setAbsent(peer) }) })
	if err != nil {
		s.fail(err)
	} else {
		l.update(series, func() { l.setConnected(peer, &s.lanes) })
		<-s.ctx.Done()
	}
	l.update(series, func() { l.setFailed(context.Cause(s.ctx)) })
	s.workers.Wait()
}

// connect starts all lanes. It calls admitted once the conduit has accepted the first, and absent
// if the peer then stays away for longer than its pause between attempts.
func (s *session) connect(admitted, absent func(peer string)) (Peer, error) {
	trust, _, err := s.cfg.Local(s.ctx)
	if err != nil {
		return Peer{}, err
	}
	stream, err := s.dial(s.cfg.Target, trust, relay.Changes)
	if err != nil {
		return Peer{}, err
	}
	admitted(stream.Peer())
	arrived := make(chan error, 1)
	s.workers.Go(func() { arrived <- s.awaitPeer(stream) })
	select {
	case err = <-arrived:
	case <-time.After(maxBackoff + s.cfg.Timeout):
		absent(stream.Peer())
		err = <-arrived
	}
	if err != nil {
		return Peer{}, err
	}

	defer s.limit(handshakeTimeouts*s.cfg.Timeout, "handshake with "+stream.Peer()).Stop()
	if trust, _, err = s.cfg.Local(s.ctx); err != nil { // The wait may have been long.
		return Peer{}, err
	}
	changes, err := secure(s.ctx, stream, trust)
	if err != nil {
		return Peer{}, err
	}
	peer, err := changes.handshake(s.ctx, s.cfg)
	if err != nil {
		return Peer{}, err
	}
	// This lane's reader ends the session if the peer fails before it opens the bulk lanes.
	s.lanes.changes = s.serve(changes)
	s.lanes.bulk = make([]*lane, changes.bulkLanes)
	var connecting sync.WaitGroup
	for i := range s.lanes.bulk {
		connecting.Go(func() {
			var err error
			if s.lanes.bulk[i], err = s.connectBulk(trust, changes, relay.BulkLane(i)); err != nil {
				s.fail(err) // The other lanes may be waiting for a peer that has given up.
			}
		})
	}
	connecting.Wait()
	return peer, context.Cause(s.ctx)
}

// connectBulk starts a bulk lane. It reuses the address of the changes lane, because resolving the
// target again may be slow or lead to another conduit.
func (s *session) connectBulk(trust Trust, changes *peerConn, which relay.Lane) (*lane, error) {
	stream, err := s.dial(changes.RemoteAddr().String(), trust, which)
	if err != nil {
		return nil, err
	}
	if err := s.awaitPeer(stream); err != nil {
		return nil, err
	}
	bulk, err := secure(s.ctx, stream, trust)
	if err != nil {
		return nil, err
	}
	if err := bulk.bindTo(changes); err != nil {
		return nil, err
	}
	return s.serve(bulk), nil
}

// serve runs a lane on an authenticated connection until the session ends.
func (s *session) serve(conn *peerConn) *lane {
	l := newLane(s.ctx, s.fail, conn, s.cfg.Handler)
	s.workers.Go(l.run)
	s.watch(s.ctx, conn.stream, conn.peer+" or the conduit")
	return l
}

// dial opens a stream that lasts as long as the session.
func (s *session) dial(address string, trust Trust, lane relay.Lane) (*relay.Stream, error) {
	token, err := trust.conduitToken()
	if err != nil {
		return nil, err
	}
	op := "conduit " + s.cfg.Target
	socket, err := s.cfg.dial(s.ctx, "tcp", address)
	if err != nil {
		return nil, cfs.E(op, cfs.Unavailable, err)
	}
	defer s.limit(s.cfg.Timeout, op).Stop()
	stream, err := relay.Open(s.ctx, socket, s.cfg.Target, token, relay.Claim{Lane: lane, Term: s.cfg.Term, Cluster: trust.r.Cluster})
	if err == nil {
		s.workers.Go(func() {
			<-s.ctx.Done()
			stream.Close()
		})
	}
	return stream, err
}

// awaitPeer waits for the other site for as long as the conduit sends heartbeats.
func (s *session) awaitPeer(stream *relay.Stream) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	s.watch(ctx, stream, "conduit "+s.cfg.Target)
	return stream.AwaitPeer()
}

// limit fails the session after timeout, unless the timer is stopped.
func (s *session) limit(timeout time.Duration, op string) *time.Timer {
	return time.AfterFunc(timeout, func() { s.fail(cfs.Errorf(op, cfs.Unavailable, "no response within %v", timeout)) })
}

// watch fails the session if the stream is silent for Config.Timeout before ctx ends. It counts
// ticks instead of elapsed time, so that a pause of this process is not blamed on the sender.
func (s *session) watch(ctx context.Context, stream *relay.Stream, sender string) {
	const ticks = 8
	s.workers.Go(func() {
		ticker := time.NewTicker(s.cfg.Timeout / ticks)
		defer ticker.Stop()
		for seen, silent := stream.Messages(), 0; silent < ticks; {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			silent++
			if n := stream.Messages(); n != seen {
				seen, silent = n, 0
			}
		}
		s.fail(cfs.Errorf("", cfs.Unavailable, "%s has been silent for %v", sender, s.cfg.Timeout))
	})
}
