// Package statecheck runs consistency checks of one replica's tables, on any voter or learner.
//
// A check can take hours, so a caller gives it an ID and polls until the reply is not Running:
//
//	reply, err := checker.Check(ctx, &wirepb.Check{Id: id})
//
// A check is abandoned when its caller stops polling. It is then canceled, unless it is detached:
// a detached check continues until another one replaces it.
package statecheck

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	checkOp = "check metadata"
	// pollTimeout is how long a request waits for a check that has an ID.
	pollTimeout = 5 * time.Second
	// abandonAfter is how long such a check waits for the next request.
	abandonAfter = 3 * time.Second
)

// Checker runs one check at a time, and keeps the last result. It is safe for concurrent use.
type Checker struct {
	view    func(func(fsm.Reader) error) error
	closing func() bool

	mu   sync.Mutex
	last *run
}

// New returns a checker. view opens a view of the state, and closing reports whether the store is
// waiting for its views to close.
func New(view func(func(fsm.Reader) error) error, closing func() bool) *Checker {
	return &Checker{view: view, closing: closing}
}

// run is one call of fsm.Check on the state of one moment. It outlives a request, because a
// large namespace takes hours.
type run struct {
	id       uint64
	detached bool
	canceled atomic.Bool
	done     chan struct{}
	report   *fsm.CheckReport
	err      error

	// Guarded by Checker.mu.
	waiters  int
	polledAt time.Time
}

func (c *run) running() bool {
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

func (c *run) abandonedLocked() bool {
	return c.waiters == 0 && (c.id == 0 || time.Since(c.polledAt) >= abandonAfter)
}

// Check starts the check that req names, or continues to wait for it.
func (k *Checker) Check(ctx context.Context, req *wirepb.Check) (*wirepb.CheckReply, error) {
	if ctx.Err() != nil {
		return nil, cfs.E(checkOp, cfs.ContextKind(ctx.Err()), ctx.Err())
	}
	c, err := k.join(req)
	if err != nil {
		return nil, err
	}
	defer k.leave(c)
	var poll <-chan time.Time
	if req.Id != 0 {
		poll = time.After(pollTimeout)
	}
	select {
	case <-ctx.Done():
		return nil, cfs.E(checkOp, cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-poll:
		return &wirepb.CheckReply{Running: true}, nil
	case <-c.done:
	}
	if c.err != nil {
		return nil, cfs.E(checkOp, cfs.KindOf(c.err), c.err)
	}
	r := c.report
	return &wirepb.CheckReply{AppliedIndex: r.AppliedIndex, Inodes: r.Inodes, Extents: r.Extents, Stripes: r.Stripes, Faults: r.Faults, Examples: r.Examples}, nil
}

// join returns the check for a request. A new one replaces a check that has no caller.
func (k *Checker) join(req *wirepb.Check) (*run, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.last
	switch {
	case c != nil && req.Id != 0 && c.id == req.Id && (c.running() && !c.canceled.Load() || !c.running() && c.err == nil):
	case c != nil && c.running() && !c.abandonedLocked():
		return nil, cfs.Errorf(checkOp, cfs.Busy, "another check is running")
	default:
		if c != nil {
			c.canceled.Store(true)
		}
		c = &run{id: req.Id, detached: req.Detached && req.Id != 0, done: make(chan struct{})}
		k.last = c
		go k.execute(c)
	}
	c.waiters++
	return c, nil
}

// leave ends a request. It cancels a check that is not detached, unless its caller returns.
func (k *Checker) leave(c *run) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c.waiters, c.polledAt = c.waiters-1, time.Now()
	if c.detached || !c.running() {
		return
	}
	time.AfterFunc(abandonAfter, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if c.abandonedLocked() {
			c.canceled.Store(true)
		}
	})
}

// execute runs a check. It aborts if the store is closing, because that waits for all views.
func (k *Checker) execute(c *run) {
	defer close(c.done)
	c.err = k.view(func(v fsm.Reader) (err error) {
		c.report, err = fsm.Check(&interruptibleReader{Reader: v, interrupted: func() error {
			switch {
			case c.canceled.Load():
				return cfs.E("", cfs.Canceled, nil)
			case k.closing():
				return cfs.Errorf("", cfs.Unavailable, "the server is installing a snapshot or is stopping")
			}
			return nil
		}})
		return err
	})
}

// interruptibleReader fails its scans once interrupted returns an error.
type interruptibleReader struct {
	fsm.Reader
	interrupted func() error
}

// Scan implements fsm.Reader.
func (r *interruptibleReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		if err := r.interrupted(); err != nil {
			return false, err
		}
		return fn(k, v)
	})
}
