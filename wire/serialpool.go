package wire

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxSerialPerAddr and maxSerial bound a pool's serial connections to one server and to all.
	maxSerialPerAddr = 16
	maxSerial        = 256
	// serialIdleTimeout is how long an unused serial connection stays open.
	serialIdleTimeout = 10 * time.Second
	// serialRetry is the pause after a failed dial, and serialRefusedRetry the pause if the server
	// is too old or has too many connections.
	serialRetry        = time.Second
	serialRefusedRetry = time.Minute
)

// serialConns are a pool's serial connections to one server. Pool.mu guards them.
type serialConns struct {
	idle    []*serialConn // least recently used first
	count   int           // idle, in use or being dialed
	dialing bool
	retryAt time.Time
}

// takeSerial returns an idle serial connection. If there is none, it returns nil and may dial one
// in the background, provided that the server is known to be reachable.
func (p *Pool) takeSerial(addr string, bulk bool) *serialConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.addrs[addr]
	if a == nil || p.closed {
		return nil
	}
	key, a := p.laneForLocked(addr, a, callBytes, bulk)
	s := &a.serial
	if last := len(s.idle) - 1; last >= 0 {
		c := s.idle[last]
		s.idle = s.idle[:last]
		return c
	}
	if !s.dialing && s.count < maxSerialPerAddr && p.serials < maxSerial && a.slots[0].alive() && time.Now().After(s.retryAt) {
		s.dialing = true
		s.count++
		p.serials++
		go p.addSerial(key, s)
	}
	return nil
}

func (p *Pool) addSerial(key string, s *serialConns) {
	t := p.target(key)
	c, err := dialSerial(p.ctx, t.addr, t.cfg)
	if err == nil && t.lane != nil {
		if err = t.lane.check(c.peer, addrPortOf(c.socket.local).Addr(), t.node); err != nil {
			_ = c.socket.Close() // It has carried only the hellos.
		}
	}
	if err == nil {
		c.key = key
		p.cfg.Metrics.connOpened(sideClient)
		p.putSerial(c, nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.dialing = false; err == nil {
		return
	}
	s.count--
	p.serials--
	s.retryAt = time.Now().Add(serialRetry)
	if k := cfs.KindOf(err); k == cfs.Unsupported || k == cfs.Overloaded {
		s.retryAt = time.Now().Add(serialRefusedRetry)
	}
}

// putSerial returns a connection to the pool, or closes it if broken is not nil or its key is
// half used.
func (p *Pool) putSerial(c *serialConn, broken error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.addrs[c.key].serial
	if broken != nil || needsSuccessor(c.nc) || p.closed || p.gone != nil && p.gone(c.peer) != nil {
		p.closeSerialLocked(s, c)
		return
	}
	c.idleAt = time.Now()
	if s.idle = append(s.idle, c); p.sweep == nil {
		p.sweep = time.AfterFunc(serialIdleTimeout, p.sweepSerial)
	}
}

func (p *Pool) closeSerialLocked(s *serialConns, c *serialConn) {
	_ = c.socket.Close() // It has no unsent data that matters.
	s.count--
	p.serials--
	p.cfg.Metrics.connClosed(sideClient)
}

// closeIdleSerialLocked closes the idle serial connections that match.
func (p *Pool) closeIdleSerialLocked(match func(*serialConn) bool) {
	for _, a := range p.addrs {
		a.serial.idle = slices.DeleteFunc(a.serial.idle, func(c *serialConn) bool {
			if !match(c) {
				return false
			}
			p.closeSerialLocked(&a.serial, c)
			return true
		})
	}
}

func (p *Pool) sweepSerial() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeIdleSerialLocked(func(c *serialConn) bool { return time.Since(c.idleAt) >= serialIdleTimeout })
	if p.serials > 0 && !p.closed {
		p.sweep.Reset(serialIdleTimeout)
	} else {
		p.sweep = nil
	}
}
