package state

import (
	"crypto/rand"
	"slices"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// The limits of sessions. The reply caches take at most MaxSlots times MaxCachedBytes, 32 MiB.
const (
	MaxClientSessions = 16
	MaxSessionSlots   = 64
	MaxSlots          = 16384
	MaxCachedBytes    = 2048
	MaxOps            = 64 // in a COMPOUND

	// A new session gets at most this fraction of the free slots, not counting a reserve of one for
	// each possible client.
	slotShare = 128
	// minMessageBytes is the size of a message that holds only SEQUENCE.
	minMessageBytes = 80
)

// BackChannel is the server's means to call a client. The table only stores it.
type BackChannel interface {
	// Up reports whether the channel has a connection.
	Up() bool
	// Expected reports whether the client has ever given it a connection.
	Expected() bool
}

// Session is a session of a client.
type Session struct {
	ID     proto.SessionID
	Client *Client
	Fore   proto.Channel
	Back   BackChannel

	slots []slot // guarded by Table.mu
}

// slot holds the last request that a client has sent on it.
type slot struct {
	seq        uint32
	used, busy bool
	signature  Signature
	reply      []byte // empty if it was too large to cache
}

// Created is the result of CreateSession.
type Created struct {
	ID         proto.SessionID
	Flags      uint32
	Fore, Back proto.Channel
}

// CreateSession adds a session to a client, and confirms the client. want holds the flags and the
// limits that the server offers; the table may lower the latter. A retry gets the first result.
func (t *Table) CreateSession(clientID uint64, seq uint32, p Principal, want Created, back BackChannel) (Created, nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.clients[clientID]
	switch {
	case c == nil:
		return Created{}, nfsstat.ErrStaleClientID
	case !c.confirmed && c.principal != p:
		return Created{}, nfsstat.ErrClidInUse
	case seq == c.createSeq && c.created != nil:
		return *c.created, nfsstat.OK
	case seq != c.createSeq+1:
		return Created{}, nfsstat.ErrSeqMisordered
	case tooSmall(want.Fore) || tooSmall(want.Back):
		return Created{}, nfsstat.ErrTooSmall
	case len(c.sessions) >= MaxClientSessions || t.slots >= MaxSlots:
		return Created{}, nfsstat.ErrNoSpc
	}
	if !c.confirmed {
		t.confirm(c)
	}
	fore := &want.Fore
	fore.Slots = min(max(fore.Slots, 1), MaxSessionSlots, uint32(max((MaxSlots-MaxClients-t.slots)/slotShare, 1)))
	fore.CachedBytes, fore.Ops = min(fore.CachedBytes, MaxCachedBytes), min(fore.Ops, MaxOps)
	rand.Read(want.ID[:])
	s := &Session{ID: want.ID, Client: c, Fore: *fore, Back: back, slots: make([]slot, fore.Slots)}
	t.sessions[s.ID], c.sessions = s, append(c.sessions, s)
	t.slots += len(s.slots)
	c.createSeq, c.created, c.renewed = seq, &want, t.cfg.Now()
	return want, nfsstat.OK
}

func tooSmall(c proto.Channel) bool { return min(c.RequestBytes, c.ReplyBytes) < minMessageBytes }

// Session returns the session with an ID, or nil.
func (t *Table) Session(id proto.SessionID) *Session {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sessions[id]
}

// CallbackSession returns a session of the client whose back channel is up, or nil.
func (t *Table) CallbackSession(c *Client) *Session {
	t.mu.Lock()
	defer t.mu.Unlock()
	return c.callbackSession()
}

func (c *Client) callbackSession() *Session {
	for _, s := range slices.Backward(c.sessions) {
		if s.Back.Up() {
			return s
		}
	}
	return nil
}

// DestroySession removes a session. Its client keeps its state.
func (t *Table) DestroySession(id proto.SessionID) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		return nfsstat.ErrBadSession
	}
	t.removeSession(s)
	return nfsstat.OK
}

func (t *Table) removeSession(s *Session) {
	delete(t.sessions, s.ID)
	t.slots -= len(s.slots)
	s.Client.sessions = slices.DeleteFunc(s.Client.sessions, func(o *Session) bool { return o == s })
}

// Signature tells a retry from another request with the same sequence number.
type Signature struct {
	Principal Principal
	Ops       uint32
	SecondOp  proto.Op
}

// Request describes a COMPOUND that starts with SEQUENCE.
type Request struct {
	Session   proto.SessionID
	Seq, Slot uint32
	Cache     bool // the client demands that the reply be cached
	Signature Signature
	// Bytes is the size of the request, and ReplyBytes that of the reply up to the end of SEQUENCE.
	Bytes, ReplyBytes int
}

// Admission is the result of Begin.
type Admission struct {
	Session *Session
	Flags   uint32 // the status flags of SEQUENCE
	// Retry means that the request has already run. Reply is a copy of its reply, if that is cached.
	Retry bool
	Reply []byte
}

// Begin renews a client's lease and occupies a slot. Unless it fails or detects a retry, the caller
// must call End.
func (t *Table) Begin(r Request) (Admission, nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[r.Session]
	if s == nil {
		return Admission{}, nfsstat.ErrBadSession
	}
	if st := s.checkLimits(&r); st != nfsstat.OK {
		return Admission{}, st
	}
	t.checkClusterSession()
	a, sl := Admission{Session: s, Flags: s.flags()}, &s.slots[r.Slot]
	switch retry := sl.used && r.Seq == sl.seq; {
	case retry && sl.busy:
		return Admission{}, nfsstat.ErrDelay
	case retry && sl.signature != r.Signature:
		return Admission{}, nfsstat.ErrSeqFalseRetry
	case retry:
		a.Retry, a.Reply = true, slices.Clone(sl.reply)
	case r.Seq != sl.seq+1:
		return Admission{}, nfsstat.ErrSeqMisordered
	case sl.busy: // The client has abandoned the previous request.
		return Admission{}, nfsstat.ErrDelay
	default:
		*sl = slot{seq: r.Seq, used: true, busy: true, signature: r.Signature, reply: sl.reply[:0]}
		s.Client.requests++
	}
	s.Client.renewed = t.cfg.Now()
	return a, nfsstat.OK
}

func (s *Session) checkLimits(r *Request) nfsstat.Status {
	switch {
	case r.Slot >= s.Fore.Slots:
		return nfsstat.ErrBadSlot
	case r.Signature.Ops > s.Fore.Ops:
		return nfsstat.ErrTooManyOps
	case r.Bytes > int(s.Fore.RequestBytes):
		return nfsstat.ErrReqTooBig
	}
	return s.CheckReply(r.ReplyBytes, r.Cache)
}

// CheckReply reports whether a reply of this size is within the session's limits.
func (s *Session) CheckReply(bytes int, cache bool) nfsstat.Status {
	switch {
	case bytes > int(s.Fore.ReplyBytes):
		return nfsstat.ErrRepTooBig
	case cache && bytes > int(s.Fore.CachedBytes):
		return nfsstat.ErrRepTooBigToCache
	}
	return nfsstat.OK
}

func (s *Session) flags() (flags uint32) {
	if s.Client.revoked > 0 {
		flags |= proto.SeqStateRevoked
	}
	if s.Back.Expected() && !s.Back.Up() {
		if flags |= proto.SeqSessionPathDown; s.Client.callbackSession() == nil {
			flags |= proto.SeqPathDown
		}
	}
	return flags
}

// End frees a slot. It caches a copy of every reply that fits, whether or not the client has asked.
func (t *Table) End(s *Session, slotID uint32, reply []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sl := &s.slots[slotID]
	if sl.busy = false; len(reply) <= MaxCachedBytes {
		if len(reply) > cap(sl.reply) {
			sl.reply = nil // Appending could double the capacity.
		}
		sl.reply = append(sl.reply, reply...)
	}
	s.Client.requests--
	s.Client.renewed = t.cfg.Now()
}
