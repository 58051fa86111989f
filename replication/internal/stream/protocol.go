package stream

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// The limits of a request.
const (
	// maxView bounds the inodes, and the names, of one describe request.
	maxView = 4096
	// maxReadExtents bounds the extents of one read request. Their bytes are at most client.MaxPut.
	maxReadExtents = 256
)

// verb says what a request asks for. The numbers are stable.
type verb uint8

// Each line says which fields of the request the verb reads, and which of the response it sets.
const (
	// verbStatus: status.
	verbStatus verb = iota + 1
	// verbPull waits for the next records of a subscription {stream, subscription, seq, position:
	// where the subscription starts}: records and more, or gap.
	verbPull
	// verbAck says that the entries below a position are merged {stream, position}.
	verbAck
	// verbBegin makes the outbox record, for a sync: status.
	verbBegin
	// verbScan lists the inodes from ino on that changed after a log index {stream, ino, index,
	// position: the least log index}: inos, passed and next, or gap.
	verbScan
	// verbDescribe returns one view of inodes and names {index: the least log index, inos, have: the
	// content that the caller has of each, places, ino: a file to pin}: inodes, inos: one for each
	// place.
	verbDescribe
	// verbExtents lists a file's extents from an offset on {ino, have: the version, position}:
	// extents, more. It is cfs.Stale if the content has changed and is not pinned.
	verbExtents
	// verbRead returns the bytes of extents {extents, hash}: dataMark and the bytes, or an empty
	// response if hash is their SHA-256.
	verbRead
	// verbUnpin ends the pin.
	verbUnpin
	// verbConflicts lists conflicts {last: the one before the first}: conflicts, none after the last.
	verbConflicts
	// verbOrigins does nothing. A source that knows it accepts request.withOrigins.
	verbOrigins
)

// dataMark starts a response that is only file data.
const dataMark = 0

type request struct {
	verb              verb
	pairing, stream   uint64
	subscription, seq uint64
	position, index   uint64
	ino               cfs.Ino
	inos              []cfs.Ino
	have              []cfs.Version
	places            []repl.Place
	extents           []cfs.Extent
	hash              []byte
	last              *repl.Conflict
	// withOrigins asks for response.origins.
	withOrigins bool
}

// Code implements repl.Message.
func (r *request) Code(c *repl.Codec) {
	repl.Uint(c, &r.verb)
	for _, v := range [...]*uint64{&r.pairing, &r.stream, &r.subscription, &r.seq, &r.position, &r.index} {
		repl.Uint(c, v)
	}
	repl.Uint(c, &r.ino)
	c.Inos(&r.inos)
	repl.List(c, &r.have, func(v *cfs.Version, c *repl.Codec) { c.Version(v) })
	repl.List(c, &r.places, func(p *repl.Place, c *repl.Codec) {
		repl.Uint(c, &p.Dir)
		c.String(&p.Name)
	})
	c.Extents(&r.extents)
	c.Bytes(&r.hash)
	repl.Optional(c, &r.last, (*repl.Conflict).Code)
	c.Extension(func() bool { return r.withOrigins }, func() { c.Flags(&r.withOrigins) })
}

type response struct {
	// kind and text are the error, if the request failed.
	kind cfs.Kind
	text string

	// gap means that the outbox does not continue at the caller's position.
	gap, more bool
	status    *repl.Status
	records   [][]byte
	inos      []cfs.Ino
	passed    uint64
	next      cfs.Ino
	inodes    []repl.Inode
	extents   []cfs.Extent
	conflicts []repl.Conflict
	// origins describes the stripes in records, inodes and extents that are copies.
	origins []repl.Provenance

	data []byte // after dataMark; not a part of the encoding
}

// Code implements repl.Message.
func (r *response) Code(c *repl.Codec) {
	repl.Uint(c, &r.kind)
	c.String(&r.text)
	c.Flags(&r.gap, &r.more)
	repl.Optional(c, &r.status, (*repl.Status).Code)
	repl.List(c, &r.records, func(b *[]byte, c *repl.Codec) { c.Bytes(b) })
	c.Inos(&r.inos)
	repl.Uint(c, &r.passed)
	repl.Uint(c, &r.next)
	repl.List(c, &r.inodes, (*repl.Inode).Code)
	c.Extents(&r.extents)
	repl.List(c, &r.conflicts, (*repl.Conflict).Code)
	c.Extension(func() bool { return len(r.origins) > 0 }, func() { repl.List(c, &r.origins, (*repl.Provenance).Code) })
}

// peerError is a failure that the peer's Source has reported, as opposed to one of the transport.
type peerError struct{ error }

func (e peerError) Unwrap() error { return e.error }

// call sends a request, and returns the response and its size.
func call(ctx context.Context, peer Peer, req *request) (*response, int, error) {
	b, err := peer.Call(ctx, req.verb == verbRead, repl.Encode(req))
	if err != nil {
		return nil, 0, err
	}
	resp := &response{}
	if len(b) > 0 && b[0] == dataMark {
		resp.data = b[1:]
	} else if err := repl.Decode(b, resp); err != nil {
		return nil, len(b), peerError{err}
	}
	switch {
	case resp.kind != cfs.KindOK && !resp.kind.Valid():
		err = cfs.Errorf("", cfs.BadRequest, "the other site reports the unknown error %d", resp.kind)
	case resp.kind != cfs.KindOK:
		err = cfs.Errorf("", resp.kind, "at the other site: %.300q", resp.text)
	case resp.status == nil && (req.verb == verbStatus || req.verb == verbBegin):
		err = cfs.Errorf("", cfs.BadRequest, "the other site's response has no status")
	default:
		return resp, len(b), nil
	}
	return nil, len(b), peerError{err}
}

// fromPeer reports whether the peer itself has refused a request.
func fromPeer(err error) bool {
	_, ok := errors.AsType[peerError](err)
	return ok
}
