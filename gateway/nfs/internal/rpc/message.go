package rpc

import (
	"errors"
	"fmt"
	"math"

	"github.com/claudefs/claudefs/internal/xdr"
)

// The authentication flavors.
const (
	AuthNone = 0
	AuthSys  = 1
)

// The values of StatusError.Status for an accepted call.
const (
	success      = 0
	ProgUnavail  = 1
	ProgMismatch = 2
	ProcUnavail  = 3
	GarbageArgs  = 4
	SystemErr    = 5
)

// The values of StatusError.Status for a denied call.
const (
	RPCMismatch = 0
	AuthError   = 1
)

const (
	rpcVersion = 2

	msgCall, msgReply      = 0, 1
	msgAccepted, msgDenied = 0, 1

	authBadCred, authBadVerf = 1, 3

	maxAuthBytes   = 400
	maxMachineName = 255
	maxGroups      = 16
	nobody         = 65534
)

// Errors that a Handler may return.
var (
	// ErrProcUnavail replies that the program has no such procedure.
	ErrProcUnavail = errors.New("unknown RPC procedure")
	// ErrDrop sends no reply.
	ErrDrop = errors.New("RPC reply dropped")
)

// StatusError is a reply that carries no results.
type StatusError struct {
	Denied bool
	Status uint32
}

// Error describes the status.
func (e StatusError) Error() string {
	names := []string{"success", "program unavailable", "program version mismatch",
		"procedure unavailable", "malformed arguments", "system error"}
	if e.Denied {
		names = []string{"RPC version mismatch", "authentication failed"}
	}
	if e.Status >= uint32(len(names)) {
		return fmt.Sprintf("RPC call failed with status %d", e.Status)
	}
	return "RPC call failed: " + names[e.Status]
}

// Cred is the identity that a caller claims. With AuthNone, both IDs are 65534.
type Cred struct {
	Flavor   uint32
	Machine  string
	UID, GID uint32
	Groups   []uint32 // read-only, and valid after the call
}

// ReadAuthSys decodes the parameters of AUTH_SYS.
func ReadAuthSys(r *xdr.Reader) Cred {
	id := func() uint32 {
		if v := r.Uint32(); v != math.MaxUint32 { // -1 is not a valid owner.
			return v
		}
		return nobody
	}
	r.Uint32() // stamp
	c := Cred{Flavor: AuthSys, Machine: r.String(maxMachineName), UID: id(), GID: id()}
	if n := r.Count(maxGroups); n > 0 {
		c.Groups = make([]uint32, n)
		for i := range c.Groups {
			c.Groups[i] = id()
		}
	}
	return c
}

// credCache remembers the latest AUTH_SYS credential, so that a run of calls by one user does not
// allocate.
type credCache struct {
	encoded string // without the stamp
	cred    Cred
}

func (cc *credCache) decode(flavor uint32, body []byte) (_ Cred, ok bool) {
	switch {
	case flavor == AuthNone:
		return Cred{UID: nobody, GID: nobody}, true
	case flavor != AuthSys || len(body) <= 4:
		return Cred{}, false
	case string(body[4:]) != cc.encoded:
		r := xdr.NewReader(body)
		cred := ReadAuthSys(&r)
		if r.Err() != nil {
			return Cred{}, false
		}
		cc.encoded, cc.cred = string(body[4:]), cred
	}
	return cc.cred, true
}

// decodeHeader decodes a call message up to its arguments and writes the header of the reply. If
// it returns false, the reply is complete and rejects the call.
func (c *Call) decodeHeader(message []byte, creds *credCache) bool {
	c.Size, c.Args = len(message), xdr.NewReader(message)
	r := &c.Args
	c.XID = r.Uint32()
	r.Uint32() // The transport has checked the message type.
	c.Reply.B = c.smallReply[:markBytes]
	c.put(c.XID, msgReply)

	version := r.Uint32()
	if r.Err() == nil && version != rpcVersion {
		c.put(msgDenied, RPCMismatch, rpcVersion, rpcVersion)
		return false
	}
	c.Prog, c.Vers, c.Proc = r.Uint32(), r.Uint32(), r.Uint32()
	if r.Err() != nil {
		c.put(msgAccepted, AuthNone, 0, GarbageArgs)
		return false
	}
	var ok bool
	if c.Cred, ok = creds.decode(r.Uint32(), r.Opaque(maxAuthBytes)); !ok || r.Err() != nil {
		c.put(msgDenied, AuthError, authBadCred)
		return false
	}
	r.Uint32()
	if r.Opaque(maxAuthBytes); r.Err() != nil {
		c.put(msgDenied, AuthError, authBadVerf)
		return false
	}
	c.put(msgAccepted, AuthNone, 0, success)
	return true
}

func (c *Call) put(words ...uint32) {
	for _, v := range words {
		c.Reply.Uint32(v)
	}
}

// fail replaces the results of an accepted call with an error status.
func (c *Call) fail(status uint32) {
	c.Reply.Truncate(ReplyHeaderBytes - 4)
	c.Reply.Uint32(status)
}

// encodeCall returns a call message, preceded by room for the record mark.
func encodeCall(xid, prog, vers, proc uint32, cred Cred, args []byte) []byte {
	w := xdr.Writer{B: make([]byte, markBytes, 128+len(args))}
	for _, v := range [...]uint32{xid, msgCall, rpcVersion, prog, vers, proc, cred.Flavor} {
		w.Uint32(v)
	}
	length := w.Placeholder()
	if cred.Flavor == AuthSys {
		w.Uint32(0) // stamp
		w.String(cred.Machine)
		w.Uint32(cred.UID)
		w.Uint32(cred.GID)
		w.Uint32(uint32(len(cred.Groups)))
		for _, gid := range cred.Groups {
			w.Uint32(gid)
		}
		w.SetUint32(length, uint32(w.Len()-length-4))
	}
	w.Uint32(AuthNone)
	w.Uint32(0)
	return append(w.B, args...)
}

// decodeReply returns the results in a reply message. body follows the XID and the message type.
func decodeReply(body []byte) ([]byte, error) {
	r := xdr.NewReader(body)
	e := StatusError{Denied: r.Bool()}
	if !e.Denied {
		r.Uint32()
		r.Opaque(maxAuthBytes)
	}
	switch e.Status = r.Uint32(); {
	case r.Err() != nil:
		return nil, r.Err()
	case e != StatusError{}:
		return nil, e
	}
	return r.Rest(), nil
}
