package nfsclient

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"

	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	// maxReply bounds a reply: 1 MiB of data and its headers, with room to spare.
	maxReply     = 2 << 20
	lastFragment = 1 << 31
	maxAuthBytes = 400
)

// Cred is an AUTH_SYS credential. The zero value is root.
type Cred struct {
	UID, GID uint32
	Groups   []uint32
}

// RPCError is the accept_stat of a call that has no results, or Denied.
type RPCError uint32

// The values of RPCError.
const (
	ProgUnavail RPCError = iota + 1
	ProgMismatch
	ProcUnavail
	GarbageArgs
	SystemErr
	Denied
)

// Error implements error.
func (e RPCError) Error() string { return fmt.Sprintf("RPC error %d", uint32(e)) }

// Client makes calls as one user.
type Client struct {
	conn *conn
	cred Cred
	xid  uint32 // 0: each call gets a new one
}

type conn struct {
	nc      net.Conn
	buffers sync.Pool // of *[]byte, for replies
	writing sync.Mutex
	done    chan struct{}
	err     error // set before done is closed

	mu      sync.Mutex
	lastXID uint32
	pending map[uint32]*pendingCall
}

// Dial connects to a TCP address. The client acts as root.
func Dial(ctx context.Context, addr string) (*Client, error) {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return New(nc), nil
}

// New returns a client that acts as root on an existing connection, which it takes over.
func New(nc net.Conn) *Client {
	c := &conn{nc: nc, done: make(chan struct{}), lastXID: rand.Uint32(), pending: map[uint32]*pendingCall{}}
	c.buffers.New = func() any { return new([]byte) }
	go func() {
		c.err = fmt.Errorf("connection to %s lost: %w", nc.RemoteAddr(), c.readReplies())
		close(c.done)
	}()
	return &Client{conn: c}
}

// As returns a client that acts as another user on the same connection.
func (c *Client) As(cred Cred) *Client { return &Client{c.conn, cred, c.xid} }

// WithXID returns a client whose calls all have one XID, so that a repeated call is a
// retransmission. It makes one call at a time.
func (c *Client) WithXID(xid uint32) *Client { return &Client{c.conn, c.cred, xid} }

// Close closes the connection. Calls in progress fail.
func (c *Client) Close() error {
	err := c.conn.nc.Close()
	<-c.conn.done
	return err
}

// pendingCall is a call that waits for its reply.
type pendingCall struct {
	sink  []byte // receives the data of a READ reply directly
	sunk  int    // bytes in sink, which the reply then lacks
	reply chan *[]byte
}

func (c *conn) readReplies() error {
	r := bufio.NewReader(c.nc)
	for {
		head, err := r.Peek(8)
		if err != nil {
			return err
		}
		mark, call := binary.BigEndian.Uint32(head), c.take(binary.BigEndian.Uint32(head[4:]))
		buf := c.buffers.Get().(*[]byte)
		if call != nil && call.sink != nil && mark > lastFragment|uint32(r.Size()) {
			err = readInto(r, int(mark&^lastFragment), buf, call)
		} else {
			err = readRecord(r, buf)
		}
		if err != nil {
			return err
		}
		if call != nil {
			call.reply <- buf
		}
	}
}

// readInto reads a long READ reply of one fragment, and its data straight into the call's sink.
func readInto(r *bufio.Reader, length int, buf *[]byte, call *pendingCall) error {
	const maxHeader = 4 + 24 + maxAuthBytes + 104
	head, err := r.Peek(maxHeader)
	if err != nil {
		return err
	}
	in := xdr.NewReader(head[4+12:]) // after the XID and the types of the message and reply
	in.Uint32()
	in.Opaque(maxAuthBytes)
	in.Fixed(8) // the statuses of RPC and NFS
	readPostOp(&in)
	in.Fixed(8) // count and EOF
	n, end := int(in.Uint32()), len(head)-len(in.Rest())
	if in.Err() != nil || n > len(call.sink) || end-4+n+xdr.Pad(n) != length {
		return readRecord(r, buf)
	}
	*buf = append(append((*buf)[:0], head[4:end-4]...), 0, 0, 0, 0)
	_, _ = r.Discard(end) // Peek has buffered them.
	if call.sunk, err = io.ReadFull(r, call.sink[:n]); err == nil {
		_, err = r.Discard(xdr.Pad(n))
	}
	return err
}

func readRecord(r *bufio.Reader, buf *[]byte) error {
	for length, last := 0, false; !last; {
		p, err := r.Peek(4)
		if err != nil {
			return err
		}
		mark := binary.BigEndian.Uint32(p)
		end := length + int(mark&^lastFragment)
		if end > maxReply {
			return errors.New("the reply is too large")
		}
		if end > cap(*buf) {
			*buf = append(make([]byte, 0, end), (*buf)[:length]...)
		}
		*buf = (*buf)[:end]
		_, _ = r.Discard(4) // Peek has buffered them.
		if _, err := io.ReadFull(r, (*buf)[length:]); err != nil {
			return err
		}
		length, last = end, mark&lastFragment != 0
	}
	return nil
}

// expect registers a call under xid, or under a new XID if that is 0.
func (c *conn) expect(xid uint32, call *pendingCall) uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	for xid == 0 {
		c.lastXID++
		xid = c.lastXID
	}
	call.reply = make(chan *[]byte, 1)
	c.pending[xid] = call
	return xid
}

func (c *conn) take(xid uint32) *pendingCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.pending[xid]
	delete(c.pending, xid)
	return call
}

// Proc identifies a remote procedure.
type Proc struct{ Prog, Vers, Number uint32 }

// Call calls any procedure. encode appends the arguments, and decode reads the results, which are
// valid only until it returns. Either may be nil.
func (c *Client) Call(ctx context.Context, p Proc, encode func(*xdr.Writer), decode func(*xdr.Reader) error) error {
	return c.call(ctx, p, encode, nil, new(pendingCall), decode)
}

// call is like Call, and sends payload after the arguments without copying it.
func (c *Client) call(ctx context.Context, p Proc, encode func(*xdr.Writer), payload []byte, call *pendingCall, decode func(*xdr.Reader) error) error {
	xid := c.conn.expect(c.xid, call)
	defer c.conn.take(xid)
	w := c.header(xid, p)
	if encode != nil {
		encode(w)
	}
	if err := c.conn.send(ctx, w, payload); err != nil {
		return err
	}
	var buf *[]byte
	select {
	case buf = <-call.reply:
	case <-ctx.Done():
		if call.sink != nil && c.conn.take(xid) == nil && len(call.reply) == 0 {
			_ = c.Close() // The sink must not change after the call has returned.
		}
		return ctx.Err()
	case <-c.conn.done:
		if len(call.reply) == 0 {
			return c.conn.err
		}
		buf = <-call.reply
	}
	defer c.conn.buffers.Put(buf)
	return decodeReply(*buf, decode)
}

func (c *Client) header(xid uint32, p Proc) *xdr.Writer {
	const call, rpcVersion, authSys = 0, 2, 1
	w := &xdr.Writer{B: make([]byte, 4, 256)}
	put(w, xid, call, rpcVersion, p.Prog, p.Vers, p.Number, authSys)
	length := w.Placeholder()
	w.Uint32(0) // stamp
	w.String("nfsclient")
	put(w, c.cred.UID, c.cred.GID, uint32(len(c.cred.Groups)))
	put(w, c.cred.Groups...)
	w.SetUint32(length, uint32(w.Len()-length-4))
	put(w, 0, 0) // no verifier
	return w
}

func put(w *xdr.Writer, values ...uint32) {
	for _, v := range values {
		w.Uint32(v)
	}
}

// send writes a record. If ctx ends during a large write, the connection is closed.
func (c *conn) send(ctx context.Context, w *xdr.Writer, payload []byte) (err error) {
	pad := xdr.Pad(len(payload))
	w.SetUint32(0, lastFragment|uint32(w.Len()-4+len(payload)+pad))
	if err := ctx.Err(); err != nil {
		return err
	}
	c.writing.Lock()
	defer c.writing.Unlock()
	if len(payload) == 0 {
		_, err = c.nc.Write(w.B)
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = c.nc.Close() })()
	parts := net.Buffers{w.B, payload, make([]byte, pad)}
	_, err = parts.WriteTo(c.nc)
	return err
}

func decodeReply(reply []byte, decode func(*xdr.Reader) error) (err error) {
	r := xdr.NewReader(reply)
	r.Fixed(8) // XID and message type
	if r.Bool() {
		return Denied
	}
	r.Uint32()
	r.Opaque(maxAuthBytes)
	if status := r.Uint32(); status != 0 {
		return RPCError(status)
	}
	if decode != nil {
		err = decode(&r)
	}
	if r.Err() != nil || decode != nil && len(r.Rest()) > 0 {
		return fmt.Errorf("invalid reply: %w", xdr.ErrMalformed)
	}
	return err
}
