package raftmeta

import (
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
)

// Package node authorizes each wire operation by role. This file authorizes what only the decoded
// request shows: the kind of a query or command operation, and the session that it names.

// mayQuery reports whether a role may send a query. New kinds are for servers and administrators.
func mayQuery(role cfs.Role, kind cfs.QueryKind) bool {
	if role == cfs.RoleStorage || role == cfs.RoleAdmin {
		return true
	}
	switch kind {
	case cfs.QueryStatfs, cfs.QueryMap:
		return true
	case cfs.QueryLookup, cfs.QueryGetAttr, cfs.QueryReadDir, cfs.QueryReadlink, cfs.QueryGetXattr,
		cfs.QueryListXattr, cfs.QueryExtents, cfs.QueryLock, cfs.QueryLookupFold, cfs.QuerySnapshots, cfs.QueryInodes:
		return role.IsClient()
	case cfs.QueryUsage, cfs.QueryConsumers:
		return role == cfs.RoleMonitor
	}
	return false
}

// mayPropose reports whether a role may send an operation in a command.
func mayPropose(role cfs.Role, kind cfs.OpKind) bool {
	trusted := role == cfs.RoleStorage || role == cfs.RoleAdmin
	switch kind.Proposer() {
	case cfs.BySession, cfs.ByAnyPeer:
		switch kind {
		case cfs.OpReplicate, cfs.OpMerge, cfs.OpStage:
			return role == cfs.RoleStorage
		case cfs.OpSwap, cfs.OpRelocate: // The restriper's, which change neither mtime nor the journal.
			return trusted
		}
		return trusted || role.IsClient()
	case cfs.ByConsumer:
		return trusted
	case cfs.ByDeviceOwner, cfs.ByFirstNode:
		return role == cfs.RoleStorage
	}
	return false
}

// checkRole returns a permission error unless the peer's role is allowed or the cluster has no
// certificates.
func (n *Node) checkRole(p *wire.Peer, what string, allowed func(cfs.Role) bool) error {
	if p == nil || p.Role == cfs.RoleNone || allowed(p.Role) || n.Map().TLSOff {
		return nil
	}
	return cfs.Errorf(what, cfs.Denied, "not permitted for a certificate with role %s", p.Role)
}

// authorizeQuery checks the peer's role, and that the session in the query is the peer's.
func (n *Node) authorizeQuery(q *cfs.Query, p *wire.Peer) error {
	if err := n.checkRole(p, q.Kind.String(), func(r cfs.Role) bool { return mayQuery(r, q.Kind) }); err != nil {
		return err
	}
	// In QuerySessions the field is a cursor. Servers forward the queries of their unix sockets.
	if q.Session == 0 || q.Kind == cfs.QuerySessions || keyOf(p) == "" || p.Role == cfs.RoleStorage {
		return nil
	}
	d := n.duties.Load()
	if d == nil {
		return n.notLeader("query")
	}
	_, err := d.keys.check(q.Session, p)
	return err
}

// authorizeOps checks the peer's role against each operation of a command.
func (n *Node) authorizeOps(c *cfs.Command, p *wire.Peer) error {
	for i := range c.Ops {
		kind := c.Ops[i].Kind
		if err := n.checkRole(p, kind.String(), func(r cfs.Role) bool { return mayPropose(r, kind) }); err != nil {
			return err
		}
	}
	return nil
}

// keyOf returns the ID of the peer's key. It is empty on a unix socket and without TLS.
func keyOf(p *wire.Peer) string {
	if p == nil {
		return ""
	}
	return p.Key
}

// sessionKeys maps each open session to the key that may use it. A leader loads it from the state
// and keeps it current, so that a request needs no state read.
//
// A session has no stored key if it was opened below cfs.LevelLayouts or without a certificate.
// The first key that uses such a session is bound to it until the leader changes.
type sessionKeys struct {
	mu   sync.RWMutex
	keys map[cfs.SessionID]string // "" if not bound yet
}

func newSessionKeys(open []fsm.Session) *sessionKeys {
	s := &sessionKeys{keys: make(map[cfs.SessionID]string, len(open))}
	for _, session := range open {
		s.keys[session.ID] = session.Key
	}
	return s
}

// note records sessions that were opened or ended.
func (s *sessionKeys) note(changes []sessionChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range changes {
		if c.ended {
			delete(s.keys, c.id)
		} else {
			s.keys[c.id] = c.key
		}
	}
}

// get returns the key of a session, and whether the session is open.
func (s *sessionKeys) get(id cfs.SessionID) (key string, open bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	key, open = s.keys[id]
	return key, open
}

// check reports whether a session is open, and returns a permission error if it belongs to a key
// other than the peer's. A peer without a key may use any session: either the cluster has no
// certificates, or the peer can open the socket in a server's private data directory.
func (s *sessionKeys) check(id cfs.SessionID, p *wire.Peer) (open bool, err error) {
	owner, open := s.get(id)
	key := keyOf(p)
	if !open || key == "" {
		return open, nil
	}
	if owner == "" {
		s.mu.Lock()
		if owner, open = s.keys[id]; open && owner == "" {
			owner, s.keys[id] = key, key
		}
		s.mu.Unlock()
	}
	if open && owner != key {
		return true, cfs.Errorf("", cfs.Denied, "session %d belongs to another key", id)
	}
	return open, nil
}
