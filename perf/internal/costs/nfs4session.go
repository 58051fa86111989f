package costs

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The operations of RFC 8881 that the driver uses.
const (
	opAccess, opClose, opCommit, opGetAttr, opGetFH      = 3, 4, 5, 9, 10
	opLookup, opOpen, opPutFH, opPutRootFH, opRead       = 15, 18, 22, 24, 25
	opReadDir, opRemove, opRename, opSaveFH, opWrite     = 26, 28, 29, 32, 38
	opExchangeID, opCreateSession, opSequence, opReclaim = 42, 43, 53, 58
)

const (
	// sessionSlots is the number of calls in flight. It covers the blocks of one large call.
	sessionSlots = callBytes / nfsBlockBytes
	// maxOpaque bounds the results other than data.
	maxOpaque = 4096
)

// operation is a part of a COMPOUND.
type operation struct {
	code uint32
	// args are encoded by their type: an int has 32 bits, and a fixed has no length.
	args   []any
	decode func(*xdr.Reader) // of a successful result; nil if that is empty
}

type fixed []byte

func op(code uint32, args ...any) operation { return operation{code: code, args: args} }

func (o operation) then(decode func(*xdr.Reader)) operation {
	o.decode = decode
	return o
}

// skipping sets the size of a result that the caller does not need.
func (o operation) skipping(n int) operation { return o.then(func(r *xdr.Reader) { r.Fixed(n) }) }

func encode(w *xdr.Writer, values ...any) {
	for _, value := range values {
		switch v := value.(type) {
		case int:
			w.Uint32(uint32(v))
		case uint64:
			w.Uint64(v)
		case string:
			w.String(v)
		case []byte:
			w.Opaque(v)
		case fixed:
			w.Fixed(v)
		default:
			encode(w, v.([]any)...)
		}
	}
}

// nfs4Session is the session of an NFSv4.1 client without a back channel.
type nfs4Session struct {
	rpc      *nfsclient.Client
	clientID uint64
	id       fixed
	free     chan slot
}

type slot struct{ id, sequence int }

func newNFS4Session(ctx context.Context, rpc *nfsclient.Client) (*nfs4Session, error) {
	s := &nfs4Session{rpc: rpc, free: make(chan slot, sessionSlots)}
	var sequence int
	err := s.compound(ctx, op(opExchangeID, uint64(1), rand.Text(), 0, 0, 0).then(func(r *xdr.Reader) {
		s.clientID, sequence = r.Uint64(), int(r.Uint32())
		r.Fixed(len(r.Rest()))
	}))
	if err != nil {
		return nil, err
	}
	const messageBytes, cachedBytes, maxOps = nfsBlockBytes + 1024, 4096, 16
	channel := []any{0, messageBytes, messageBytes, cachedBytes, maxOps, sessionSlots, 0}
	err = s.compound(ctx, op(opCreateSession, s.clientID, sequence, 0, channel, channel, 0, 1, 0).then(func(r *xdr.Reader) {
		s.id = append(s.id, r.Fixed(16)...)
		r.Fixed(len(r.Rest()))
	}))
	if err != nil {
		return nil, err
	}
	for id := range sessionSlots {
		s.free <- slot{id: id}
	}
	return s, s.do(ctx, op(opReclaim, 0))
}

// do runs operations in a free slot.
func (s *nfs4Session) do(ctx context.Context, ops ...operation) error {
	slot := <-s.free
	slot.sequence++
	defer func() { s.free <- slot }()
	sequence := op(opSequence, s.id, slot.sequence, slot.id, sessionSlots-1, 0).skipping(36)
	return s.compound(ctx, append([]operation{sequence}, ops...)...)
}

// compound runs operations until one fails. Its error wraps the nfsclient.Status.
func (s *nfs4Session) compound(ctx context.Context, ops ...operation) error {
	const minorVersion = 1
	return s.rpc.Call(ctx, nfsclient.Proc{Prog: 100003, Vers: 4, Number: 1}, func(w *xdr.Writer) {
		encode(w, "", minorVersion, len(ops))
		for _, o := range ops {
			encode(w, int(o.code), o.args)
		}
	}, func(r *xdr.Reader) error {
		status := nfsclient.Status(r.Uint32())
		r.Opaque(maxOpaque) // the tag
		for _, o := range ops[:r.Count(len(ops))] {
			r.Uint32() // the operation
			if r.Uint32() != 0 {
				return fmt.Errorf("NFSv4 operation %d: %w", o.code, status)
			}
			if o.decode != nil {
				o.decode(r)
			}
		}
		if status != 0 {
			return status
		}
		return nil
	})
}
