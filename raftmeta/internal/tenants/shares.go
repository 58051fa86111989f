package tenants

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ratelimit"
	"github.com/claudefs/claudefs/wire"
)

const (
	// demandTTL is how long the demand of a silent session counts.
	demandTTL = 2 * time.Second
	// shareTTL is how long the shares are reused.
	shareTTL = 200 * time.Millisecond
)

// subject is what a rate limit applies to: a grant or a key.
type subject struct {
	grant cfs.GrantID
	key   string
}

// demand is the last report of a session.
type demand struct {
	cfs.RateLimit
	at time.Time
}

// pool is the sessions that share a limit.
type pool struct {
	limit, share cfs.RateLimit
	demands      map[cfs.SessionID]demand
}

// shares divides each rate limit among its sessions.
type shares struct {
	mu        sync.Mutex
	pools     map[subject]*pool
	dividedAt time.Time
}

// Share records the demand of a peer's session, and returns the rates that it may use.
func (s *Service) Share(p *wire.Peer, id cfs.SessionID, wanted cfs.RateLimit) (cfs.RateLimit, error) {
	if p == nil || !p.Role.IsClient() || s.log.Map().Access.Version == 0 {
		return cfs.RateLimit{}, nil
	}
	r, err := s.rules()
	if err != nil {
		return cfs.RateLimit{}, err
	}
	share := s.shares.report(subject{key: p.Key}, r.limits[p.Key], id, wanted)
	if g := r.gates[p.Grant]; g != nil {
		if share.Ops != 0 {
			wanted.Ops = min(wanted.Ops, share.Ops)
		}
		if share.Bytes != 0 {
			wanted.Bytes = min(wanted.Bytes, share.Bytes)
		}
		other := s.shares.report(subject{grant: p.Grant}, g.grant.Limit, id, wanted)
		share = cfs.RateLimit{Ops: stricter(share.Ops, other.Ops), Bytes: stricter(share.Bytes, other.Bytes)}
	}
	return share, nil
}

// stricter returns the lower of two limits, of which 0 is none.
func stricter(a, b uint64) uint64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

func (s *shares) report(of subject, limit cfs.RateLimit, id cfs.SessionID, wanted cfs.RateLimit) cfs.RateLimit {
	if limit == (cfs.RateLimit{}) {
		return limit
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pools == nil {
		s.pools = map[subject]*pool{}
	}
	p, now := s.pools[of], time.Now()
	if p == nil {
		p = &pool{demands: map[cfs.SessionID]demand{}}
		s.pools[of] = p
	}
	if p.demands[id] = (demand{wanted, now}); p.limit != limit {
		p.limit = limit
		p.divide(now)
	}
	if now.Sub(s.dividedAt) > shareTTL {
		s.dividedAt = now
		maps.DeleteFunc(s.pools, func(_ subject, p *pool) bool { return !p.divide(now) })
	}
	return p.share
}

// divide computes the share, and reports whether any session is left.
func (p *pool) divide(now time.Time) bool {
	maps.DeleteFunc(p.demands, func(_ cfs.SessionID, d demand) bool { return now.Sub(d.at) > demandTTL })
	var ops, bytes []uint64
	for _, d := range p.demands {
		ops, bytes = append(ops, d.Ops), append(bytes, d.Bytes)
	}
	p.share = cfs.RateLimit{Ops: ratelimit.FairShare(p.limit.Ops, ops), Bytes: ratelimit.FairShare(p.limit.Bytes, bytes)}
	return len(p.demands) > 0
}

// waiting returns the number of sessions that want more than their share of a limit.
func (s *shares) waiting(of subject) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range cmp.Or(s.pools[of], &pool{}).demands {
		if max(d.Ops, d.Bytes) == ratelimit.Unbounded && time.Since(d.at) <= demandTTL {
			n++
		}
	}
	return n
}
