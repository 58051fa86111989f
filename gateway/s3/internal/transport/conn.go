package transport

import (
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/gateway/internal/contact"
)

const (
	// lingerTimeout bounds how long a connection discards a rejected body before it closes.
	lingerTimeout = 2 * time.Second
	// stallParts is the number of timeouts in a row after which a write has stalled.
	stallParts = 4
)

// conn fails a read or write that makes no progress. A transfer may take any time in total.
type conn struct {
	net.Conn
	listener *listener
	requests *contact.Conn
	// Owned by the goroutine that serves the connection.
	watch    hangUpWatch
	lastRead time.Time
	answered bool // The handler has returned, and no part of the next request has been read.

	// usage says whether the listener may close the connection to make room.
	usage usage
	// spare is set while the connection is beyond the limit. It changes under the listener's lock.
	spare atomic.Bool
	// idle is set while Read waits for the next request, after a response has been sent.
	idle atomic.Bool
	// hasDeadline is set while a caller's read deadline replaces the stall timeout.
	hasDeadline atomic.Bool
	// linger is set if the client may still be sending a body that will not be read.
	linger atomic.Bool
	closed atomic.Bool
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	defer func() { c.lastRead, c.answered = time.Now(), false }()
	c.watch.stop(c)
	if len(c.watch.ahead) > 0 {
		n := copy(p, c.watch.ahead)
		c.watch.ahead = c.watch.ahead[n:]
		return n, nil
	}
	if c.answered {
		// Set idle first: if the connection becomes stale after the check, closeIfIdle sees it.
		c.idle.Store(true)
		defer c.idle.Store(false)
		if c.requests.IsStale() {
			return 0, io.EOF
		}
		c.usage.rest(c.listener.now())
		defer c.usage.resume() // Server.handle learns of an eviction.
	}
	if !c.hasDeadline.Load() {
		_ = c.Conn.SetReadDeadline(time.Now().Add(c.listener.stallTimeout)) // Read fails too.
	}
	return c.Conn.Read(p)
}

// closeIfIdle is called when the connection becomes stale. In its client's pool, it would
// cost the next change an attempt. A busy connection is closed after its response.
func (c *conn) closeIfIdle() {
	if c.idle.Load() {
		_ = c.Conn.Close() // It may be closed already.
	}
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (written int, _ error) {
	// The timeout passes in parts, so a pause of the gateway uses up only one of them.
	part := c.listener.stallTimeout / stallParts
	for stalls := 0; ; {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(part)) // Write fails too.
		n, err := c.Conn.Write(p[written:])
		written += n
		stalls++
		if n > 0 {
			stalls = 0
		}
		if timeout, ok := err.(net.Error); stalls == stallParts || !ok || !timeout.Timeout() {
			return written, err
		}
	}
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.watch.stop(c)
	c.hasDeadline.Store(!t.IsZero())
	return c.Conn.SetReadDeadline(t)
}

// Close implements net.Conn. Closing a socket with unread data resets the connection, which can
// destroy the response before the client has read it.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	c.requests.End()
	if tcp, ok := c.Conn.(*net.TCPConn); ok && c.linger.Load() && tcp.CloseWrite() == nil {
		_ = tcp.SetReadDeadline(time.Now().Add(lingerTimeout))
		_, _ = io.Copy(io.Discard, tcp)
	}
	l := c.listener
	defer l.open.Done()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(c)
	return c.Conn.Close()
}
