package wire

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
)

// The pause between two attempts to reach the leader doubles from the first value to the second.
const (
	minLeaderPause = 5 * time.Millisecond
	maxLeaderPause = 200 * time.Millisecond
)

// LeaderConfig configures a [Leader]. Pool and Servers are required.
type LeaderConfig struct {
	// Pool carries the requests. The caller closes it.
	Pool *Pool
	// Servers returns the addresses to try, at least one. It is called by NewLeader and after a
	// failed attempt, possibly concurrently. The Leader does not modify the result.
	Servers func() []string
	// Connect, if set, replaces Pool.Conn, for example to check the peer before a request is sent.
	Connect func(ctx context.Context, addr string) (*Conn, error)
	// StallTimeout ends an attempt of Call that makes no progress; see WithStallTimeout.
	StallTimeout time.Duration
	// Relay lets a server that redirects to an unreachable leader relay the connection.
	Relay bool
	// AttemptTimeout limits each attempt of Call. Zero means that only the context limits it.
	AttemptTimeout time.Duration
	// Retry, if set, is called after each failed attempt that would be retried. If it returns an
	// error, the call ends with that error.
	Retry func(Attempt) error
	// Done, if set, ends calls with cfs.Closed once it is closed, at their next pause.
	Done <-chan struct{}
	// Self is the caller's own address, if the caller is one of the servers. A server does not deny
	// itself, so any failure at this address counts as agreement with the other servers' denials.
	Self string
}

// Attempt describes a failed attempt to reach the leader.
type Attempt struct {
	N       int           // number of attempts so far, starting at 1
	Elapsed time.Duration // time since the call began
	Err     error         // error of this attempt
	Denied  error         // the call's most recent error of kind cfs.Denied, or nil
}

// Leader sends requests to a cluster's Raft leader. It remembers the presumed leader, follows
// redirects, and tries the servers in rotation if there is no redirect. It is safe for concurrent
// use.
type Leader struct {
	cfg  LeaderConfig
	addr atomic.Pointer[string]

	mu   sync.Mutex // serializes failover
	next int        // index of the next server in the rotation
}

// NewLeader returns a Leader that starts with the first server. It makes no connection.
func NewLeader(cfg LeaderConfig) *Leader {
	l := &Leader{cfg: cfg, next: 1}
	l.SetAddr(cfg.Servers()[0])
	return l
}

// Addr returns the address of the presumed leader.
func (l *Leader) Addr() string { return *l.addr.Load() }

// SetAddr makes addr the presumed leader.
func (l *Leader) SetAddr(addr string) { l.addr.Store(&addr) }

// Failover gives up on addr after a request to it failed with err. The presumed leader becomes the
// server that err redirects to, or else the next one in the rotation. Failover does nothing if addr
// is no longer the presumed leader.
func (l *Leader) Failover(addr string, err error) {
	if to := redirect(addr, err); to != "" {
		if l.cfg.Relay {
			l.cfg.Pool.noteRedirect(to, addr)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.Addr() == addr {
			l.SetAddr(to)
		}
		return
	}
	servers := l.cfg.Servers()
	l.mu.Lock()
	defer l.mu.Unlock()
	// The rotation does not restart from addr, so a stale redirect cannot hide the other servers.
	for i := 0; i < len(servers) && l.Addr() == addr; i++ {
		l.SetAddr(servers[l.next%len(servers)])
		l.next = (l.next + 1) % len(servers)
	}
}

// Try sends a request to the presumed leader and does not retry. It fails over if the error
// suggests that another server would do better.
func (l *Leader) Try(ctx context.Context, op Op, req, resp proto.Message) error {
	_, err := l.try(ctx, l.Addr(), leaderRequest{op: op, req: req, resp: resp})
	return err
}

// Call sends a request to the leader and retries [Transient] errors until ctx ends. The request
// must be idempotent, or deduplicated by the server.
//
// One server's cfs.Denied may be due to its clock or certificate, so Call returns that error only
// after all servers have denied the caller in a row.
//
// The result unsure reports that an attempt failed with a transient error, so the request may have
// taken effect regardless of the final result.
func (l *Leader) Call(ctx context.Context, op Op, req, resp proto.Message) (unsure bool, err error) {
	return l.call(ctx, leaderRequest{op: op, req: req, resp: resp})
}

// CallOnce is like Call for a request that must not be executed twice. After sending the request,
// it retries only if the server rejected it with cfs.NotLeader or cfs.Overloaded. After any other
// transient error, the outcome is unknown. AttemptTimeout does not apply.
func (l *Leader) CallOnce(ctx context.Context, op Op, req, resp proto.Message) error {
	_, err := l.call(ctx, leaderRequest{op: op, req: req, resp: resp, once: true})
	return err
}

// leaderRequest is the argument of a call.
type leaderRequest struct {
	op        Op
	req, resp proto.Message
	once      bool        // see CallOnce
	started   *SerialCall // if not nil, the next attempt, which is already in flight
}

// isHeld reports whether an attempt timed out at a live server that may still be working on it.
func (q leaderRequest) isHeld(err error) bool {
	return q.op != OpHeartbeat && errors.Is(err, errOvertaken)
}

func (l *Leader) call(ctx context.Context, q leaderRequest) (unsure bool, err error) {
	start := time.Now()
	r := leaderRetry{pause: minLeaderPause}
	if !q.once && l.cfg.StallTimeout > 0 {
		ctx = WithStallTimeout(ctx, l.cfg.StallTimeout)
	}
	for {
		addr := l.Addr()
		if q.started != nil {
			addr = q.started.Addr
		}
		attempt, cancel := ctx, context.CancelFunc(func() {})
		if !q.once && l.cfg.AttemptTimeout > 0 {
			attempt, cancel = context.WithTimeout(ctx, l.cfg.AttemptTimeout)
		}
		sent, err := l.try(attempt, addr, q)
		cancel()
		q.started = nil
		kind := cfs.KindOf(err)
		if !Transient(err) && kind != cfs.Denied {
			return unsure, err
		}
		if q.once && sent && kind != cfs.NotLeader && kind != cfs.Overloaded {
			return unsure, err
		}
		unsure = unsure || kind != cfs.Denied
		if q.isHeld(err) {
			// The leader is alive, and each attempt adds to its load. A query also starts over, so
			// with a fixed timeout a slow one would never finish.
			ctx = withLongerHold(ctx)
		}
		r.Elapsed = time.Since(start)
		if err := l.prepareRetry(ctx, &r, q.op, addr, err); err != nil {
			return unsure, err
		}
	}
}

// try makes one attempt. The result sent is false only if the request certainly was not sent. If
// q.once is set, that holds for every connection failure.
func (l *Leader) try(ctx context.Context, addr string, q leaderRequest) (sent bool, err error) {
	var conn *Conn
	switch {
	case q.started != nil:
		sent = true
		_, err = q.started.Wait(ctx)
	case l.cfg.Connect != nil:
		conn, err = l.cfg.Connect(ctx, addr)
	case q.once:
		conn, err = l.cfg.Pool.Conn(ctx, addr)
	default: // Pool.Call spreads the load over the pool's connections.
		sent = true
		_, err = l.cfg.Pool.Call(ctx, addr, q.op, q.req, nil, q.resp, nil)
	}
	if !sent && err == nil {
		sent = true
		_, err = conn.Call(ctx, q.op, q.req, nil, q.resp, nil)
	}
	if kind := cfs.KindOf(err); Transient(err) || kind == cfs.Denied || kind == cfs.IO {
		// A request that waits for another client must not send all others away from the leader.
		waits := q.isHeld(err)
		// Nor must one that is throttled: a follower would drop the acknowledgements of recalls.
		_, answered := errors.AsType[*RemoteError](err)
		waits = waits || (q.op == OpCommand || q.op == OpQuery) && kind == cfs.Overloaded && answered && !isRefusal(err)
		// A serial connection has no other replies that would show a live leader. The heartbeats and
		// the next attempt use a shared one, and find out.
		waits = waits || q.started != nil && q.started.stalled
		// The server answers on another path, which the next attempt takes.
		waits = waits || errors.Is(err, errLaneFailed)
		// A cancellation says nothing about the server either.
		if !waits && !errors.Is(ctx.Err(), context.Canceled) {
			l.Failover(addr, err)
		}
	}
	return sent, err
}

// leaderRetry is the state of one call between its attempts.
type leaderRetry struct {
	Attempt
	pause      time.Duration
	redirected bool     // the last attempt followed a redirect without a pause
	deniers    []string // servers that have denied the caller in a row
}

// prepareRetry records a failed attempt and waits until the next one is due. It returns the call's
// error if there is to be no further attempt.
func (l *Leader) prepareRetry(ctx context.Context, r *leaderRetry, op Op, addr string, err error) error {
	// An attempt that ctx cut short says less than the one before it, and a redirect says less than
	// the leader's refusal of the connection.
	hides := ctx.Err() != nil || cfs.KindOf(err) == cfs.NotLeader && isRefusal(r.Err)
	if r.N++; !hides || r.Err == nil {
		r.Err = err
	}
	denied, immediate := cfs.KindOf(err) == cfs.Denied, false
	if denied {
		r.Denied = err
	}
	switch {
	case !denied && addr != l.cfg.Self:
		r.deniers = r.deniers[:0]
	case !slices.Contains(r.deniers, addr):
		r.deniers, immediate = append(r.deniers, addr), denied
	}
	undecided := func(server string) bool { return !slices.Contains(r.deniers, server) }
	if r.Denied != nil && !slices.ContainsFunc(l.cfg.Servers(), undecided) {
		return r.Denied
	}
	if ctx.Err() == nil && l.cfg.Retry != nil {
		if err := l.cfg.Retry(r.Attempt); err != nil {
			return err
		}
	}
	// Pause after every second redirect, because two servers may redirect to each other.
	r.redirected = !r.redirected && redirect(addr, err) != ""
	if ctx.Err() == nil && (immediate || r.redirected) {
		return nil
	}
	select {
	case <-ctx.Done():
		return cfs.E(op.String(), cfs.KindOf(cfs.ContextError(ctx, "")), r.Err)
	case <-l.cfg.Done:
		return cfs.E(op.String(), cfs.Closed, r.Err)
	case <-time.After(r.pause):
		r.pause = min(2*r.pause, maxLeaderPause)
		return nil
	}
}

// redirect returns the leader that the server at addr named in err, or "" if it named none or
// itself.
func redirect(addr string, err error) string {
	if remote, ok := errors.AsType[*RemoteError](err); ok && remote.Leader != addr {
		return remote.Leader
	}
	return ""
}

// Transient reports whether a failed request may succeed later or at another server.
func Transient(err error) bool {
	switch cfs.KindOf(err) {
	case cfs.NotLeader, cfs.Unavailable, cfs.Timeout, cfs.Overloaded, cfs.Closed, cfs.Canceled:
		return true
	}
	return false
}
