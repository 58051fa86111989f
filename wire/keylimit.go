package wire

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// AES-GCM may encrypt only so much under one key, and crypto/tls never starts a key update. So a
// connection is replaced before it reaches keyLimitBytes in either direction:
//
//   - At half of the limit, a Pool dials a successor and retires the connection. No call waits for
//     that, and the calls in flight finish on the old connection.
//   - At three quarters, a server drains the connection of a client that has not replaced it.
//   - At the limit, writes fail.

const (
	// keyLimitBytes bounds the ciphertext that one side sends on a connection. RFC 8446, section
	// 5.5, allows 2^24.5 full records, or 362 GiB.
	keyLimitBytes = 256 << 30
	// drainTimeout bounds a server's wait for the requests in progress. Some wait for an event, and
	// new requests are not served meanwhile.
	drainTimeout = time.Second
	drainPoll    = 5 * time.Millisecond
)

var errKeyLimit = errors.New("the connection has reached the limit of its TLS key")

func (t *TLS) keyLimit() int64 { return cmp.Or(t.keyLimitBytes, keyLimitBytes) }

// needsSuccessor reports whether a client should replace a connection. Received bytes count too,
// so that the server need not drain it.
func needsSuccessor(nc net.Conn) bool {
	s, ok := nc.(*secured)
	return ok && max(s.socket.sent.Load(), s.socket.received.Load()) >= s.socket.limit/2
}

// needsDrain reports whether a server must stop taking requests on a connection.
func needsDrain(nc net.Conn) bool {
	s, ok := nc.(*secured)
	return ok && s.socket.sent.Load() >= s.socket.limit/4*3
}

// retiredConn is a pool's connection that has a successor.
type retiredConn struct {
	*Conn
	sent int64 // bytes at the previous sweep
}

// closeRetiredLocked closes the retired connections that have no call in flight, and have sent
// nothing since the previous sweep. A caller that got one earlier has used it by then.
func (p *Pool) closeRetiredLocked() {
	p.retired = slices.DeleteFunc(p.retired, func(r *retiredConn) bool {
		before := r.sent
		r.sent = r.nc.(*secured).socket.sent.Load()
		if r.failure() == nil && (r.sent != before || len(r.slots) > 0) {
			return false
		}
		r.Close()
		return true
	})
}

// checkKey runs on the reader before each request. If the key is nearly used up, neither that
// request nor a later one is executed.
func (c *serverConn) checkKey() error {
	if !needsDrain(c.nc) {
		return nil
	}
	if c.peer.serial { // The client repeats its request on a shared connection.
		return fmt.Errorf("%w: %w", errKeyLimit, io.EOF)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.evicted {
		c.evicted = true
		c.wg.Go(c.drain)
	}
	return nil
}

// drain ends an evicted connection. If all requests in progress are answered in time, the farewell
// lets the client send the discarded ones again. Otherwise the client sees a lost connection.
func (c *serverConn) drain() {
	defer c.end()
	for start := time.Now(); len(c.slots) > 0; {
		if time.Since(start) > drainTimeout || ctxtime.Sleep(c.ctx, drainPoll) != nil {
			return
		}
	}
	c.farewell(OpPing, cfs.Errorf("", cfs.Overloaded, textEvict))
	ctxtime.Sleep(c.ctx, lingerTimeout) // The client closes first; see evict.
}
