package rpc

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/gateway/internal/contact"
)

// readBufferBytes is the size of a connection's read buffer. Large payloads bypass it.
const readBufferBytes = 16 << 10

// ErrClosed is returned for a call on a connection or server that has been closed.
var ErrClosed = errors.New("RPC connection closed")

// Conn is a stream connection. It is safe for concurrent use.
type Conn struct {
	server        *Server
	nc            net.Conn
	remote, local netip.AddrPort
	ctx           context.Context // ends when the connection closes
	cancel        context.CancelFunc
	calls         *contact.Conn // the context of handlers

	slots             share
	requests, replies allocator

	// Times in ticks of the server's clock. The first two are 0 while no transfer is under way.
	readingSince, writingSince, lastRecord atomic.Int64

	// Owned by the goroutine that reads.
	records recordReader
	head    [8]byte // XID and message type
	creds   credCache

	// Owned by the goroutine that has set flushing.
	batch          []outgoing
	vector, unsent net.Buffers

	mu       sync.Mutex
	queue    []outgoing
	flushing bool
	nextXID  uint32
	pending  map[uint32]chan []byte // outgoing calls by XID
}

// outgoing is a record to send.
type outgoing struct {
	record []byte
	call   *Call // that it replies to, or nil
}

func newConn(s *Server, nc net.Conn) *Conn {
	c := &Conn{
		server: s, nc: nc, remote: addrPort(nc.RemoteAddr()), local: addrPort(nc.LocalAddr()),
		slots:    s.slots.share(1, MaxConnCalls),
		requests: allocator{s.requests.share(MaxRecord, s.requests.size), &s.buffers},
		replies:  allocator{s.replies.share(MaxRecord, s.replies.size), &s.buffers},
		records:  recordReader{r: bufio.NewReaderSize(nc, readBufferBytes)},
		nextXID:  rand.Uint32(), pending: map[uint32]chan []byte{},
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.calls = s.cfg.Contact.Accept(s.ctx, c.closeSocket)
	c.lastRecord.Store(s.ticks.Load())
	return c
}

// addrPort converts a TCP or UDP address. It returns the zero value for any other.
func addrPort(a net.Addr) netip.AddrPort {
	if ip, ok := a.(interface{ AddrPort() netip.AddrPort }); ok {
		return unmap(ip.AddrPort())
	}
	return netip.AddrPort{}
}

func unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// Done returns a channel that is closed when the connection is.
func (c *Conn) Done() <-chan struct{} { return c.ctx.Done() }

func (c *Conn) isClosed() bool { return c.ctx.Err() != nil }

// Close closes the connection. The contexts of its calls end, and their replies are lost.
func (c *Conn) Close() {
	c.closeSocket()
	c.calls.End()
}

// closeSocket makes readRecords return, after which the server calls Close.
func (c *Conn) closeSocket() {
	c.cancel()
	_ = c.nc.Close() // It fails only if the connection is already closed.
}

// readRecords runs until the connection fails.
func (c *Conn) readRecords() error {
	for {
		if err := c.records.next(); err != nil {
			return err
		}
		c.lastRecord.Store(c.server.ticks.Load())
		n, err := c.read(c.head[:])
		switch kind := binary.BigEndian.Uint32(c.head[4:]); {
		case err != nil:
		case n < len(c.head) || kind > msgReply:
			err = errNotRPC
		case kind == msgCall:
			err = c.readCall()
		default:
			err = c.readReply()
		}
		if err != nil {
			return err
		}
	}
}

// read reads from the current record. The time that it takes counts as a stall.
func (c *Conn) read(p []byte) (int, error) {
	c.readingSince.Store(c.server.ticks.Load())
	defer c.readingSince.Store(0)
	return c.records.read(p)
}

// readCall reads the rest of a call and starts to serve it.
func (c *Conn) readCall() (err error) {
	if err := c.slots.acquire(c.ctx, 1, true); err != nil {
		return err
	}
	call := c.server.calls.Get().(*Call)
	call.Conn, call.From, call.To = c, c.remote, c.local
	message := call.smallRequest[:]
	if size := c.records.bound(); size > len(message) {
		if call.request, err = c.requests.take(c.ctx, size, true); err != nil {
			c.server.finish(call)
			return err
		}
		message = call.request.bytes
	}
	head := copy(message, c.head[:])
	n, err := c.read(message[head:])
	if err != nil {
		c.server.finish(call)
		return err
	}
	call.accepted = call.decodeHeader(message[:head+n], &c.creds)
	c.server.dispatch(call)
	return nil
}

// readReply reads the rest of a reply, and discards it unless a call is waiting for it.
func (c *Conn) readReply() error {
	waiter := c.takePending(binary.BigEndian.Uint32(c.head[:]))
	if waiter == nil {
		return c.records.discard()
	}
	body := make([]byte, c.records.bound()-len(c.head))
	n, err := c.read(body)
	if err == nil {
		waiter <- body[:n]
	}
	return err
}

func (c *Conn) takePending(xid uint32) chan []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	waiter := c.pending[xid]
	delete(c.pending, xid)
	return waiter
}

// Call calls a procedure of the peer and returns the encoded results. If the peer rejects the call,
// the error is a StatusError.
func (c *Conn) Call(ctx context.Context, prog, vers, proc uint32, cred Cred, args []byte) ([]byte, error) {
	waiter := make(chan []byte, 1)
	c.mu.Lock()
	c.nextXID++
	xid := c.nextXID
	c.pending[xid] = waiter
	c.mu.Unlock()
	defer c.takePending(xid)

	if c.enqueue(outgoing{record: encodeCall(xid, prog, vers, proc, cred, args)}) {
		go c.flush() // The write may block for longer than ctx allows.
	}
	select {
	case body := <-waiter:
		return decodeReply(body)
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-c.Done():
		if len(waiter) > 0 {
			return decodeReply(<-waiter)
		}
		return nil, ErrClosed
	}
}

// enqueue queues a record, and reports whether the caller must call flush.
func (c *Conn) enqueue(o outgoing) (mustFlush bool) {
	setMark(o.record)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queue = append(c.queue, o)
	mustFlush, c.flushing = !c.flushing, true
	return mustFlush
}

// flush writes until the queue is empty. Records that are queued meanwhile share a system call.
func (c *Conn) flush() {
	for c.nextBatch() {
		c.vector = c.vector[:0]
		for _, o := range c.batch {
			c.vector = append(c.vector, o.record)
		}
		c.unsent = c.vector
		c.writingSince.Store(c.server.ticks.Load())
		if _, err := c.unsent.WriteTo(c.nc); err != nil {
			c.Close()
		}
		c.writingSince.Store(0)
		for _, o := range c.batch {
			if o.call != nil {
				c.server.finish(o.call)
			}
		}
		clear(c.batch)
		clear(c.vector)
	}
}

// nextBatch moves records from the queue to c.batch. If there are none, it ends the flush. A batch
// is no longer than one record may be, so that a slow peer is not taken for a stalled one.
func (c *Conn) nextBatch() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for size := 0; n < len(c.queue); n++ {
		if size += len(c.queue[n].record); n > 0 && size > MaxRecord {
			break
		}
	}
	c.batch = append(c.batch[:0], c.queue[:n]...)
	c.queue = slices.Delete(c.queue, 0, n)
	c.flushing = n > 0
	return c.flushing
}

// stalledBefore reports whether a transfer that began before a tick is still under way.
func (c *Conn) stalledBefore(tick int64) bool {
	r, w := c.readingSince.Load(), c.writingSince.Load()
	return r != 0 && r < tick || w != 0 && w < tick
}
