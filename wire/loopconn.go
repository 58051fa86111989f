package wire

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// loopConn is the socket of a serial connection that has moved to a read loop. The loop or the
// connection's goroutine owns it, and with it the serverConn's reader and writer. On the loop, Read
// and Write use only memory, so the usual code for frames and TLS works above them.
type loopConn struct {
	*threadSocket
	conn     *serverConn
	loop     *readLoop
	returned chan error // gives it back to the goroutine
	onLoop   bool
	tag      uint32

	in       [4 << 10]byte // holds a vectored get
	received []byte        // the unread part of in
	out      bytes.Buffer

	call *call       // received and not yet answered
	read *DirectRead // for call; nil if Serve must answer it
	// reading is the number of read's operations in flight, and unread the bytes that they lack.
	reading, unread int
}

// serveSerial answers a request of a serial connection, or leaves it in c.looped.
func (c *serverConn) serveSerial(k *call) error {
	var read *DirectRead
	if c.s.reader != nil && k.Op == OpGetShard && !c.noLoop {
		read = c.s.reader.BeginRead(&k.ctx, &k.Request)
	}
	var err error
	if read != nil && c.looped == nil {
		if err = c.moveToLoop(); c.looped == nil {
			c.noLoop = true
			read.End(false)
		}
	}
	if c.looped != nil {
		c.looped.call, c.looped.read = k, read
		return nil
	}
	c.wg.Add(1)
	c.blocked.Store(true)
	k.serve()
	c.blocked.Store(false)
	return err
}

// moveToLoop sets c.looped if a loop can take the connection.
func (c *serverConn) moveToLoop() error {
	if _, ok := c.raw.(*net.TCPConn); !ok { // TCP_USER_TIMEOUT ends a send to a peer that hangs.
		return nil
	}
	loop := c.s.loops.pick()
	if loop == nil {
		return nil
	}
	socket, err := detach(c.raw)
	if err != nil {
		return err
	}
	c.looped = &loopConn{threadSocket: socket, conn: c, loop: loop, returned: make(chan error, 1)}
	c.nc = replaceSocket(c.nc, c.looped)
	c.r.conn, c.w.conn, c.r.fixed = c.nc, c.nc, true
	return nil
}

// run serves the rest of the connection on its goroutine, which does only what the loop cannot.
func (c *loopConn) run() (err error) {
	defer c.Close()
	for err == nil {
		c.onLoop = true
		err = c.lend(c.conn.ctx)
		c.onLoop, c.deadline = false, time.Now().Add(peerTimeout)
		if c.read != nil { // The loop has failed.
			c.read.End(false)
		}
		if k := c.call; k != nil {
			c.call = nil
			c.conn.wg.Add(1)
			k.serve()
		} else if err == nil {
			err = c.conn.nextFrame()
		}
	}
	return err
}

// lend gives the connection to the loop, and returns when it has failed or needs its goroutine.
func (c *loopConn) lend(ctx context.Context) error {
	if err := c.loop.add(c); err != nil {
		return err
	}
	for canceled := ctx.Done(); ; canceled = nil {
		select {
		case err := <-c.returned:
			c.loop.remove(c.tag)
			return cmp.Or(ctx.Err(), err)
		case <-c.loop.done:
			return net.ErrClosed
		case <-canceled:
			_ = unix.Shutdown(c.fd, unix.SHUT_RDWR) // It fails only if the connection has ended.
		}
	}
}

func (c *loopConn) start(tag uint32) {
	c.tag = tag
	c.advance()
}

// advance queues the connection's next operation, or returns it to its goroutine.
func (c *loopConn) advance() {
	for ring := c.loop.ring; ; {
		var whole bool
		var err error
		if c.out.Len() == 0 && c.call == nil {
			whole, err = c.conn.r.peekGet()
		}
		switch {
		case c.out.Len() > 0:
			ring.Send(c.tag, c.fd, c.out.Bytes())
		case c.read != nil:
			c.reading, c.unread = 1+len(c.read.More), len(c.read.P)
			ring.Read(c.tag, c.read.File, c.read.P, c.read.Off)
			for _, r := range c.read.More {
				c.unread += len(r.P)
				ring.Read(c.tag, r.File, r.P, r.Off)
			}
		case errors.Is(err, os.ErrDeadlineExceeded):
			ring.Recv(c.tag, c.fd, c.in[:])
		case whole:
			if err = c.conn.nextFrame(); err == nil {
				continue
			}
			fallthrough
		default:
			c.returned <- err
		}
		return
	}
}

// complete takes the result of an operation that advance has queued.
func (c *loopConn) complete(res int) {
	switch sending := c.out.Len() > 0; {
	case !sending && c.read != nil:
		c.reading, c.unread = c.reading-1, c.unread-max(res, 0)
		if c.reading > 0 {
			return
		}
		ok := c.unread == 0
		if resp := c.read.End(ok); ok && (resp.Body != nil || resp.Payload != nil) {
			c.call.reply(resp, nil)
			c.call = nil
		}
		c.read = nil
	case res == 0:
		c.returned <- io.EOF
		return
	case res < 0:
		c.returned <- unix.Errno(-res)
		return
	case sending:
		c.out.Next(res)
	default:
		c.received = c.in[:res]
	}
	c.advance()
}

// Read implements net.Conn. On the loop it times out at once, which TLS can continue from.
func (c *loopConn) Read(p []byte) (int, error) {
	switch {
	case len(c.received) > 0:
		n := copy(p, c.received)
		c.received = c.received[n:]
		return n, nil
	case c.onLoop:
		return 0, os.ErrDeadlineExceeded
	}
	return c.threadSocket.Read(p)
}

// Write implements net.Conn.
func (c *loopConn) Write(p []byte) (int, error) {
	if c.onLoop {
		return c.out.Write(p)
	}
	return c.threadSocket.Write(p)
}

// peekGet reads once if nothing is buffered, and reports whether a whole OpGetShard request is
// next.
func (f *frameReader) peekGet() (whole bool, err error) {
	if f.r == f.w {
		f.r = 0
		if f.w, err = f.conn.Read(f.buf); f.w == 0 {
			return false, err
		}
	}
	var h header
	next := f.buf[f.r:f.w]
	return len(next) >= HeaderSize && h.decode(next[:HeaderSize]) == nil && h.op == OpGetShard && h.flags == 0 &&
		h.payloadLen == 0 && len(next) >= HeaderSize+int(h.bodyLen), nil
}
