package raftmeta

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	checkOp = "check metadata"
	// checkPoll is how long a request waits for a check that has an ID.
	checkPoll = 5 * time.Second
	// checkAbandoned is how long such a check waits for the next request.
	checkAbandoned = 3 * time.Second
)

// stateChecks runs one check of the replica's tables at a time, and keeps the last result.
type stateChecks struct {
	mu   sync.Mutex
	last *stateCheck
}

// stateCheck is a run of fsm.Check on the state of one moment. It outlives a request, because a
// large namespace takes hours.
type stateCheck struct {
	id       uint64
	detached bool
	canceled atomic.Bool
	done     chan struct{}
	report   *fsm.CheckReport
	err      error

	// Guarded by stateChecks.mu.
	waiters  int
	polledAt time.Time
}

func (c *stateCheck) running() bool {
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

func (c *stateCheck) abandonedLocked() bool {
	return c.waiters == 0 && (c.id == 0 || time.Since(c.polledAt) >= checkAbandoned)
}

// checkState starts the check that req names, or continues to wait for it.
func (n *Node) checkState(ctx context.Context, req *wirepb.Check) (*wirepb.CheckReply, error) {
	if ctx.Err() != nil {
		return nil, cfs.E(checkOp, control.ContextKind(ctx), ctx.Err())
	}
	c, err := n.joinCheck(req)
	if err != nil {
		return nil, err
	}
	defer n.leaveCheck(c)
	var poll <-chan time.Time
	if req.Id != 0 {
		poll = time.After(checkPoll)
	}
	select {
	case <-ctx.Done():
		return nil, cfs.E(checkOp, control.ContextKind(ctx), ctx.Err())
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

// joinCheck returns the check for a request. A new one replaces a check that has no caller.
func (n *Node) joinCheck(req *wirepb.Check) (*stateCheck, error) {
	n.checks.mu.Lock()
	defer n.checks.mu.Unlock()
	c := n.checks.last
	switch {
	case c != nil && req.Id != 0 && c.id == req.Id && (c.running() && !c.canceled.Load() || !c.running() && c.err == nil):
	case c != nil && c.running() && !c.abandonedLocked():
		return nil, cfs.Errorf(checkOp, cfs.Busy, "another check is running")
	default:
		if c != nil {
			c.canceled.Store(true)
		}
		c = &stateCheck{id: req.Id, detached: req.Detached && req.Id != 0, done: make(chan struct{})}
		n.checks.last = c
		go n.runCheck(c)
	}
	c.waiters++
	return c, nil
}

// leaveCheck ends a request. It cancels a check that is not detached, unless its caller returns.
func (n *Node) leaveCheck(c *stateCheck) {
	n.checks.mu.Lock()
	defer n.checks.mu.Unlock()
	c.waiters, c.polledAt = c.waiters-1, time.Now()
	if c.detached || !c.running() {
		return
	}
	time.AfterFunc(checkAbandoned, func() {
		n.checks.mu.Lock()
		defer n.checks.mu.Unlock()
		if c.abandonedLocked() {
			c.canceled.Store(true)
		}
	})
}

// runCheck gives up if the state is replaced or closed, which waits for it.
func (n *Node) runCheck(c *stateCheck) {
	defer close(c.done)
	c.err = n.state.view(func(v kv.View) (err error) {
		c.report, err = fsm.Check(&endedReader{Reader: v, ended: func() error {
			switch {
			case c.canceled.Load():
				return cfs.E("", cfs.Canceled, nil)
			case n.state.replacing.Load():
				return cfs.Errorf("", cfs.Unavailable, "the server is installing a snapshot or is stopping")
			}
			return nil
		}})
		return err
	})
}

// endedReader is a state whose scans end when ended says so.
type endedReader struct {
	fsm.Reader
	ended func() error
}

// Scan is fsm.Reader's.
func (r *endedReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		if err := r.ended(); err != nil {
			return false, err
		}
		return fn(k, v)
	})
}
