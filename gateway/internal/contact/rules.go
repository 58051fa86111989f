package contact

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/internal/expiry"
)

const (
	// ReadPatience is how long a read waits for the cluster before it is refused.
	ReadPatience = 2 * time.Minute
	// RefusalDelay is how long the refusal of a change waits for the cluster. An S3 client makes a
	// few attempts in quick succession, so prompt refusals would use them up within seconds.
	RefusalDelay = expiry.Timeout
)

// state is the state of a connection's contact with the cluster. It only moves forward.
type state uint8

const (
	inContact state = iota // The gateway has been in contact since it accepted the connection.
	lost                   // The gateway has lost contact.
	stale                  // Contact is back, but the socket may hold requests of any age.
	numStates
)

// Kind is a kind of request.
type Kind uint8

// The kinds of requests. A health probe has none: it asks [Monitor.Err].
const (
	Call   Kind = iota // any NFS call, whose client retries without limit
	Read               // an S3 request that changes nothing
	Change             // any other S3 request
)

// verdict is what happens to a request.
type verdict uint8

const (
	run         verdict = iota
	wait                // It runs when contact is back, and is refused after ReadPatience.
	refuse              // It is canceled, and its client is told to retry.
	refuseLater         // Like refuse, but the reply waits for contact, up to RefusalDelay.
)

func (v verdict) cancels() bool { return v == refuse || v == refuseLater }

// rules decides the fate of every request. The package comment has the same table.
var rules = [...][numStates]verdict{
	Call:   {inContact: run, lost: refuse, stale: refuse},
	Read:   {inContact: run, lost: wait, stale: run},
	Change: {inContact: run, lost: refuseLater, stale: refuse},
}

// verdictOf returns the current verdict on the request of ctx. The connection is nil for a context
// that has none.
func verdictOf(ctx context.Context) (verdict, *Conn) {
	c, ok := ctx.Value(connKey{}).(*Conn)
	if !ok {
		return run, nil
	}
	r, _ := ctx.Value(requestKey{}).(request) // The default kind is Call.
	return rules[r.kind][c.state()], c
}

// Check returns an error if the request of ctx is abandoned. A request must call it before it
// starts, because a cached answer or a buffered write succeeds whatever its context is.
func Check(ctx context.Context) error {
	if v, _ := verdictOf(ctx); v.cancels() {
		return ErrLost
	}
	return ctx.Err()
}

// Await is Check for a new request that may have to wait for the cluster first.
func Await(ctx context.Context) error {
	if v, c := verdictOf(ctx); v == wait && !c.awaitContact(ReadPatience) {
		return ErrLost
	}
	return Check(ctx)
}

// DelayRefusal returns when the client of a failed request should be told to retry. received is
// when the gateway last read a part of the request.
func DelayRefusal(ctx context.Context, received time.Time) {
	if v, c := verdictOf(ctx); v == refuseLater {
		c.awaitContact(RefusalDelay - time.Since(received))
	}
}
