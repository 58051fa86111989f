package nfs4

import (
	"cmp"
	"context"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	// maxMessageBytes bounds a request and a reply: the largest I/O and the operations around it.
	maxMessageBytes = maxIOBytes + 4096
	// sequenceReplyBytes is the size of the results of SEQUENCE.
	sequenceReplyBytes = 36
	// maxTestedStateIDs bounds the arguments of TEST_STATEID.
	maxTestedStateIDs = 256
)

// The kinds of state protection. Those other than protectNone need RPCSEC_GSS.
const (
	protectNone = iota
	protectMachine
	protectSSV
)

// The channels of BIND_CONN_TO_SESSION.
const (
	bindFore       = 1
	bindBack       = 2
	bindBoth       = 3
	bindBackOrBoth = 7
)

func (c *compound) principal() state.Principal {
	return state.Principal{Flavor: c.call.Cred.Flavor, UID: c.call.Cred.UID}
}

func (c *compound) exchangeID(context.Context) nfsstat.Status {
	r, w := c.args, c.res
	verifier, owner, flags := r.Uint64(), r.Opaque(proto.MaxOpaque), r.Uint32()
	switch r.Uint32() {
	case protectNone:
	case protectMachine:
		return nfsstat.ErrInval
	case protectSSV:
		return nfsstat.ErrEncrAlgUnsupp
	default:
		r.Fail()
	}
	for range r.Count(1) { // the implementation's domain, name and date
		r.Opaque(proto.MaxOpaque)
		r.Opaque(proto.MaxOpaque)
		r.Fixed(12)
	}
	if r.Err() != nil || flags&^proto.ExchangeArgFlags != 0 {
		return cmp.Or(c.decoded(), nfsstat.ErrInval)
	}
	e, st := c.table.ExchangeID(owner, verifier, c.principal(), flags&proto.ExchangeUpdate != 0)
	if st != nfsstat.OK {
		return st
	}
	if flags = proto.ExchangeNonPNFS; c.cfg.Devices != nil {
		flags = proto.ExchangePNFSMDS
	}
	if e.Confirmed {
		flags |= proto.ExchangeConfirmed
	}
	w.Uint64(e.ClientID)
	w.Uint32(e.CreateSeq)
	w.Uint32(flags)
	w.Uint32(protectNone)
	w.Uint64(0)                     // the owner's minor ID
	w.Opaque(c.records.identity[:]) // its major ID
	w.Opaque(c.records.identity[:]) // the scope
	w.Uint32(0)                     // no implementation ID
	return nfsstat.OK
}

func (c *compound) createSession(context.Context) nfsstat.Status {
	r, w := c.args, c.res
	clientID, seq, flags := r.Uint64(), r.Uint32(), r.Uint32()
	want := state.Created{Fore: proto.ReadChannel(r), Back: proto.ReadChannel(r)}
	target := readCallbackTarget(r)
	if r.Err() != nil || flags&^proto.SessionArgFlags != 0 {
		return cmp.Or(c.decoded(), nfsstat.ErrInval)
	}
	want.Fore.RequestBytes = min(want.Fore.RequestBytes, maxMessageBytes)
	want.Fore.ReplyBytes = min(want.Fore.ReplyBytes, maxMessageBytes)
	want.Back.Slots = min(want.Back.Slots, 1)
	back := newBackChannel(c.minor, target)
	if want.Flags = flags & proto.SessionBackChannel; want.Flags != 0 {
		back.conn.Store(c.call.Conn)
	}
	created, st := c.table.CreateSession(clientID, seq, c.principal(), want, back)
	if st != nfsstat.OK {
		return st
	}
	w.Fixed(created.ID[:])
	w.Uint32(seq)
	w.Uint32(created.Flags)
	created.Fore.Write(w)
	created.Back.Write(w)
	return nfsstat.OK
}

// readCallbackTarget decodes a callback program and the credentials that it accepts, of which it
// picks the first that does not need RPCSEC_GSS.
func readCallbackTarget(r *xdr.Reader) *callbackTarget {
	const maxFlavors = 16
	t := &callbackTarget{program: r.Uint32()}
	found := false
	for range r.Count(maxFlavors) {
		var cred rpc.Cred
		switch r.Uint32() {
		case proto.AuthNone:
		case proto.AuthSys:
			cred = rpc.ReadAuthSys(r)
		case proto.AuthGSS:
			r.Uint32()
			r.Opaque(proto.MaxOpaque)
			r.Opaque(proto.MaxOpaque)
			continue
		default:
			r.Fail()
		}
		if !found {
			t.cred, found = cred, true
		}
	}
	return t
}

func (c *compound) sequence(context.Context) nfsstat.Status {
	r, w := c.args, c.res
	req := state.Request{Session: proto.ReadID(r), Seq: r.Uint32(), Slot: r.Uint32()}
	r.Uint32() // the highest slot in use
	if req.Cache = r.Bool(); r.Err() != nil {
		return nfsstat.ErrBadXDR
	}
	next := *r
	req.Signature = state.Signature{Principal: c.principal(), Ops: uint32(c.count), SecondOp: proto.Op(next.Uint32())}
	req.Bytes, req.ReplyBytes = c.call.Size, c.replyBytes()+sequenceReplyBytes
	a, st := c.table.Begin(req)
	if st != nfsstat.OK {
		return st
	}
	c.session, c.client, c.request = a.Session, a.Session.Client, req
	if c.retry, c.cached = a.Retry, a.Reply; c.retry {
		c.metrics.retries.Inc()
	}
	highest := a.Session.Fore.Slots - 1
	w.Fixed(req.Session[:])
	for _, v := range [...]uint32{req.Seq, req.Slot, highest, highest, a.Flags} {
		w.Uint32(v)
	}
	return nfsstat.OK
}

func (c *compound) bindConn(context.Context) nfsstat.Status {
	id, direction := proto.ReadID(c.args), c.args.Uint32()
	c.args.Bool() // RDMA mode
	session := c.table.Session(id)
	switch {
	case c.args.Err() != nil:
		return nfsstat.ErrBadXDR
	case c.count > 1:
		return nfsstat.ErrNotOnlyOp
	case session == nil:
		return nfsstat.ErrBadSession
	case direction == bindBackOrBoth:
		direction = bindBoth
	case direction < bindFore || direction > bindBoth:
		return nfsstat.ErrInval
	}
	// Without state protection, any connection may use the fore channel.
	if direction&bindBack != 0 {
		backOf(session).conn.Store(c.call.Conn)
	}
	c.res.Fixed(id[:])
	c.res.Uint32(direction)
	c.res.Bool(false)
	return nfsstat.OK
}

func (c *compound) backchannelCtl(context.Context) nfsstat.Status {
	if target := readCallbackTarget(c.args); c.args.Err() == nil {
		backOf(c.session).target.Store(target)
	}
	return c.decoded()
}

func (c *compound) destroySession(context.Context) nfsstat.Status {
	switch id := proto.ReadID(c.args); {
	case c.args.Err() != nil:
		return nfsstat.ErrBadXDR
	case c.session != nil && c.session.ID == id && c.index != c.count-1:
		return nfsstat.ErrNotOnlyOp
	default:
		return c.table.DestroySession(id)
	}
}

func (c *compound) destroyClientID(context.Context) nfsstat.Status {
	id := c.args.Uint64()
	if c.args.Err() != nil {
		return nfsstat.ErrBadXDR
	}
	return c.table.DestroyClient(id)
}

func (c *compound) reclaimComplete(context.Context) nfsstat.Status {
	switch oneFS := c.args.Bool(); {
	case c.args.Err() != nil:
		return nfsstat.ErrBadXDR
	case !oneFS:
		return c.table.ReclaimComplete(c.client)
	case !c.current.valid():
		return nfsstat.ErrNoFileHandle
	}
	return nfsstat.OK // File systems do not migrate, so none has a grace period of its own.
}

func (c *compound) testStateID(context.Context) nfsstat.Status {
	n := c.args.Count(maxTestedStateIDs)
	c.res.Uint32(uint32(n))
	for range n {
		c.res.Uint32(uint32(c.table.Test(c.client, proto.ReadStateID(c.args))))
	}
	return c.decoded()
}

func (c *compound) freeStateID(context.Context) nfsstat.Status {
	id := c.readStateID()
	if c.args.Err() != nil {
		return nfsstat.ErrBadXDR
	}
	return c.table.Free(c.client, id)
}

// readStateID decodes a stateid, and substitutes the current one if the client asks for that.
func (c *compound) readStateID() proto.StateID {
	id := proto.ReadStateID(c.args)
	if id == proto.CurrentStateID() && c.current.stateID != (proto.StateID{}) {
		return c.current.stateID
	}
	return id
}

// writeStateID appends a stateid to the results, and makes it the current one.
func (c *compound) writeStateID(id proto.StateID) {
	id.Write(c.res)
	c.current.stateID = id
}
