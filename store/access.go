package store

import (
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
)

// maxCachedSessions bounds sessionKeys, at about 100 bytes for each entry.
const maxCachedSessions = 16384

// sessionKeys caches the key that owns each session, so that only a session's first put to this
// node needs a query.
type sessionKeys struct {
	mu   sync.RWMutex
	keys map[cfs.SessionID]string
}

func (c *sessionKeys) get(id cfs.SessionID) string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.keys[id]
}

// bind records and returns a session's owner: the key that the leader reported, or if there is
// none, the first key that used the session on this node.
func (c *sessionKeys) bind(id cfs.SessionID, reported, user string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil || len(c.keys) >= maxCachedSessions {
		c.keys = map[cfs.SessionID]string{}
	}
	if reported != "" {
		c.keys[id] = reported
	} else if c.keys[id] == "" {
		c.keys[id] = user
	}
	return c.keys[id]
}

// restricted reports whether a peer may change only the shards of its own sessions.
func restricted(p *wire.Peer) bool { return p != nil && p.Role.IsClient() && p.Key != "" }

// checkOwner returns a permission error if a session belongs to a key other than the peer's. It
// returns false if the session is not open.
func (s *Store) checkOwner(ctx context.Context, p *wire.Peer, id cfs.SessionID) (open bool, err error) {
	if s.owners.get(id) == p.Key {
		return true, nil
	}
	a, err := s.askLeader(ctx, &cfs.Query{Kind: cfs.QuerySessions, Session: id - 1, Limit: 1})
	if err != nil || len(a.Sessions) == 0 || a.Sessions[0].ID != id {
		return false, err
	}
	if p.Grant != 0 && a.Sessions[0].Key == "" || s.owners.bind(id, a.Sessions[0].Key, p.Key) != p.Key {
		return true, cfs.Errorf("", cfs.Denied, "session %d belongs to another client", id)
	}
	return true, nil
}

// authorizePut reports whether to store a shard of the stripe. A put for a session that is not open
// is acknowledged and dropped: its stripe can never be committed, and the client learns that from
// the commit, whereas it would retry a failed put forever.
func (s *Store) authorizePut(ctx context.Context, p *wire.Peer, stripe cfs.StripeID) (store bool, err error) {
	if !restricted(p) {
		return true, nil
	}
	return s.checkOwner(ctx, p, stripe.Session)
}

// authorizeDelete returns the keys to delete. It rejects a client's request if any shard belongs to
// another client's session or to a committed stripe.
func (s *Store) authorizeDelete(ctx context.Context, p *wire.Peer, d *device, keys []nvme.Key) ([]nvme.Key, error) {
	const op = "delete"
	if !restricted(p) {
		return keys, nil
	}
	if len(keys) > cfs.MaxFates {
		return nil, cfs.Errorf(op, cfs.BadRequest, "too many keys: %d (limit %d)", len(keys), cfs.MaxFates)
	}
	var present []nvme.Key
	var refs []cfs.StripeRef
	for _, key := range keys {
		switch open, err := s.checkOwner(ctx, p, key.Stripe.Session); {
		case err != nil:
			return nil, err
		case !open:
			return nil, cfs.Errorf(op, cfs.Denied, "the session of stripe %v is not open", key.Stripe)
		}
		if rec, ok := d.log.Has(key); ok {
			present, refs = append(present, key), append(refs, cfs.StripeRef{PG: rec.PG, Stripe: key.Stripe})
		}
	}
	if len(present) == 0 {
		return nil, nil
	}
	a, err := s.askLeader(ctx, &cfs.Query{Kind: cfs.QueryFates, Stripes: refs})
	if err != nil {
		return nil, err
	}
	if len(a.Fates) != len(refs) {
		return nil, cfs.Errorf(op, cfs.Unavailable, "the leader returned %d results for %d stripes", len(a.Fates), len(refs))
	}
	if i := slices.Index(a.Fates, cfs.FateLive); i >= 0 {
		return nil, cfs.Errorf(op, cfs.Denied, "stripe %v is already committed", refs[i].Stripe)
	}
	return present, nil
}

// Tickets verifies the tickets of confined clients.
type Tickets interface {
	// Valid reports whether a ticket is known to be valid. It does not block.
	Valid(grant cfs.GrantID, stripe cfs.StripeID, ticket []byte) bool
	// Refresh fetches the current keys.
	Refresh(context.Context) error
}

// mayRead reports whether a peer is known to have access to a stripe.
func (s *Store) mayRead(p *wire.Peer, stripe cfs.StripeID, ticket []byte) bool {
	return p == nil || p.Grant == 0 || s.cfg.Tickets != nil && s.cfg.Tickets.Valid(p.Grant, stripe, ticket)
}

// authorizeRead returns cfs.NotFound for an invalid ticket, so that the client fetches its extents
// again and blames no device.
func (s *Store) authorizeRead(ctx context.Context, p *wire.Peer, stripe cfs.StripeID, ticket []byte) error {
	if s.mayRead(p, stripe, ticket) {
		return nil
	}
	if s.cfg.Tickets != nil {
		if err := s.cfg.Tickets.Refresh(ctx); err != nil || s.mayRead(p, stripe, ticket) {
			return err
		}
	}
	return cfs.Errorf("", cfs.NotFound, "the request has no valid ticket for stripe %v", stripe)
}

// askLeader runs a query on behalf of a client's request. Every failure is cfs.Unavailable, so that
// the client retries and does not mistake it for a fault of its own.
func (s *Store) askLeader(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	a, err := s.cfg.Ask(ctx, q)
	if err == nil && a.Kind != cfs.KindOK {
		err = a.Kind
	}
	if err != nil {
		return nil, cfs.Errorf("authorize the request", cfs.Unavailable, "%v", err)
	}
	return a, nil
}
