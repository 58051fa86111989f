package contact

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/internal/expiry"
)

// Conn is the context for the requests of one connection.
type Conn struct {
	context.Context
	monitor *Monitor
	period  *period // nil without a monitor
	server  context.Context
	cancel  context.CancelFunc
	stops   []func() bool
}

type connKey struct{}

// Accept returns the context of a new connection, which the caller ends. server ends when the
// gateway closes. closeSocket is called in its own goroutine if the connection must be closed.
func (m *Monitor) Accept(server context.Context, closeSocket func()) *Conn {
	c := &Conn{monitor: m, server: server}
	c.Context, c.cancel = context.WithCancel(expiry.Enforce(server))
	if m != nil {
		c.period = m.current.Load()
		c.stops = append(c.stops, context.AfterFunc(c.period.serving, c.cancel), context.AfterFunc(c.period.open, closeSocket))
	}
	return c
}

// End abandons the connection's requests. It may be called more than once.
func (c *Conn) End() {
	c.cancel()
	for _, stop := range c.stops {
		stop()
	}
}

// Value implements context.Context.
func (c *Conn) Value(key any) any {
	if key == (connKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// Check returns an error if the request of ctx is abandoned. A request must call it before it
// starts, because a cached answer or a buffered write succeeds whatever its context is.
func Check(ctx context.Context) error {
	if c, ok := ctx.Value(connKey{}).(*Conn); ok && c.monitor != nil {
		if c.monitor.Err() != nil || c.period.serving.Err() != nil {
			return ErrLost
		}
	}
	return ctx.Err()
}

// WithDeadline returns the context for a change whose request was complete at the given time.
func WithDeadline(ctx context.Context, complete time.Time) (context.Context, context.CancelFunc) {
	return context.WithDeadline(ctx, complete.Add(expiry.Timeout))
}

// Settle returns the context for a change whose retransmission needs the result of the original. If
// the request is abandoned while its command is in flight, the call waits to learn the outcome.
func Settle(ctx context.Context) context.Context { return expiry.Settle(ctx, Detach(ctx)) }

// Detach returns a context that has the values of ctx, but ends only when the gateway closes. It is
// for work that should finish once it has begun. Each of its changes still expires.
func Detach(ctx context.Context) context.Context {
	if c, ok := ctx.Value(connKey{}).(*Conn); ok {
		return detached{c.server, context.WithoutCancel(ctx)}
	}
	return ctx
}

type detached struct {
	context.Context
	values context.Context
}

// Value implements context.Context.
func (d detached) Value(key any) any { return d.values.Value(key) }
