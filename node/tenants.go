package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/ticket"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// rulesEvery is the interval between checks for new access rules, and rulesGap the least time
	// between two that clients cause.
	rulesEvery, rulesGap = time.Second, 20 * time.Millisecond
	// rulesTTL is how long a server without a leader goes on serving confined clients.
	rulesTTL = 30 * time.Second
)

// confinedOps are the requests that a confined client may send.
var confinedOps = map[wire.Op]bool{
	wire.OpEnrol: true, wire.OpPutShard: true, wire.OpGetShard: true, wire.OpDeleteShards: true, wire.OpReportShard: true,
	wire.OpCommand: true, wire.OpQuery: true, wire.OpHeartbeat: true, wire.OpWatch: true, wire.OpWaitLock: true,
	wire.OpSlow: true, wire.OpKeys: true, wire.OpHello: true, wire.OpPing: true,
}

// accessRules is a server's copy of the grants and rate limits. It is immutable.
type accessRules struct {
	version uint64
	askedAt time.Time // when the leader was asked for them
	tickets map[cfs.GrantID]ticket.Issuer
	grants  map[cfs.GrantID]*throttle // of those with a limit
	clients map[string]*throttle
}

// tenantGuard follows the access rules, and admits the requests of confined and limited clients.
type tenantGuard struct {
	fetch   func(ctx context.Context, known uint64) (*wirepb.AccessRules, error)
	version func() uint64 // of the rules, according to the map
	cut     func(gone func(*wire.Peer) error)

	fetching chan struct{} // a mutex
	rules    atomic.Pointer[accessRules]
}

func newTenantGuard(n *Node) *tenantGuard {
	g := &tenantGuard{
		fetching: make(chan struct{}, 1),
		version:  func() uint64 { return n.raft.Map().Access.Version },
		cut:      func(gone func(*wire.Peer) error) { n.server.Cut(gone) },
		fetch: func(ctx context.Context, known uint64) (*wirepb.AccessRules, error) {
			var reply wirepb.KeysReply
			err := n.leader.call(ctx, wire.OpKeys, &wirepb.Keys{Action: wirepb.Keys_ACCESS, KnownAccessVersion: known}, &reply)
			return reply.Access, err
		},
	}
	g.rules.Store(&accessRules{})
	return g
}

// run keeps the rules current, once the cluster has any.
func (g *tenantGuard) run(ctx context.Context) {
	ctxtime.Every(ctx, rulesEvery, func(time.Time) {
		if g.version() != 0 || g.rules.Load().version != 0 {
			_ = g.Refresh(ctx) // The heartbeat logs the loss of the leader.
		}
	})
}

// Refresh implements store.Tickets. Concurrent callers share a request.
func (g *tenantGuard) Refresh(ctx context.Context) error {
	start := time.Now()
	select {
	case g.fetching <- struct{}{}:
		defer func() { <-g.fetching }()
	case <-ctx.Done():
		return cfs.ContextError(ctx, "fetch the grants")
	}
	old := g.rules.Load()
	if old.askedAt.After(start) {
		return nil
	}
	ctxtime.Sleep(ctx, rulesGap-min(rulesGap, time.Since(old.askedAt)))
	next := *old
	next.askedAt = time.Now()
	m, err := g.fetch(ctx, old.version)
	if err == nil && m != nil {
		err = next.update(m)
	}
	if err != nil {
		return cfs.Errorf("fetch the grants", cfs.Unavailable, "%v", err)
	}
	if g.rules.Store(&next); m != nil {
		g.cut(func(p *wire.Peer) error {
			if old.check(p) != nil { // Its grant may be newer than these rules.
				return nil
			}
			return next.check(p)
		})
	}
	return nil
}

// update replaces the rules, but keeps the state of their throttles.
func (r *accessRules) update(m *wirepb.AccessRules) (err error) {
	grants, clients := r.grants, r.clients
	r.version, r.tickets, r.grants, r.clients = m.Version, map[cfs.GrantID]ticket.Issuer{}, map[cfs.GrantID]*throttle{}, map[string]*throttle{}
	for _, rule := range m.Grants {
		id := cfs.GrantID(rule.Id)
		if r.tickets[id], err = ticket.NewIssuer(rule.TicketKey); err != nil {
			return err
		}
		if rule.Limit != nil {
			r.grants[id] = grants[id].withLimit(rule.Limit)
		}
	}
	for _, rule := range m.Clients {
		r.clients[string(rule.Key)] = clients[string(rule.Key)].withLimit(rule.Limit)
	}
	return nil
}

// check refuses a peer whose grant is not among the rules.
func (r *accessRules) check(p *wire.Peer) error {
	if _, ok := r.tickets[p.Grant]; !ok && p.Grant != 0 {
		return cfs.Errorf("certificate", cfs.Denied, "its grant was removed")
	}
	return nil
}

// Valid implements store.Tickets.
func (g *tenantGuard) Valid(grant cfs.GrantID, stripe cfs.StripeID, t []byte) bool {
	r := g.rules.Load()
	issuer, ok := r.tickets[grant]
	return ok && time.Since(r.askedAt) < rulesTTL && issuer.Valid(stripe, t)
}

// admit refuses a confined peer unless its grant is known to exist.
func (g *tenantGuard) admit(ctx context.Context, p *wire.Peer) error {
	if r := g.rules.Load(); p.Grant == 0 || r.check(p) == nil && time.Since(r.askedAt) < rulesTTL {
		return nil
	}
	if err := g.Refresh(ctx); err != nil {
		return err
	}
	return g.rules.Load().check(p)
}

// throttles returns those that apply to a peer. Either may be nil.
func (g *tenantGuard) throttles(p *wire.Peer) (t throttles) {
	if r := g.rules.Load(); p.Role.IsClient() {
		t = throttles{r.grants[p.Grant], r.clients[p.Key]}
	}
	return t
}
