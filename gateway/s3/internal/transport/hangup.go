package transport

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/gateway/internal/contact"
)

// maxReadAheadBytes bounds what a connection reads while it waits for its client to hang up. It
// holds the end of a chunked body and TLS's closing alert. A client that sends more has pipelined a
// request, and its hang-up goes unnoticed.
const maxReadAheadBytes = 512

// hangUpWatch reads a connection while a handler runs, because fasthttp would not notice its end
// until the response. Only the goroutine that serves the connection calls its methods.
type hangUpWatch struct {
	done  chan struct{} // closed when the background read has ended; nil if none was started
	ahead []byte        // what it has read; owned by it until then
}

// start reads in the background, and abandons the request of c if the client hangs up.
func (w *hangUpWatch) start(c *conn) {
	if w.done != nil {
		return
	}
	done := make(chan struct{})
	w.done = done
	c.hasDeadline.Store(false)
	_ = c.Conn.SetReadDeadline(time.Time{}) // Read fails too.
	go func() {
		defer close(done)
		buf := make([]byte, maxReadAheadBytes)
		for len(w.ahead) < maxReadAheadBytes {
			n, err := c.Conn.Read(buf[len(w.ahead):])
			w.ahead = append(w.ahead, buf[:n]...)
			if errors.Is(err, os.ErrDeadlineExceeded) { // stop
				return
			}
			if err != nil { // The next read fails again.
				c.requests.End()
				return
			}
		}
	}()
}

// stop ends the background read. The caller sets a new read deadline.
func (w *hangUpWatch) stop(c *conn) {
	if w.done == nil {
		return
	}
	_ = c.Conn.SetReadDeadline(time.Unix(1, 0)) // It fails only if the read does.
	<-w.done
	w.done = nil
}

func connOf(rc *fasthttp.RequestCtx) *conn { return unwrap(rc.Conn()) }

func unwrap(nc net.Conn) *conn {
	if secure, ok := nc.(*tls.Conn); ok {
		nc = secure.NetConn()
	}
	return nc.(*conn)
}

// Context returns the context of a request's connection.
func Context(rc *fasthttp.RequestCtx) *contact.Conn { return connOf(rc).requests }

// WatchHangUp makes Context end if the client closes the connection or its sending half. The watch
// lasts until the next read of the body.
func WatchHangUp(rc *fasthttp.RequestCtx) {
	c := connOf(rc)
	c.watch.start(c)
}

// LastRead returns when the latest part of a request was read.
func LastRead(rc *fasthttp.RequestCtx) time.Time { return connOf(rc).lastRead }
