package replication

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/replication/internal/stream"
)

const (
	// After a failure, a stream pauses as long as it has been failing, within these bounds.
	minBackoff = 20 * time.Millisecond
	maxBackoff = 5 * time.Second
	// closeTimeout bounds the end of the session, which has nothing to commit.
	closeTimeout = 500 * time.Millisecond
)

// streams runs the source and the applier of one pairing, on one session.
type streams struct {
	l        *leader
	policies *policies
	ctx      context.Context
	cancel   context.CancelFunc
	done     chan struct{}
	ready    chan struct{} // closed when source is set
	source   *stream.Source
	narrowed atomic.Bool // callSource has succeeded
}

func (l *leader) startStreams(s *settings) *streams {
	t := &streams{l: l, policies: l.policies.Load(), done: make(chan struct{}), ready: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancel(l.ctx)
	cfg := stream.Config{
		Pairing: s.Pairing, State: l.site, Log: l.cfg.Logger, Now: l.cfg.Now, Peer: t, IDs: s.translator(),
		PeerGrants: t.policies.PeerGrants,
		Observe:    func(e stream.Event) { l.observe(s, e) },
	}
	go t.run(cfg)
	return t
}

// stop returns when the applier has ended and the session is closed.
func (t *streams) stop() {
	t.cancel()
	<-t.done
}

func (t *streams) run(cfg stream.Config) {
	defer close(t.done)
	var c *client.Client
	for c == nil && t.ctx.Err() == nil {
		var err error
		if c, err = t.l.cfg.Connect(t.ctx); err != nil {
			t.backOff(cfs.E("open the replicator's session", cfs.KindOf(err), err))
		}
	}
	if c == nil {
		return
	}
	cfg.Cluster = c.Raw()
	t.source = stream.NewSource(cfg)
	close(t.ready)
	var running sync.WaitGroup
	running.Go(func() { t.keepRunning(t.source.Run) })
	t.keepRunning(stream.NewApplier(cfg).Run)
	running.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if err := c.Close(ctx); err != nil && t.l.ctx.Err() == nil {
		t.l.cfg.Logger.Warn("cannot close the replicator's session", "err", err)
	}
}

func (t *streams) keepRunning(run func(context.Context) error) {
	for t.ctx.Err() == nil {
		t.backOff(run(t.ctx))
	}
}

// backOff records why a stream has ended, and waits before it is restarted. The link reports
// its own outages.
func (t *streams) backOff(err error) {
	pause := minBackoff
	if clock, ok := errors.AsType[*stream.ClockError](err); ok {
		t.l.observed.setRefused(clock) // Call now waits until the alarm clears.
		t.l.refreshPeer(t.ctx)
	} else if err != nil && t.ctx.Err() == nil && t.l.linkStatus().State == link.Connected {
		failing, isNew := t.l.observed.fail(err)
		if pause = min(max(failing, minBackoff), maxBackoff); isNew {
			t.l.cfg.Logger.Warn("replication was interrupted; will retry", "err", err)
		}
	}
	_ = await(t.ctx, time.After(pause)) // The callers check the context.
}

// Call implements stream.Peer. It waits while the peer is disconnected or paused, and during a
// clock alarm.
func (t *streams) Call(ctx context.Context, bulk bool, request []byte) (response []byte, err error) {
	if err := t.l.awaitPeer(ctx); err != nil {
		return nil, err
	}
	if bulk {
		response, err = t.l.call(ctx, callStreamBulk, request)
	} else {
		response, err = t.callSource(ctx, request)
	}
	t.l.received.add(len(response))
	return response, err
}

// callSource sends a request that does not read file data. It holds the response back until this
// site's grants allow no more than the peer's did when it responded.
func (t *streams) callSource(ctx context.Context, request []byte) ([]byte, error) {
	// The streams restart when this site discards its changes. The peer's state does not show that,
	// so the first call cannot rely on an earlier round.
	first := !t.narrowed.Load()
	response, state, err := t.l.callMarked(ctx, request)
	if err != nil {
		return nil, err
	}
	if err := t.policies.narrow(ctx, state, first); err != nil {
		return nil, err
	}
	t.narrowed.Store(true)
	return response, nil
}

func (l *leader) awaitPeer(ctx context.Context) error {
	for {
		changed := l.changed.Next()
		if k := l.link.Load(); k != nil {
			if _, err := k.Wait(ctx, func(s link.Status) bool { return s.State == link.Connected }); err != nil {
				return err
			}
			if ok, err := l.mayPull(); ok || err != nil {
				return err
			}
		}
		if err := await(ctx, changed); err != nil {
			return err
		}
	}
}

// mayPull reports whether the applier may ask a connected peer for changes.
func (l *leader) mayPull() (bool, error) {
	if peer := l.observed.peerReport(); peer != nil && peer.paused {
		return false, nil
	}
	if l.observed.clockLead(l.cfg.Now(), 0) == 0 { // The usual case needs no view of the state.
		return true, nil
	}
	own, err := l.ownReport(l.stored.Load())
	return own.clockLead == 0, err
}

// serveStream passes a request to the source, and holds the response back for the bandwidth limit.
func (l *leader) serveStream(ctx context.Context, bulk bool, request []byte) ([]byte, error) {
	s, err := l.activeSettings(ctx)
	if err != nil {
		return nil, err
	}
	stopped := func() error {
		return cfs.Errorf("", cfs.Unavailable, "%s has paused or restarted replication", s.trust.Site())
	}
	t := l.streams.Load()
	if t == nil {
		return nil, stopped()
	}
	ctx, cancel := both(ctx, t.ctx)
	defer cancel()
	var response []byte
	if err = await(ctx, t.ready); err == nil {
		response, err = t.source.Serve(ctx, request)
	}
	if err == nil {
		err = l.throttle.wait(ctx, bulk, len(response), &l.sent)
	}
	if t.ctx.Err() != nil {
		return nil, stopped()
	}
	return response, err
}

// observe records changes that the applier has applied.
func (l *leader) observe(s *settings, e stream.Event) {
	l.observed.succeed()
	l.appliedInodes.WithLabelValues(e.Path).Add(float64(e.Inodes))
	if !l.cfg.NoTraces {
		l.traces.add(s.trust.Peer(), s.trust.Site(), e)
	}
}
