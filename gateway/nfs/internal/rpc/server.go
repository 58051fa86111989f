package rpc

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The defaults of Config.
const (
	DefaultMemoryBytes  = 256 << 20
	DefaultMaxConns     = 4096
	DefaultMaxCalls     = shares * MaxConnCalls
	DefaultStallTimeout = time.Minute
)

const (
	// The server's clock ticks stallTicks times in a StallTimeout. While calls wait for slots or
	// memory, a stall may last only pressureTicks.
	stallTicks    = 60
	pressureTicks = 2

	// maxIdleWorkers bounds the goroutines that are kept, with their grown stacks, between calls.
	maxIdleWorkers = 64
	// acceptRetry is the pause after a failed accept, for example for lack of descriptors.
	acceptRetry = 50 * time.Millisecond
)

// Config holds a server's limits. A zero field means its default.
type Config struct {
	// Dial, if set, replaces the machine's network for outgoing connections.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// MemoryBytes bounds the buffers of large requests and replies, each to one half. A half is at
	// least MaxRecord.
	MemoryBytes int64
	// MaxConns bounds the connections, of 16 KiB each. A further one replaces the one that has been
	// idle for the longest time.
	MaxConns int
	// MaxCalls bounds the calls in flight, of 8 KiB each.
	MaxCalls int
	// StallTimeout is the time within which a peer must send or read a record that has begun.
	StallTimeout time.Duration
	// Contact, if set, ends the contexts of calls while the gateway cannot reach the cluster, and
	// closes their connections afterwards.
	Contact *contact.Monitor
	Logger  *slog.Logger
}

// Stats is a snapshot of a server's load and of its counters.
type Stats struct {
	Conns, Calls, BufferBytes int64
	// Rejected counts the calls that got an RPC error instead of results.
	Rejected uint64
	// These count the connections that the server has closed: for a stall, for a record that is too
	// large or not RPC, and to stay within MaxConns.
	Stalled, Malformed, Evicted uint64
}

// Server serves RPC programs.
type Server struct {
	cfg    Config
	ctx    context.Context // of handlers
	cancel context.CancelFunc
	wg     sync.WaitGroup

	programs map[uint32]map[uint32]Handler // by program and version

	slots, requests, replies *budget
	calls                    sync.Pool
	buffers                  [sizeClasses]sync.Pool
	work                     chan *Call // to idle workers
	idleWorkers              atomic.Int32
	ticks                    atomic.Int64 // a coarse clock that starts at 1

	rejected, stalled, malformed, evicted atomic.Uint64
	warnings                              rate.Sometimes

	mu        sync.Mutex
	closed    bool
	conns     map[*Conn]struct{}
	listeners []io.Closer
}

// NewServer returns a server without programs. The caller must close it.
func NewServer(cfg Config) *Server {
	cfg.MaxConns = cmp.Or(cfg.MaxConns, DefaultMaxConns)
	cfg.StallTimeout = cmp.Or(cfg.StallTimeout, DefaultStallTimeout)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	half := max(cmp.Or(cfg.MemoryBytes, DefaultMemoryBytes)/2, MaxRecord)
	s := &Server{
		cfg: cfg, programs: map[uint32]map[uint32]Handler{}, conns: map[*Conn]struct{}{},
		slots:    newBudget(int64(cmp.Or(cfg.MaxCalls, DefaultMaxCalls))),
		requests: newBudget(half), replies: newBudget(half),
		calls: sync.Pool{New: func() any { return new(Call) }}, work: make(chan *Call),
		warnings: rate.Sometimes{First: 10, Interval: 10 * time.Second},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.ticks.Store(1)
	s.wg.Go(s.closeStalled)
	return s
}

// Register adds a version of a program. It must precede Serve, ServePacket and Dial.
func (s *Server) Register(prog, vers uint32, h Handler) {
	if s.programs[prog] == nil {
		s.programs[prog] = map[uint32]Handler{}
	}
	s.programs[prog][vers] = h
}

// Serve accepts connections in the background. Closing the server closes l.
func (s *Server) Serve(l net.Listener) { s.addListener(l, func() { s.accept(l) }) }

func (s *Server) accept(l net.Listener) {
	for {
		nc, err := l.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			s.warn("cannot accept an RPC connection", "error", err)
			time.Sleep(acceptRetry)
		default:
			s.addConn(nc)
		}
	}
}

// addListener starts serve, which must return when l is closed.
func (s *Server) addListener(l io.Closer, serve func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = l.Close() // A listener has nothing to flush.
		return
	}
	s.listeners = append(s.listeners, l)
	s.wg.Go(serve)
}

// Dial connects to HOST:PORT or unix:PATH. The server's programs are served on that connection too.
func (s *Server) Dial(ctx context.Context, addr string) (*Conn, error) {
	return s.DialFrom(ctx, netip.Addr{}, addr)
}

// DialFrom is like Dial, but uses a given source address if that is valid.
func (s *Server) DialFrom(ctx context.Context, source netip.Addr, addr string) (*Conn, error) {
	nc, err := s.dial(ctx, source, addr)
	if err != nil {
		return nil, err
	}
	return s.addConn(nc), nil
}

func (s *Server) dial(ctx context.Context, source netip.Addr, addr string) (net.Conn, error) {
	if s.cfg.Dial != nil {
		return s.cfg.Dial(ctx, addr)
	}
	var d net.Dialer
	network := "tcp"
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		network, addr = "unix", path
	} else if source.IsValid() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))
	}
	return d.DialContext(ctx, network, addr)
}

// addConn starts to serve a connection. If the server is closed, so is the result.
func (s *Server) addConn(nc net.Conn) *Conn {
	c := newConn(s, nc)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		c.Close()
		return c
	}
	if len(s.conns) >= s.cfg.MaxConns {
		s.evictLocked()
	}
	s.conns[c] = struct{}{}
	s.wg.Go(func() {
		if err := c.readRecords(); err == errRecordTooLarge || err == errNotRPC {
			s.malformed.Add(1)
			s.warn("closing an RPC connection", "peer", c.remote, "error", err)
		}
		c.Close()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.conns, c)
	})
	return c
}

// evictLocked closes the connection that has been idle for the longest time. Its client will
// reconnect when it has a call to make.
func (s *Server) evictLocked() {
	var oldest *Conn
	for c := range s.conns {
		if oldest == nil || c.lastRecord.Load() < oldest.lastRecord.Load() {
			oldest = c
		}
	}
	s.evicted.Add(1)
	s.warn("too many RPC connections: closing the least recently used", "peer", oldest.remote, "limit", s.cfg.MaxConns)
	delete(s.conns, oldest)
	oldest.Close()
}

// closeStalled advances the clock and closes stalled connections.
func (s *Server) closeStalled() {
	ctxtime.Every(s.ctx, s.cfg.StallTimeout/stallTicks, func(time.Time) {
		allowed := int64(stallTicks)
		if s.slots.waiting.Load()+s.requests.waiting.Load()+s.replies.waiting.Load() > 0 {
			allowed = pressureTicks
		}
		now := s.ticks.Add(1)
		s.mu.Lock()
		for c := range s.conns {
			if c.stalledBefore(now - allowed) {
				s.stalled.Add(1)
				s.warn("closing a stalled RPC connection", "peer", c.remote)
				delete(s.conns, c)
				c.Close()
			}
		}
		s.mu.Unlock()
	})
}

// warn logs at a limited rate, because peers can cause any number of warnings.
func (s *Server) warn(msg string, args ...any) {
	s.warnings.Do(func() { s.cfg.Logger.Warn(msg, args...) })
}

// dispatch passes a call to an idle worker or a new one.
func (s *Server) dispatch(c *Call) {
	select {
	case s.work <- c:
	default:
		s.wg.Go(func() { s.worker(c) })
	}
}

func (s *Server) worker(c *Call) {
	for c != nil {
		s.respond(c)
		c = nil
		if s.idleWorkers.Add(1) <= maxIdleWorkers {
			select {
			case c = <-s.work:
			case <-s.ctx.Done():
			}
		}
		s.idleWorkers.Add(-1)
	}
}

// respond serves a call and sends its reply.
func (s *Server) respond(c *Call) {
	var err error = StatusError{}
	if c.accepted {
		err = s.handle(c)
	}
	c.request.release()
	c.request = nil
	if err != nil && !errors.Is(err, ErrDrop) {
		s.rejected.Add(1)
	}
	switch conn := c.Conn; {
	case errors.Is(err, ErrDrop):
		s.finish(c)
	case conn == nil:
		c.datagram.send(c)
		s.finish(c)
	case conn.enqueue(outgoing{c.Reply.B, c}):
		conn.flush()
	}
}

// handle runs the handler of a call. If it returns an error, the reply already says so.
func (s *Server) handle(c *Call) error {
	versions := s.programs[c.Prog]
	h := versions[c.Vers]
	switch {
	case versions == nil:
		c.fail(ProgUnavail)
		return StatusError{Status: ProgUnavail}
	case h == nil:
		known := slices.Sorted(maps.Keys(versions))
		c.fail(ProgMismatch)
		c.put(known[0], known[len(known)-1])
		return StatusError{Status: ProgMismatch}
	}
	ctx := s.ctx
	if c.Conn != nil {
		ctx = c.Conn.calls
	}
	err := h.ServeRPC(ctx, c)
	switch {
	case err == nil || errors.Is(err, ErrDrop):
	case errors.Is(err, context.Canceled) && c.Conn != nil && c.Conn.isClosed():
		return ErrDrop
	case errors.Is(err, ErrProcUnavail):
		c.fail(ProcUnavail)
	case errors.Is(err, xdr.ErrMalformed):
		c.fail(GarbageArgs)
	default:
		c.fail(SystemErr)
		if ctx.Err() == nil {
			s.warn("RPC call failed", "peer", c.From, "program", c.Prog, "procedure", c.Proc, "error", err)
		}
	}
	return err
}

// finish releases a call's buffers and slot.
func (s *Server) finish(c *Call) {
	c.request.release()
	c.reply.release()
	if c.Conn != nil {
		c.Conn.slots.release(1)
	} else {
		c.datagram.slots.release(1)
	}
	c.Conn, c.datagram, c.request, c.reply = nil, nil, nil, nil
	c.Args, c.Reply = xdr.Reader{}, xdr.Writer{}
	s.calls.Put(c)
}

// Stats returns the server's current numbers.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Stats{
		Conns: int64(len(s.conns)), Calls: s.slots.used.Load(),
		BufferBytes: s.requests.used.Load() + s.replies.used.Load(),
		Rejected:    s.rejected.Load(),
		Stalled:     s.stalled.Load(), Malformed: s.malformed.Load(), Evicted: s.evicted.Load(),
	}
}

// Shutdown starts no more calls, waits until those in flight have been answered or ctx ends, and
// closes the server. A client therefore need not repeat a call that has taken effect.
func (s *Server) Shutdown(ctx context.Context) {
	if s.slots.acquire(ctx, s.slots.size, true) == nil {
		defer s.slots.release(s.slots.size)
	}
	s.Close()
}

// Close closes all listeners and connections, cancels the handlers and waits for them.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	for _, l := range s.listeners {
		_ = l.Close() // It fails only if the listener is already closed.
	}
	for c := range s.conns {
		c.Close()
	}
	s.mu.Unlock()
	s.cancel()
	s.wg.Wait()
}
