package wire

import (
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// idleTimeout is the interval of a pool's sweeps. A sweep closes the connections that no call has
// used since the previous one.
const idleTimeout = 15 * time.Second

// sweepIdle closes the pool's idle connections. A call claims its slot under p.mu, so it either
// keeps the connection open or finds the slot empty and dials.
func (p *Pool) sweepIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeRetiredLocked()
	open := len(p.retired) > 0
	for _, a := range p.addrs {
		for i := range a.slots {
			s := &a.slots[i]
			busy := s.load.Load() > 0
			if s.alive() && !s.pinned && !s.used && !busy {
				s.conn.Close()
				s.conn = nil
				a.ramp.restart()
				p.cfg.Metrics.idleClosed(sideClient)
			}
			s.used = busy
			open = open || s.alive() && !s.pinned
		}
	}
	if open {
		p.idleSweep.Reset(idleTimeout)
	} else {
		p.idleSweep = nil
	}
}

// isEviction reports whether a call failed because the server had closed the connection as idle, or
// had drained it. The server has not executed the request.
func isEviction(err error) bool {
	remote, ok := errors.AsType[*RemoteError](err)
	return ok && remote.Text == textEvict && cfs.KindOf(err) == cfs.Unavailable
}

// isRefusal reports whether err is a full server's response to a hello.
func isRefusal(err error) bool {
	remote, ok := errors.AsType[*RemoteError](err)
	return ok && remote.Op == opRefuse
}
