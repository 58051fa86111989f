package transport

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/gateway/internal/contact"
)

const (
	// DefaultMaxConnections is the default of Config.MaxConnections.
	DefaultMaxConnections = 8192
	// maxSpares bounds the connections beyond the limit.
	maxSpares = 256
	// firstRequestTime is how long a new connection may be silent before it counts as idle.
	firstRequestTime = time.Second
	// acceptRetryInterval is the pause after a failed accept, and spareRetryInterval that while no
	// spare connection can be closed.
	acceptRetryInterval = time.Second
	spareRetryInterval  = time.Millisecond
)

// listener tracks its open connections, and bounds them. A new connection takes the first of:
//
//  1. a free place,
//  2. the place of the connection that has been idle for the longest time,
//  3. a spare place, if necessary that of the oldest spare connection without a running request.
//
// A spare connection serves a probe. For any other request it needs a place of the first two kinds.
type listener struct {
	net.Listener
	limit        int
	stallTimeout time.Duration
	log          *slog.Logger
	warnings     rate.Sometimes
	ctx          context.Context // see Config
	contact      *contact.Monitor
	started      time.Time

	mu       sync.Mutex
	conns    map[*conn]struct{} // including the spare ones
	spares   int
	lastFull time.Time // when a new connection last found no free place
	open     sync.WaitGroup
}

func newListener(l net.Listener, cfg *Config) *listener {
	return &listener{
		Listener: l, limit: cmp.Or(cfg.MaxConnections, DefaultMaxConnections), stallTimeout: cfg.StallTimeout,
		log: cfg.Logger, warnings: rate.Sometimes{Interval: time.Minute}, ctx: cfg.Context, contact: cfg.Contact,
		started: time.Now(), conns: map[*conn]struct{}{},
	}
}

// now returns the time on the listener's monotonic clock.
func (l *listener) now() time.Duration { return time.Since(l.started) }

// Accept implements net.Listener. It fails only when the listener is closed, because fasthttp stops
// at the first error, even at a passing lack of file descriptors.
func (l *listener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		switch {
		case err == nil:
			c := &conn{Conn: nc, listener: l}
			for !l.add(c) { // A probe ends within seconds, and other requests are refused at once.
				time.Sleep(spareRetryInterval)
			}
			return c, nil
		case errors.Is(err, net.ErrClosed):
			return nil, err
		case errors.Is(err, syscall.EMFILE) && l.freeDescriptor():
		default:
			l.log.Warn("cannot accept a connection", "err", err)
			time.Sleep(acceptRetryInterval)
		}
	}
}

// freeDescriptor closes an idle connection, for a process that may open fewer files than the limit
// allows. It reports whether there was one.
func (l *listener) freeDescriptor() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteFullLocked()
	return l.evictLocked(false)
}

// add tracks a connection, and reports whether there was a place for it.
func (l *listener) add(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.makeRoomLocked() {
		if l.spares == maxSpares && !l.evictLocked(true) {
			return false
		}
		c.spare.Store(true)
		l.spares++
	}
	c.usage.rest(l.now() + firstRequestTime)
	c.requests = l.contact.Accept(l.ctx, c.closeIfIdle)
	l.conns[c] = struct{}{}
	l.open.Add(1)
	return true
}

// promote gives a busy spare connection an ordinary place, and reports whether there was one.
func (l *listener) promote(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.makeRoomLocked() {
		return false
	}
	c.spare.Store(false)
	l.spares--
	return true
}

// makeRoomLocked reports whether an ordinary place is free, after an eviction if need be.
func (l *listener) makeRoomLocked() bool {
	if len(l.conns)-l.spares < l.limit {
		return true
	}
	l.noteFullLocked()
	return l.evictLocked(false)
}

func (l *listener) noteFullLocked() {
	l.lastFull = time.Now()
	l.warnings.Do(func() {
		l.log.Warn("too many S3 connections: closing idle ones to admit new ones", "connections", len(l.conns)-l.spares)
	})
}

// evictLocked closes the spare or ordinary connection that has been idle for the longest time, and
// reports whether there was one.
func (l *listener) evictLocked(spare bool) bool {
	var victim *conn
	oldest := l.now()
	if spare { // A probe cannot wait until a silent connection has had its time.
		oldest = math.MaxInt64
	}
	for c := range l.conns {
		// A request may have arrived that the connection's goroutine has not read yet. The order of
		// the map is random, so only a logarithmic number of sockets is checked.
		if since, idle := c.usage.idleSince(); idle && since <= oldest && c.spare.Load() == spare && !hasInput(c.Conn) {
			victim, oldest = c, since
		}
	}
	if victim == nil {
		return false
	}
	if !victim.usage.evict(oldest) { // Its next request has just begun.
		return l.evictLocked(spare)
	}
	l.removeLocked(victim)
	_ = victim.Conn.Close() // Its goroutine sees the error, and closes the rest.
	return true
}

func (l *listener) removeLocked(c *conn) {
	if _, tracked := l.conns[c]; tracked && c.spare.Load() {
		l.spares--
	}
	delete(l.conns, c)
}

// hasInput reports whether a socket has unread data.
func hasInput(nc net.Conn) bool {
	socket, ok := nc.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	n := 0
	_ = raw.Control(func(fd uintptr) { // A closed socket has no data.
		n, _, _ = syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	})
	return n > 0
}

// abort makes the reads and writes of all connections fail.
func (l *listener) abort() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		_ = c.Conn.Close() // It fails only if the connection is closed.
	}
}
