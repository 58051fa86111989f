package nlm

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	// maxWaiters bounds the blocked requests, each of which has a goroutine.
	maxWaiters = 4096
	// replyDelay is how long a blocking LOCK waits before it replies that it is blocked. A short
	// wait needs no callback, and a deadlock is reported at once.
	replyDelay = 100 * time.Millisecond
	// claimTimeout is how long the outcome of a wait is kept for a client that cannot be called.
	// The Linux client repeats a blocked request every 30 seconds.
	claimTimeout = 2 * time.Minute
	// callbackRetry is the pause after a failed callback.
	callbackRetry = 2 * time.Second
)

type waiterKey struct {
	holdingKey
	lock cfs.Lock
}

// waiter is a blocked request. It leaves Server.waiters once: either the client has learned its
// outcome, or it is abandoned and a lock that it got is given back.
type waiter struct {
	*request
	ctx     context.Context // ends when the waiter is removed
	cancel  context.CancelFunc
	replied chan struct{} // closed when the first LOCK call has its status
	decided chan struct{} // closed when outcome is set
	settled chan struct{} // closed when the goroutine no longer changes locks
	outcome status

	abandoned bool // set before ctx ends
}

func (r *request) waiterKey() waiterKey { return waiterKey{r.holdingKey, r.lock} }

func (s *Server) findWaiter(r *request) *waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiters[r.waiterKey()]
}

// wait starts to wait for a lock, and returns the status for the reply.
func (s *Server) wait(r *request) status {
	w := &waiter{request: r, replied: make(chan struct{}), decided: make(chan struct{}), settled: make(chan struct{})}
	s.mu.Lock()
	switch {
	case s.waiters[r.waiterKey()] != nil: // a retransmission
		s.mu.Unlock()
		return blocked
	case len(s.waiters) >= maxWaiters:
		s.mu.Unlock()
		return noLocks
	}
	w.ctx, w.cancel = context.WithCancel(s.ctx)
	s.waiters[r.waiterKey()] = w
	s.mu.Unlock()

	s.wg.Go(func() { s.runWaiter(w) })
	defer close(w.replied)
	select {
	case <-w.decided:
		if s.remove(w, false) {
			return w.outcome
		}
	case <-time.After(replyDelay):
	}
	return blocked
}

// poll returns the status of a request that is still waiting, or whose wait has failed. A granted
// request must be executed again, because the client may have unlocked the range since.
func (s *Server) poll(r *request) (_ status, ok bool) {
	w := s.findWaiter(r)
	if w == nil {
		return 0, false
	}
	select {
	case <-w.decided:
		if s.remove(w, false) && w.outcome != granted {
			return w.outcome, true
		}
		<-w.settled
		return 0, false
	default:
		if r.block {
			return blocked, true
		}
		return denied, true
	}
}

// remove ends a wait, and reports whether it had not ended yet.
func (s *Server) remove(w *waiter, abandoned bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiters[w.waiterKey()] != w {
		return false
	}
	delete(s.waiters, w.waiterKey())
	w.abandoned = abandoned
	w.cancel()
	return true
}

// cancelWait serves CANCEL. It returns when the request has left no lock behind.
func (s *Server) cancelWait(r *request) {
	w := s.findWaiter(r)
	if w != nil {
		s.remove(w, true)
		<-w.settled
	}
}

// abandon ends and returns the waits of the hosts that match.
func (s *Server) abandon(match func(h host, state uint32) bool) (matching []*waiter) {
	s.mu.Lock()
	for _, w := range s.waiters {
		if match(w.host, w.state) {
			matching = append(matching, w)
		}
	}
	s.mu.Unlock()
	for _, w := range matching {
		s.remove(w, true)
	}
	return matching
}

func (s *Server) runWaiter(w *waiter) {
	defer close(w.settled)
	fs := w.file.FS
	session, err := inOneSession(fs.Session, func() error { return fs.SetLock(w.ctx, w.cred, w.ino, w.lock, true) })
	before, _ := s.locks.held(w.request)
	if err == nil {
		s.locks.set(w.request, w.lock, session)
	}
	w.outcome = statusOf(err)
	close(w.decided)
	<-w.replied

	ctx, cancel := context.WithTimeout(w.ctx, claimTimeout)
	defer cancel()
	mayHold := false
	if err == nil {
		mayHold = s.offer(ctx, w)
	} else {
		<-ctx.Done() // No callback carries an error, so the client has to poll.
	}
	s.remove(w, !mayHold)
	if err == nil && w.abandoned && s.ctx.Err() == nil {
		if err := s.restore(s.ctx, w.request, before); err != nil {
			s.cfg.Logger.Warn("cannot give back an unwanted lock", "client", w.peer.client, "ino", uint64(w.ino), "err", err)
		}
	}
}

// offer calls the client until it accepts or refuses a granted lock, or ctx ends. It reports
// whether the client may believe that it holds the lock.
func (s *Server) offer(ctx context.Context, w *waiter) (mayHold bool) {
	var args xdr.Writer
	args.String("cfs") // the cookie
	args.Bool(w.lock.Type == cfs.LockWrite)
	args.Fixed(w.encoded)
	for ctx.Err() == nil {
		results, sent, err := s.call(ctx, w.peer, Program, Version, procGranted, args.B)
		r := xdr.NewReader(results)
		r.Opaque(maxObject)
		if st := status(r.Uint32()); err == nil && r.Err() == nil {
			// A client also refuses a lock that it accepted in a call whose reply was lost.
			return st == granted || mayHold
		}
		mayHold = mayHold || sent
		ctxtime.Sleep(ctx, callbackRetry)
	}
	return mayHold
}
