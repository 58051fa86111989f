package simnet

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// bufferBytes limits what one end has written and the other has not read.
	bufferBytes = 1 << 20
	// packetsPerSecond sets how much a connection sends on a narrow link before the next one does.
	packetsPerSecond = 1000
	minPacketBytes   = 1448
)

// packet is data on its way to a reader. Nil data ends the stream.
type packet struct {
	arrival time.Time
	data    []byte
}

// conn is one end of a connection.
type conn struct {
	host    *Host
	peer    *conn
	addr    net.Addr
	dialed  route // from the end that connected
	network int
	wake    *sync.Cond
	err     error

	unsent   [][]byte
	sending  bool   // a packet occupies a narrow link
	sent     uint64 // bytes that have left unsent
	buffered int    // bytes written here that the peer has not read
	incoming []packet

	readDeadline, writeDeadline deadline
}

func (c *conn) route() route   { return route{c.host.ip, c.peer.host.ip} }
func (c *conn) finished() bool { return c.err != nil && c.peer.err != nil }

func (c *conn) fail(err error) {
	if c.err == nil {
		c.err, c.incoming = err, nil
	}
	c.wake.Broadcast()
}

func (c *conn) Read(p []byte) (int, error) {
	c.wake.L.Lock()
	defer c.wake.L.Unlock()
	for ; c.err == nil; c.wake.Wait() {
		switch {
		case c.readDeadline.passed():
			return 0, os.ErrDeadlineExceeded
		case len(c.incoming) == 0 || time.Now().Before(c.incoming[0].arrival):
			continue
		case c.incoming[0].data == nil:
			return 0, io.EOF
		}
		if c.peer.buffered == bufferBytes {
			c.peer.wake.Broadcast()
		}
		first := &c.incoming[0]
		n := copy(p, first.data)
		c.peer.buffered -= n
		if first.data = first.data[n:]; len(first.data) == 0 {
			*first, c.incoming = packet{}, c.incoming[1:]
		}
		return n, nil
	}
	return 0, c.err
}

func (c *conn) Write(p []byte) (done int, _ error) {
	c.wake.L.Lock()
	defer c.wake.L.Unlock()
	for ; c.err == nil; c.wake.Wait() {
		if c.writeDeadline.passed() {
			return done, os.ErrDeadlineExceeded
		}
		if n := min(len(p)-done, bufferBytes-c.buffered); n > 0 {
			c.send(slices.Clone(p[done : done+n]))
			done += n
		}
		if done == len(p) {
			return done, nil
		}
		if c.peer.err == net.ErrClosed {
			return done, syscall.EPIPE
		}
	}
	return done, c.err
}

func (c *conn) send(data []byte) {
	c.host.net.record(data)
	c.buffered += len(data)
	c.unsent = append(c.unsent, data)
	c.transmit()
}

// transmit sends as much as the faults and the link allow now.
func (c *conn) transmit() {
	n, r := c.host.net, c.route()
	for len(c.unsent) > 0 && !c.sending && c.peer.err == nil && n.blocked[r]+n.filtered[c.dialed] == 0 && !n.isUnplugged(r, c.network) {
		data, delay := c.unsent[0], n.delay(r)
		if l := n.bottleneck(r, c.network); l != nil {
			data, c.sending = data[:min(len(data), max(minPacketBytes, int(l.bytesPerSecond/packetsPerSecond)))], true
			queued := l.reserve(len(data))
			delay += queued
			n.after(queued, func() {
				c.sending = false
				c.transmit()
			})
		}
		if c.unsent[0] = c.unsent[0][len(data):]; len(c.unsent[0]) == 0 {
			c.unsent = slices.Delete(c.unsent, 0, 1)
		}
		c.sent += uint64(len(data))
		c.peer.incoming = append(c.peer.incoming, packet{time.Now().Add(delay), data})
		n.after(delay, c.peer.wake.Broadcast)
	}
}

func (c *conn) Close() error {
	c.wake.L.Lock()
	defer c.wake.L.Unlock()
	if c.err == nil {
		c.send(nil)
	}
	c.fail(net.ErrClosed)
	c.peer.wake.Broadcast()
	return nil
}

func (c *conn) LocalAddr() net.Addr                { return c.addr }
func (c *conn) RemoteAddr() net.Addr               { return c.peer.addr }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.readDeadline.set(t, c.wake) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.writeDeadline.set(t, c.wake) }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// Traffic replaces TCP_INFO.
func (c *conn) Traffic() (received, acked uint64, backlog bool) {
	c.wake.L.Lock()
	defer c.wake.L.Unlock()
	return c.peer.sent, c.sent, len(c.unsent) > 0
}

// RoundTrip replaces the shortest round trip of TCP_INFO.
func (c *conn) RoundTrip() time.Duration {
	c.wake.L.Lock()
	defer c.wake.L.Unlock()
	least, _ := c.host.net.delayRange(c.route())
	return 2 * least
}

// Principal replaces SO_PEERCRED: every process on a unix socket runs as root.
func (c *conn) Principal() cfs.Principal { return cfs.Principal{Role: cfs.RoleAdmin} }

// deadline wakes the waiters of a condition at a given time.
type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) set(t time.Time, wake *sync.Cond) error {
	wake.L.Lock()
	defer wake.L.Unlock()
	switch d.at = t; {
	case t.IsZero(): // A timer that is still running causes a harmless wake-up.
	case d.timer != nil:
		d.timer.Reset(time.Until(t))
	default:
		d.timer = time.AfterFunc(time.Until(t), func() {
			wake.L.Lock()
			defer wake.L.Unlock()
			wake.Broadcast()
		})
	}
	return nil
}
