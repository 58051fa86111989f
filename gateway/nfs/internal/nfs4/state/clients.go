package state

import (
	"crypto/sha256"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// maxNameBytes bounds the names of clients and lock owners that are kept to describe them.
const maxNameBytes = 128

// OwnerID is the digest of the string by which a client or an open owner identifies itself.
type OwnerID [sha256.Size]byte

// Principal is the sender of a request.
type Principal struct{ Flavor, UID uint32 }

// Client is one incarnation of a client.
type Client struct {
	ID       uint64
	owner    OwnerID
	verifier uint64 // changes when the client restarts
	name     string

	// Guarded by Table.mu.
	principal       Principal
	confirmed       bool
	removed         bool
	renewed         time.Time
	requests        int    // in progress
	createSeq       uint32 // of the last CREATE_SESSION
	created         *Created
	sessions        []*Session
	states          map[[12]byte]stateful
	opens, revoked  int
	reclaimComplete bool
	record          *Record // nil until the first open
	failedDevices   map[proto.DeviceID]time.Time
}

// Exchanged is the result of ExchangeID.
type Exchanged struct {
	ClientID  uint64
	CreateSeq uint32 // for the next CREATE_SESSION
	Confirmed bool
}

// ExchangeID finds or adds a client, by the cases of RFC 8881, section 18.35.4.
func (t *Table) ExchangeID(name []byte, verifier uint64, p Principal, update bool) (Exchanged, nfsstat.Status) {
	owner := OwnerID(sha256.Sum256(name))
	t.mu.Lock()
	defer t.mu.Unlock()
	switch c := t.confirmed[owner]; {
	case update && c == nil:
		return Exchanged{}, nfsstat.ErrNoEnt
	case update && c.principal != p:
		return Exchanged{}, nfsstat.ErrPerm
	case update && c.verifier != verifier:
		return Exchanged{}, nfsstat.ErrNotSame
	case c == nil:
	case c.principal == p && c.verifier == verifier:
		return Exchanged{c.ID, c.createSeq + 1, true}, nfsstat.OK
	case c.principal == p: // The client has restarted. Its state stays until CreateSession.
	case c.busy():
		return Exchanged{}, nfsstat.ErrClidInUse
	default:
		t.removeClient(c)
	}
	if c := t.unconfirmed[owner]; c != nil {
		t.removeClient(c)
	}
	if len(t.clients) >= MaxClients && !t.evictUnconfirmed() {
		return Exchanged{}, nfsstat.ErrDelay
	}
	t.lastID++
	c := &Client{
		ID: uint64(t.boot)<<32 + t.lastID, owner: owner, verifier: verifier, principal: p,
		name: string(name[:min(len(name), maxNameBytes)]), renewed: t.cfg.Now(), states: map[[12]byte]stateful{},
	}
	t.clients[c.ID], t.unconfirmed[owner] = c, c
	return Exchanged{ClientID: c.ID, CreateSeq: 1}, nfsstat.OK
}

func (c *Client) busy() bool { return len(c.sessions) > 0 || len(c.states) > 0 }

// evictUnconfirmed removes the oldest client that never had a session, and reports whether there
// was one.
func (t *Table) evictUnconfirmed() bool {
	var oldest *Client
	for _, c := range t.unconfirmed {
		if oldest == nil || c.ID < oldest.ID {
			oldest = c
		}
	}
	if oldest != nil {
		t.removeClient(oldest)
	}
	return oldest != nil
}

// confirm makes c replace the earlier incarnation of its owner.
func (t *Table) confirm(c *Client) {
	if old := t.confirmed[c.owner]; old != nil {
		t.removeClient(old)
	}
	delete(t.unconfirmed, c.owner)
	t.confirmed[c.owner], c.confirmed = c, true
}

// DestroyClient removes a client that has neither sessions nor state.
func (t *Table) DestroyClient(id uint64) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch c := t.clients[id]; {
	case c == nil:
		return nfsstat.ErrStaleClientID
	case c.busy():
		return nfsstat.ErrClientIDBusy
	default:
		t.removeClient(c)
		return nfsstat.OK
	}
}

func (t *Table) removeClient(c *Client) {
	for len(c.sessions) > 0 {
		t.removeSession(c.sessions[0])
	}
	for _, s := range c.states {
		if o, ok := s.(*open); ok {
			t.removeOpen(o) // Locks and layouts go with their opens.
		}
	}
	if c.record != nil {
		t.recordsVersion++
	}
	if c.confirmed {
		delete(t.confirmed, c.owner)
	} else {
		delete(t.unconfirmed, c.owner)
	}
	delete(t.clients, c.ID)
	c.removed = true
}
