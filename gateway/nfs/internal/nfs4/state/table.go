package state

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// The limits of a table.
const (
	MaxClients = 4096
	// MaxStates bounds the stateids of all clients, each of which takes less than 1 KiB, and
	// MaxClientStates those of one client.
	MaxStates       = 1 << 17
	MaxClientStates = MaxStates / 2
)

// Config configures a Table.
type Config struct {
	Now func() time.Time
	// ClusterSession returns the gateway's session with the cluster, which holds all locks.
	ClusterSession func() cfs.SessionID
	// Lease is how long a silent client keeps its state.
	Lease time.Duration
	// Records are the clients that had state before a restart. They may reclaim it during Grace.
	Records []Record
	Grace   time.Duration
}

// Table is the state of all clients of one server.
type Table struct {
	cfg  Config
	boot uint32 // distinguishes the IDs of this table from those before a restart

	mu             sync.Mutex
	lastID         uint64
	clients        map[uint64]*Client
	confirmed      map[OwnerID]*Client
	unconfirmed    map[OwnerID]*Client
	sessions       map[proto.SessionID]*Session
	slots, states  int
	files          map[cfs.Ino]*file
	locks          map[lockKey]*Lock
	deadLocks      map[*Lock]struct{}
	layouts        map[*Layout]struct{}
	clusterSession cfs.SessionID

	reclaimers     map[OwnerID]Record // the grace period lasts while there are any
	graceEnd       time.Time
	recordsVersion uint64
}

// New returns an empty table, which is in its grace period if cfg has records.
func New(cfg Config) *Table {
	t := &Table{
		cfg: cfg, boot: rand.Uint32() | 1, clusterSession: cfg.ClusterSession(),
		clients: map[uint64]*Client{}, confirmed: map[OwnerID]*Client{}, unconfirmed: map[OwnerID]*Client{},
		sessions: map[proto.SessionID]*Session{}, files: map[cfs.Ino]*file{},
		locks: map[lockKey]*Lock{}, deadLocks: map[*Lock]struct{}{}, layouts: map[*Layout]struct{}{},
		reclaimers: map[OwnerID]Record{}, graceEnd: cfg.Now().Add(cfg.Grace),
	}
	for _, r := range cfg.Records {
		t.reclaimers[r.Owner] = r
	}
	return t
}

// Stats counts the contents of a table.
type Stats struct {
	Clients, Sessions, Opens, Locks, Layouts int
	Reclaimers                               int // clients for which the grace period waits
}

// Stats returns the current counts.
func (t *Table) Stats() Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := Stats{
		Clients: len(t.confirmed), Sessions: len(t.sessions), Locks: len(t.locks),
		Layouts: len(t.layouts), Reclaimers: len(t.reclaimers),
	}
	for _, c := range t.confirmed {
		s.Opens += c.opens
	}
	return s
}

// Expire removes the clients whose leases have run out, and returns the names of those that had
// state. It also ends the grace period when its time is up.
func (t *Table) Expire() (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Now()
	if len(t.reclaimers) > 0 && !now.Before(t.graceEnd) {
		clear(t.reclaimers)
		t.recordsVersion++
	}
	for _, c := range t.clients {
		if c.requests == 0 && now.Sub(c.renewed) > t.cfg.Lease {
			if len(c.states) > 0 {
				names = append(names, c.name)
			}
			t.removeClient(c)
		}
	}
	t.checkClusterSession()
	return names
}

// entry is the part that opens, locks and layouts have in common.
type entry struct {
	id      proto.StateID
	holder  *holder
	revoked bool
}

// stateful is an *open, a *Lock or a *Layout.
type stateful interface{ base() *entry }

func (e *entry) base() *entry { return e }

// bump counts a change of the state, and returns the new stateid.
func (e *entry) bump() proto.StateID {
	e.id.Seq = max(e.id.Seq+1, 1)
	return e.id
}

// checkRoom reports whether a client may have another stateid.
func (t *Table) checkRoom(c *Client) nfsstat.Status {
	switch {
	case c.removed:
		return nfsstat.ErrExpired
	case t.states >= MaxStates || len(c.states) >= MaxClientStates:
		return nfsstat.ErrNoSpc
	}
	return nfsstat.OK
}

func (t *Table) addState(h *holder, s stateful) {
	e := s.base()
	e.holder = h
	t.lastID++
	binary.BigEndian.PutUint32(e.id.Other[:], t.boot)
	binary.BigEndian.PutUint64(e.id.Other[4:], t.lastID)
	h.client.states[e.id.Other] = s
	t.states++
}

func (t *Table) removeState(e *entry) {
	c := e.holder.client
	delete(c.states, e.id.Other)
	t.states--
	if e.revoked {
		c.revoked--
	}
}

// find returns the state that a stateid names. It checks that the state belongs to ino, unless that
// is 0.
func (t *Table) find(c *Client, ino cfs.Ino, id proto.StateID) (stateful, nfsstat.Status) {
	s := c.states[id.Other]
	if s == nil {
		return nil, nfsstat.ErrBadStateID
	}
	e := s.base()
	_, isLayout := s.(*Layout) // Layout operations run in parallel, so they may lag.
	switch age := int32(e.id.Seq - id.Seq); {
	case ino != 0 && e.holder.file.ino != ino:
		return nil, nfsstat.ErrBadStateID
	case e.revoked:
		return nil, nfsstat.ErrAdminRevoked
	case id.Seq != 0 && age < 0:
		return nil, nfsstat.ErrBadStateID
	case id.Seq != 0 && age > 0 && !isLayout:
		return nil, nfsstat.ErrOldStateID
	}
	return s, nfsstat.OK
}

// findAs is like find, but also checks the kind of the state.
func (t *Table) findAs[T stateful](c *Client, ino cfs.Ino, id proto.StateID) (T, nfsstat.Status) {
	s, st := t.find(c, ino, id)
	typed, ok := s.(T)
	if st == nfsstat.OK && !ok {
		st = nfsstat.ErrBadStateID
	}
	return typed, st
}

// Test returns the status that the use of a stateid would have.
func (t *Table) Test(c *Client, id proto.StateID) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, st := t.find(c, 0, id)
	return st
}

// Free removes a lock stateid that has been revoked or has no locks.
func (t *Table) Free(c *Client, id proto.StateID) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, st := t.find(c, 0, id); st != nfsstat.OK && st != nfsstat.ErrAdminRevoked {
		return st
	}
	l, ok := c.states[id.Other].(*Lock)
	if !ok || !l.revoked && (len(l.ranges) > 0 || l.busy) {
		return nfsstat.ErrLocksHeld
	}
	t.removeLock(l)
	return nfsstat.OK
}
