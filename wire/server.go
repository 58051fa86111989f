package wire

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/optrace"
)

// defaultInFlight is how many requests a connection may have in flight where the
// configuration does not say.
const defaultInFlight = 128

// helloTimeout bounds the time that a new connection has to say hello.
const helloTimeout = 5 * time.Second

// lingerTimeout and lingerBytes bound the wait for a peer that was refused to end its side.
const (
	lingerTimeout = time.Second
	lingerBytes   = 64 << 10
)

// answerBytes bounds what the answers to one connection take up that asked for room (Request.Room): one of the largest.
const answerBytes = 4 << 20

// acceptPause is the wait after a failed accept (out of descriptors, mostly).
const acceptPause = 50 * time.Millisecond

// maxIdle bounds the goroutines that wait for a request.
const maxIdle = 64

// watchInterval is the time between two sweeps of a server's connections.
const watchInterval = time.Second

// Request is a request as the handler gets it.
type Request struct {
	Op      Op
	TraceID uint64
	Body    []byte // valid until Serve returns
	Payload Buffer // nil for none; released after Serve unless taken
	Peer    *Peer

	call *call // nil for a request of no connection
}

// Room waits until the peer has read enough of its other answers for one of n bytes, which are at most MaxPayload. Memory that
// an answer holds is to be taken after it: a peer that reads slowly then keeps little from others. What it
// takes is given back when the answer is written.
func (r *Request) Room(ctx context.Context, n int) error {
	if r.call == nil {
		return nil
	}
	if err := r.call.c.answers.reserve(ctx, &r.call.room, int64(n)); err != nil {
		return cfs.ContextError(ctx, "wait for the peer to read")
	}
	return nil
}

// Decode reads the body into m; cfs.BadRequest where it cannot be.
func (r *Request) Decode(m proto.Message) error {
	if err := proto.Unmarshal(r.Body, m); err != nil {
		return cfs.E("decode "+r.Op.String(), cfs.BadRequest, err)
	}
	return nil
}

// Take makes the payload the caller's, to release when done with it.
func (r *Request) Take() Buffer {
	b := r.Payload
	r.Payload = nil
	return b
}

// Response is what a handler answers.
type Response struct {
	Body    proto.Message // nil: empty
	Payload [][]byte
	// Done, where it is not nil, is called exactly once, when nothing of Payload is
	// used any more: it is on the socket, or it never will be.
	Done func()
}

// Handler serves requests, each in a goroutine of its own. ctx ends with the
// request's deadline, its cancellation and the connection. An error is
// answered as its kind and text (see RemoteError); the Response's Done is called
// then too. A handler that takes one-way frames is a Receiver besides.
type Handler interface {
	Serve(ctx context.Context, r *Request) (Response, error)
}

// ServerConfig is what a server is made of.
type ServerConfig struct {
	Hello       Identity
	Handler     Handler
	Alloc       Alloc        // nil: ordinary memory
	MaxInFlight int          // requests at once on one connection; 0: 128
	Logger      *slog.Logger // nil: silence
	Metrics     *Metrics     // nil: none
	// Trace keeps where the time of those requests goes of which the handler says what they are (optrace.Op.Is); nil: nothing does.
	Trace *optrace.Recorder
	TLS   *TLS // of TCP connections; nil: they are not encrypted
	// Allow says whether a peer may ask for an operation; nil: everything. It is asked for each request,
	// before anything of it but its header is taken in, and its error is the answer. So it is where a peer that
	// is not to be served any more is refused.
	Allow func(*Peer, Op) error
	// Recoveries, if set, returns the cluster's identity and its recovery count, to announce in
	// each hello. The identity is zero if it is unknown.
	Recoveries func() (identity cfs.UUID, count uint32)
	// RequiredMasterKey, if set, returns the fingerprint of the master key that a new server must
	// have, to announce in each hello.
	RequiredMasterKey func() [8]byte
	// MaxConns limits the open connections. Part of them is reserved for servers, administrators,
	// enrolment and handshakes. Zero means 4096, and a smaller value than MinConns means MinConns.
	MaxConns int
	// ReplyBytes limits the unwritten replies that called Request.Room, over all connections.
	// PinnedReplyBytes of them may stay in the handler's buffers; the payloads of the others are
	// copied, and their Done is called early. Zero means no limit.
	ReplyBytes, PinnedReplyBytes int64
	// Relay, if set, says whether a peer's connection may be relayed to addr. Network dials it.
	Relay   func(p *Peer, addr string) bool
	Network Network
	// Directory, if it is set, gives authenticated peers the routes of this server and of others.
	Directory *Directory
}

// Server accepts connections and serves their requests.
type Server struct {
	cfg      ServerConfig
	receiver Receiver     // the handler; nil: it takes no one-way frames
	reader   DirectReader // the handler, or nil
	loops    readLoops
	ctx      context.Context
	cancel   context.CancelFunc
	frames   framePool
	replies  *replyMemory
	bodies   sync.Pool // *[]byte
	wg       sync.WaitGroup

	next chan *call   // for a goroutine that has nothing to do
	idle atomic.Int32 // how many have not

	handshakes  chan struct{} // one for each that is being computed
	helloWithin time.Duration // helloTimeout, but in tests

	mu        sync.Mutex
	closed    bool
	listeners map[net.Listener]struct{}
	conns     map[uint64]*serverConn // by serial number, since a simulation cannot order pointers
	accepted  uint64
	admission *admission
	strangers int // of conns, those that have said hello without a certificate
}

// NewServer makes a server; Serve starts it.
func NewServer(cfg ServerConfig) *Server {
	if cfg.Alloc == nil {
		cfg.Alloc = allocHeap
	}
	if cfg.MaxInFlight <= 0 {
		cfg.MaxInFlight = defaultInFlight
	}
	cfg.MaxInFlight = min(cfg.MaxInFlight, maxPending)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{cfg: cfg, listeners: map[net.Listener]struct{}{}, conns: map[uint64]*serverConn{},
		next: make(chan *call), handshakes: make(chan struct{}, maxHandshakes), helloWithin: helloTimeout}
	s.admission = newAdmission(max(cmp.Or(cfg.MaxConns, defaultMaxConns), MinConns), cfg.Metrics)
	s.replies = newReplyMemory(cfg.ReplyBytes, cfg.PinnedReplyBytes)
	s.receiver, _ = cfg.Handler.(Receiver)
	s.reader, _ = cfg.Handler.(DirectReader)
	s.loops.log = cfg.Logger
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Serve accepts connections from ln, which it closes, until Close (nil) or
// until the listener fails. A server may serve several listeners.
func (s *Server) Serve(ln net.Listener) error {
	defer ln.Close()
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return cfs.E("serve "+ln.Addr().String(), cfs.Closed, nil)
	}
	if len(s.listeners) == 0 {
		s.wg.Add(1)
		go s.watchdog()
	}
	s.listeners[ln] = struct{}{}
	s.mu.Unlock()
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			s.start(nc)
		case s.isClosed():
			return nil
		case errors.Is(err, net.ErrClosed):
			return cfs.E("accept on "+ln.Addr().String(), cfs.Closed, err)
		default:
			s.cfg.Logger.Warn("accept failed", "addr", ln.Addr().String(), "err", err)
			ctxtime.Sleep(s.ctx, acceptPause)
		}
	}
}

// start serves an accepted connection in a goroutine.
func (s *Server) start(nc net.Conn) {
	tune(nc)
	c := s.newConn(nc)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		nc.Close()
		return
	}
	s.admission.accept(c, isTCP(nc))
	s.accepted++
	serial := s.accepted
	s.conns[serial] = c
	s.wg.Add(1)
	go func() {
		defer s.wg.Done()
		c.run()
		s.mu.Lock()
		s.admission.remove(c)
		delete(s.conns, serial)
		s.mu.Unlock()
	}()
}

// hand has a request served by a goroutine that has served another and waits, as its stack has grown already, else by a new one.
func (s *Server) hand(k *call) {
	select {
	case s.next <- k:
	default:
		s.wg.Add(1)
		go s.work(k)
	}
}

// work serves a request, and then others.
func (s *Server) work(k *call) {
	defer s.wg.Done()
	for {
		k.serve()
		if s.idle.Add(1) > maxIdle {
			s.idle.Add(-1)
			return
		}
		select {
		case k = <-s.next:
			s.idle.Add(-1)
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *Server) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

// watchdog sweeps the connections until the server is closed.
func (s *Server) watchdog() {
	defer s.wg.Done()
	ctxtime.Every(s.ctx, watchInterval, func(time.Time) { s.sweep() })
}

// Close stops accepting, ends every connection and waits for the handlers.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	for ln := range s.listeners {
		ln.Close()
	}
	for _, c := range s.conns {
		c.end()
	}
	s.mu.Unlock()
	s.cancel()
	s.wg.Wait()
	s.loops.close()
	return nil
}
