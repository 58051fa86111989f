package nfs4

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

var errNoBackChannel = errors.New("the client has no back channel")

// callbackTarget is the RPC program that a client serves, and the credentials that it expects.
type callbackTarget struct {
	program uint32
	cred    rpc.Cred
}

// backChannel carries a session's callbacks, one at a time. It implements state.BackChannel.
type backChannel struct {
	minor  uint32                   // the session's minor version
	conn   atomic.Pointer[rpc.Conn] // the last one bound
	target atomic.Pointer[callbackTarget]

	slot   chan struct{} // a lock that guards the fields below
	seq    uint32        // of the last call that the client is known to have accepted
	unsure bool          // it may have accepted the next one too
}

func newBackChannel(minor uint32, target *callbackTarget) *backChannel {
	b := &backChannel{minor: minor, slot: make(chan struct{}, 1)}
	b.target.Store(target)
	return b
}

func backOf(s *state.Session) *backChannel { return s.Back.(*backChannel) }

// Expected implements state.BackChannel.
func (b *backChannel) Expected() bool { return b.conn.Load() != nil }

// Up implements state.BackChannel.
func (b *backChannel) Up() bool {
	conn := b.conn.Load()
	if conn == nil {
		return false
	}
	select {
	case <-conn.Done():
		return false
	default:
		return true
	}
}

// callback sends one operation to a client, and returns its status. ctx must have a deadline.
func (s *Server) callback(ctx context.Context, c *state.Client, op proto.Op, args []byte) (nfsstat.Status, error) {
	session := s.table.CallbackSession(c)
	if session == nil {
		return 0, errNoBackChannel
	}
	b := backOf(session)
	select {
	case b.slot <- struct{}{}:
		defer func() { <-b.slot }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	// After a lost reply, the client may take this call for a retry. The next number is right if it
	// has seen the lost call, and is rejected without harm if it has not.
	if b.unsure {
		if st, err := b.send(ctx, session.ID, b.seq+2, op, args); err != nil || st != nfsstat.ErrSeqMisordered {
			return st, err
		}
	}
	return b.send(ctx, session.ID, b.seq+1, op, args)
}

func (b *backChannel) send(ctx context.Context, id proto.SessionID, seq uint32, op proto.Op, args []byte) (nfsstat.Status, error) {
	var w xdr.Writer
	// An empty tag, the minor version, an unused identifier and the number of operations.
	for _, v := range [...]uint32{0, b.minor, 0, 2, uint32(proto.CBSequence)} {
		w.Uint32(v)
	}
	w.Fixed(id[:])
	// Slot 0, which is also the highest, no caching and no referring calls.
	for _, v := range [...]uint32{seq, 0, 0, 0, 0, uint32(op)} {
		w.Uint32(v)
	}
	w.Fixed(args)
	target := b.target.Load()
	reply, err := b.conn.Load().Call(ctx, target.program, proto.CallbackVersion, proto.ProcCompound, target.cred, w.B)
	if err != nil {
		if b.unsure = true; seq == b.seq+2 {
			b.seq++
		}
		return 0, err
	}
	r := xdr.NewReader(reply)
	st := nfsstat.Status(r.Uint32())
	r.Opaque(maxTagBytes)
	if r.Uint32() > 0 && proto.Op(r.Uint32()) == proto.CBSequence && nfsstat.Status(r.Uint32()) == nfsstat.OK {
		b.seq, b.unsure = seq, false
	}
	return st, r.Err()
}
