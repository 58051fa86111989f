package auth

import (
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
)

// KeyOf returns the ID of the peer's key. It is empty on a unix socket and without TLS.
func KeyOf(p *wire.Peer) string {
	if p == nil {
		return ""
	}
	return p.Key
}

// SessionKeys maps each open session to the key that may use it. A leader loads it from the state
// and keeps it current, so that a request needs no state read.
//
// A session has no stored key if it was opened below cfs.LevelLayouts or without a certificate.
// The first key that uses such a session is bound to it until the leader changes.
type SessionKeys struct {
	mu   sync.RWMutex
	keys map[cfs.SessionID]string // "" if not bound yet
}

// NewSessionKeys returns the keys of the given sessions.
func NewSessionKeys(open []fsm.Session) *SessionKeys {
	s := &SessionKeys{keys: make(map[cfs.SessionID]string, len(open))}
	for _, session := range open {
		s.keys[session.ID] = session.Key
	}
	return s
}

// Add records a session that was opened.
func (s *SessionKeys) Add(id cfs.SessionID, key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys[id] = key
}

// Remove deletes a session that has ended.
func (s *SessionKeys) Remove(id cfs.SessionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.keys, id)
}

// Get returns the key of a session, and whether the session is open.
func (s *SessionKeys) Get(id cfs.SessionID) (key string, open bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	key, open = s.keys[id]
	return key, open
}

// Check reports whether a session is open, and returns a permission error if it belongs to a key
// other than the peer's. A peer without a key may use any session: either the cluster has no
// certificates, or the peer can open the socket in a server's private data directory.
func (s *SessionKeys) Check(id cfs.SessionID, p *wire.Peer) (open bool, err error) {
	owner, open := s.Get(id)
	key := KeyOf(p)
	if !open || key == "" {
		return open, nil
	}
	if owner == "" && p.Grant == 0 { // A confined client must not take over a session.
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
