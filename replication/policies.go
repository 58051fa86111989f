package replication

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/replication/internal/policy"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// firstShared is the epoch of a new pair that shares its policies.
const firstShared repl.PolicyEpoch = 1

// grantFollower is a Site that can store the peer's grants. *raftmeta.Leadership is one.
type grantFollower interface {
	FollowGrant(ctx context.Context, old, next *cfs.Grant) error
}

// policies runs the merger of one pairing. Unlike the streams, it also runs during a pause.
type policies struct {
	*policy.Merger
	l      *leader
	cancel context.CancelFunc
	done   chan struct{}
	// announced is the Summary.Changes that this site's clients know.
	announced atomic.Uint64
}

func (l *leader) startPolicies(s *settings) *policies {
	p := &policies{l: l, done: make(chan struct{})}
	cfg := policy.Config{
		Pairing: s.Pairing, Site: s.trust.Site(), Peer: s.trust.Peer(), State: l.site, IDs: s.translator(), Log: l.cfg.Logger,
		Fetch: p.fetch, PeerLevel: p.peerLevel, SetEpoch: func(e repl.PolicyEpoch) error { return l.raiseEpoch(s.Pairing, e) },
		FollowGrant: func(context.Context, *cfs.Grant, *cfs.Grant) error {
			return cfs.E("store a grant", cfs.Unsupported, nil)
		},
	}
	if site, ok := l.site.(grantFollower); ok {
		cfg.FollowGrant = site.FollowGrant
	}
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(l.ctx)
	p.Merger = policy.NewMerger(cfg)
	go func() {
		defer close(p.done)
		p.Run(ctx)
	}()
	return p
}

func (p *policies) stop() {
	p.cancel()
	<-p.done
}

// fetch implements policy.Config.Fetch.
func (p *policies) fetch(ctx context.Context, request []byte) ([]byte, error) {
	s, peer := p.l.stored.Load(), p.l.observed.peerReport()
	switch {
	case p.l.linkStatus().State != link.Connected:
		return nil, cfs.Errorf("", cfs.Unavailable, "%s is not connected", s.trust.Peer())
	case s.Policies.Shared() && s.stopped():
		return nil, errPolicyPause()
	}
	response, err := p.l.call(ctx, callPolicies, request)
	if errors.Is(err, cfs.Unsupported) && peer != nil {
		err = policy.ErrLevel(s.trust.Peer(), peer.level)
	}
	return response, err
}

// peerLevel implements policy.Config.PeerLevel.
func (p *policies) peerLevel() cfs.Level {
	if peer := p.l.observed.peerReport(); peer != nil {
		return peer.level
	}
	return 0
}

func errPolicyPause() error { return cfs.Errorf("", cfs.Unavailable, "replication is paused or held") }

// raiseEpoch follows a switch at the peer.
func (l *leader) raiseEpoch(pairing uint64, e repl.PolicyEpoch) error {
	return l.update(func(next *settings) error {
		if next.Pairing != pairing {
			return cfs.Errorf("", cfs.Unavailable, "the pairing has changed")
		}
		next.Policies = max(next.Policies, e)
		return nil
	})
}

func (l *leader) servePolicies(ctx context.Context, body []byte) (response []byte, err error) {
	var r policy.Request
	if err := repl.Decode(body, &r); err != nil {
		return nil, err
	}
	switch own, err := l.confirmedReport(ctx); {
	case err != nil:
		return nil, err
	case own.level < cfs.LevelSharedPolicies:
		return nil, policy.ErrLevel(l.stored.Load().trust.Site(), own.level)
	case r.Privileges && own.level < cfs.LevelDurability:
		return nil, cfs.Errorf("", cfs.Unavailable, "the sites have not exchanged their feature levels yet")
	}
	if s := l.stored.Load(); r.Epoch > s.Policies || r.Pairing != s.Pairing {
		if err := l.raiseEpoch(r.Pairing, r.Epoch); err != nil {
			return nil, err
		}
	}
	if s := l.stored.Load(); s.Policies.Shared() && s.stopped() && r.Epoch == s.Policies {
		return nil, errPolicyPause()
	}
	err = l.view(func(local fsm.Replica) { response = policy.Serve(local, &r) })
	return response, err
}

// marked is a response of the source, with the state of its site's policies from after it was made.
type marked struct {
	state    repl.PolicyState
	response []byte
}

// Code implements repl.Message.
func (m *marked) Code(c *repl.Codec) {
	m.state.Code(c)
	c.Bytes(&m.response)
}

func (l *leader) serveMarked(ctx context.Context, request []byte) (_ []byte, err error) {
	m := &marked{}
	if m.response, err = l.serveStream(ctx, false, request); err == nil {
		err = l.view(func(local fsm.Replica) { m.state = local.Policies().State() })
	}
	if err != nil {
		return nil, err
	}
	return repl.Encode(m), nil
}

// callMarked sends a request to the peer's source. It returns the response and the state of the
// peer's policies. The state is nil if the peer's feature level is too low to report it.
func (l *leader) callMarked(ctx context.Context, request []byte) ([]byte, *repl.PolicyState, error) {
	if peer := l.observed.peerReport(); peer == nil || peer.level < cfs.LevelSharedPolicies {
		response, err := l.call(ctx, callStream, request)
		return response, nil, err
	}
	b, err := l.call(ctx, callStreamMarked, request)
	if err != nil {
		return nil, nil, err
	}
	var m marked
	if err := repl.Decode(b, &m); err != nil {
		return nil, nil, err
	}
	return m.response, &m.state, nil
}

// narrow returns when this site's grants allow no more than the peer's did in a state, or at once
// if the sites keep separate policies. It waits for a new round if peer is nil or force is set.
func (p *policies) narrow(ctx context.Context, peer *repl.PolicyState, force bool) (err error) {
	epoch := p.l.stored.Load().Policies
	if peer != nil {
		epoch = max(epoch, peer.Epoch)
	}
	if !epoch.Shared() {
		return nil
	}
	if peer == nil || force {
		_, err = p.Sync(ctx)
	} else {
		err = p.Await(ctx, *peer)
	}
	if errors.Is(err, cfs.Unsupported) {
		return nil // A site that was restored to a lower level still needs the files.
	}
	return err
}

// settled is the result of settle.
type settled struct {
	idle    bool // nothing has changed since the last call
	waiting bool // see policy.Summary
}

// Code implements repl.Message.
func (s *settled) Code(c *repl.Codec) { c.Flags(&s.idle, &s.waiting) }

// settle merges the peer's present policies, and makes this site's clients learn the result.
func (l *leader) settle(ctx context.Context) (settled, error) {
	p := l.policies.Load()
	if p == nil {
		return settled{}, cfs.Errorf("", cfs.Unavailable, "the pairing has changed")
	}
	s, err := p.Sync(ctx)
	idle := s.Changes == p.announced.Load() || !l.stored.Load().Policies.Shared()
	if err == nil && !idle {
		if err = l.site.SyncSessions(ctx); err == nil {
			p.announced.Store(s.Changes)
		}
	}
	return settled{idle, s.Waiting}, err
}

// settlePolicies returns when both sites have merged each other's policies, if they share them.
func (d *drainer) settlePolicies(ctx context.Context) error {
	rounds := 0
	return d.poll(ctx, func() (bool, error) {
		own, peer, err := d.exchange(ctx)
		if err != nil || min(own.level, peer.level) < cfs.LevelSharedPolicies || own.paused || peer.paused {
			return true, err
		}
		here, err := d.settle(ctx)
		if err != nil || !d.stored.Load().Policies.Shared() {
			return true, err
		}
		var there settled
		b, err := d.call(ctx, callSettle, nil)
		if err == nil {
			err = repl.Decode(b, &there)
		}
		if err != nil || here.waiting || there.waiting {
			return false, err
		}
		rounds++
		return here.idle && there.idle || rounds == maxDrainRounds, nil
	})
}

// joiningEpoch returns the first epoch of the site that joins. It takes the peer's, unless it has
// policies of its own: those must not reach the peer's files before an administrator has seen them.
func (l *leader) joiningEpoch() (epoch repl.PolicyEpoch, err error) {
	err = l.view(func(local fsm.Replica) {
		if ps := local.Policies(); local.Level() >= cfs.LevelSharedPolicies && (ps.HasGrants() || len(ps.Limits(cfs.RootIno)) > 0) {
			epoch = firstShared + 1
		}
	})
	return epoch, err
}

// choosePolicies makes the sites share their policies, or keep separate ones.
func (c *command) choosePolicies(next *settings, shared bool) error {
	switch {
	case next.Pairing == 0:
		return errUnpaired()
	case next.Policies.Shared() == shared:
		return nil
	case c.own.level < cfs.LevelSharedPolicies:
		return policy.ErrLevel(next.trust.Site(), c.own.level)
	case c.peer == nil:
		return cfs.Errorf("", cfs.Busy, "%s is not connected, and both sites must switch: start it, and check the conduit", next.trust.Peer())
	case c.peer.level < cfs.LevelSharedPolicies:
		return policy.ErrLevel(next.trust.Peer(), c.peer.level)
	case c.own.paused || c.peer.paused:
		return cfs.Errorf("", cfs.Busy, "replication is paused or held: resume it first")
	}
	next.Policies++
	return nil
}

// refreshPolicies compares the sites' present policies, if that takes little time.
func (l *leader) refreshPolicies(ctx context.Context) {
	if p := l.policies.Load(); p != nil {
		ctx, cancel := context.WithTimeout(ctx, pollTimeout)
		defer cancel()
		_, _ = p.Sync(ctx) // The summary has the error.
	}
}

// describePolicies adds the result of the last comparison to a status.
func (l *leader) describePolicies(s *wirepb.ReplicationStatus) {
	stored, p := l.stored.Load(), l.policies.Load()
	if stored.Pairing == 0 || p == nil {
		return
	}
	if s.Policies = "separate"; stored.Policies.Shared() {
		s.Policies = "shared"
	}
	summary := p.Summary()
	s.PolicyDifferences, s.PolicyDifferenceCount = summary.Differences, uint64(summary.Differing)
	if summary.Problem != nil || !summary.Compared {
		s.PolicyNote = printable.Error(cmp.Or(summary.Problem, errors.New("the comparison has not finished")))
	}
	if summary.Problem != nil && summary.Differing > 0 {
		s.PolicyNote += "; the values of " + s.Peer + " may be out of date"
	}
}
