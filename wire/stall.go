package wire

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// stallChecks is how often a call looks for progress within its stall timeout.
const stallChecks = 4

var (
	errStalled = cfs.Errorf("", cfs.Timeout, "the request made no progress")
	// errOvertaken means that the server works, but is holding this request.
	errOvertaken = cfs.Errorf("", cfs.Timeout, "the server answered only later requests")
)

type stallKey struct{}

// WithStallTimeout returns a context under which a call fails with cfs.Timeout after d without
// progress. Unlike a deadline, it lets a transfer over a congested link take as long as it needs.
//
// A call makes progress while its connection moves data, until a much later call is answered first.
func WithStallTimeout(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, stallKey{}, d)
}

// stallTimeout returns zero if ctx has none.
func stallTimeout(ctx context.Context) time.Duration {
	d, _ := ctx.Value(stallKey{}).(time.Duration)
	return d
}

// maxHoldDoublings bounds the effect of withLongerHold.
const maxHoldDoublings = 3

type holdKey struct{}

// withLongerHold returns a context under which a call waits twice as long as under ctx while the
// server answers later ones. A server that answers nothing is given up as early as before.
func withLongerHold(ctx context.Context) context.Context {
	if n := holdDoublings(ctx); n < maxHoldDoublings {
		return context.WithValue(ctx, holdKey{}, n+1)
	}
	return ctx
}

func holdDoublings(ctx context.Context) int {
	n, _ := ctx.Value(holdKey{}).(int)
	return n
}

// stallWatch applies a stall timeout to one call at a time. A call that ends before the first check
// costs neither an allocation nor a system call.
type stallWatch struct {
	ticker  *time.Ticker
	checks  <-chan time.Time // nil if the call has no stall timeout
	idle    int              // consecutive checks without progress
	silent  int              // those of them in which the whole connection made none
	maxIdle int
	last    traffic
	// horizon is the connection's newest request at the first check after this one was queued.
	horizon uint64
}

func (w *stallWatch) start(ctx context.Context) {
	*w = stallWatch{ticker: w.ticker}
	switch interval := stallTimeout(ctx) / stallChecks; {
	case interval <= 0:
		return
	case w.ticker == nil:
		w.ticker = time.NewTicker(interval)
	default:
		w.ticker.Reset(interval)
	}
	w.checks, w.maxIdle = w.ticker.C, stallChecks<<holdDoublings(ctx)
}

func (w *stallWatch) stop() {
	if w.checks != nil {
		w.ticker.Stop()
	}
}

// check returns an error if the call has stalled. queued is false while it waits for a slot.
func (w *stallWatch) check(c *Conn, queued bool) error {
	c.mu.Lock()
	newest, answered := c.lastID, c.answeredID
	c.mu.Unlock()
	if queued && w.horizon == 0 {
		w.horizon = newest
	}
	now, before := trafficOf(c.nc), w.last
	now.answered = answered
	overtaken := queued && answered > w.horizon
	// The kernel of a hung server still acknowledges new requests, so only a backlog counts.
	moved := now.received != before.received || now.answered != before.answered || before.backlog && now.acked != before.acked
	w.last, w.idle, w.silent = now, w.idle+1, w.silent+1
	if moved && before.valid {
		w.silent = 0
		if !overtaken {
			w.idle = 0
		}
	}
	switch {
	case w.idle < w.maxIdle && w.silent < stallChecks:
		return nil
	case overtaken:
		return errOvertaken
	}
	return errStalled
}

// traffic is a sample of a connection's counters.
type traffic struct {
	valid           bool
	received, acked uint64 // bytes; zero unless it uses TCP
	backlog         bool   // the peer has yet to acknowledge some bytes
	awaitsAck       bool   // like backlog, unless the peer's window is closed
	answered        uint64 // Conn.answeredID
}

func trafficOf(nc net.Conn) traffic {
	t := traffic{valid: true}
	switch s := socketOf(nc).(type) {
	case interface{ Traffic() (_, _ uint64, _ bool) }: // a simulated socket
		t.received, t.acked, t.backlog = s.Traffic()
		t.awaitsAck = t.backlog
	case *net.TCPConn:
		if i := tcpInfo(s); i != nil {
			t.received, t.acked, t.backlog = i.Bytes_received, i.Bytes_acked, i.Unacked+i.Notsent_bytes > 0
			// Nothing is sent while an interface is down.
			t.awaitsAck = i.Unacked > 0 || i.Notsent_bytes > 0 && i.Snd_wnd >= i.Snd_mss
		}
	}
	return t
}

// writeSteadily writes bufs to a socket whose write deadline is near. It extends the deadline until
// the peer has taken nothing for peerTimeout.
func writeSteadily(socket net.Conn, bufs *net.Buffers) error {
	for idle := time.Duration(0); ; {
		n, err := bufs.WriteTo(socket)
		if idle += rearm; n > 0 {
			idle = rearm
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) || idle >= peerTimeout {
			return err
		}
		if err := socket.SetWriteDeadline(time.Now().Add(rearm)); err != nil {
			return err
		}
	}
}
