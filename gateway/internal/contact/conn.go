package contact

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/internal/expiry"
)

// Conn is the context for the requests of one connection. By itself, it is that of a [Call].
type Conn struct {
	context.Context // ends with open, and at a loss of contact

	open    context.Context // ends with the connection
	monitor *Monitor
	period  *period // nil without a monitor
	server  context.Context
	cancel  context.CancelFunc // of open
	stops   []func() bool
}

type (
	connKey    struct{}
	requestKey struct{}
)

// request describes the request of a context.
type request struct {
	kind    Kind
	arrived time.Time
}

// Accept returns the context of a new connection, which the caller ends. server ends when the
// gateway closes. onStale is called in its own goroutine when the connection becomes stale. The
// caller must then close it, as soon as its reads have finished.
func (m *Monitor) Accept(server context.Context, onStale func()) *Conn {
	c := &Conn{monitor: m, server: server}
	c.open, c.cancel = context.WithCancel(context.WithValue(expiry.Enforce(server), connKey{}, c))
	c.Context = c.open
	if m != nil {
		serving, lose := context.WithCancel(c.open)
		c.Context, c.period = serving, m.current.Load()
		c.stops = append(c.stops, context.AfterFunc(c.period.serving, lose), context.AfterFunc(c.period.open, onStale))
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

// For returns the context for a request that has just arrived.
func (c *Conn) For(kind Kind) context.Context {
	parent := c.open
	if rules[kind][lost].cancels() {
		parent = c.Context
	}
	return context.WithValue(parent, requestKey{}, request{kind, time.Now()})
}

// IsStale reports whether the connection has been open during a loss of contact that is over.
func (c *Conn) IsStale() bool { return c.state() == stale }

func (c *Conn) state() state {
	if c.monitor == nil {
		return inContact
	}
	c.monitor.noticeSilence()
	switch {
	case c.period.serving.Err() == nil:
		return inContact
	case c.period.open.Err() == nil:
		return lost
	}
	return stale
}

// awaitContact waits until the connection is stale or has ended. It returns false after a timeout.
func (c *Conn) awaitContact(timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-c.period.open.Done():
	case <-c.open.Done():
	case <-timer.C:
		return false
	}
	return true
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
