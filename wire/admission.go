package wire

import (
	"cmp"
	linked "container/list"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// MinConns is the smallest ServerConfig.MaxConns.
	MinConns = 64
	// defaultMaxConns applies if ServerConfig.MaxConns is zero.
	defaultMaxConns = 4096

	// A reserve unit is 1/reserveShare of a server's connections, and at most maxReserveUnit.
	reserveShare   = 16
	maxReserveUnit = 256

	// evictAfterSweeps is the number of consecutive sweeps that must find a client's connection
	// unused before a full server may close it. A session's heartbeats keep its connection in use.
	evictAfterSweeps = 3
	// refusalLogInterval is the least time between two warnings about refused connections.
	refusalLogInterval = 10 * time.Second
)

// Texts by which a client recognizes a server's errors.
const (
	opRefuse  = "connection refused"
	textEvict = "the server is full and closed this idle connection"
)

// peerClass decides which reserve a connection may use.
type peerClass int

const (
	classHandshake peerClass = iota // has not completed its hello
	classClient
	classAnonymous // has no certificate, and can only enrol
	classAdmin
	classServer
	classEnd
)

var classNames = [classEnd]string{"handshake", "client", "anonymous", "admin", "server"}

// reserveUnits is the size of each class's reserve.
var reserveUnits = [classEnd]int{classHandshake: 1, classAnonymous: 1, classAdmin: 1, classServer: 2}

// classify returns the class of a peer. With TLS, its role must support what its hello claims. A
// mount is a client whatever its role.
func classify(p *Peer, tls bool) peerClass {
	switch {
	case tls && p.Role == cfs.RoleNone:
		return classAnonymous
	case p.NodeID != 0:
		return classServer
	case p.admin && (!tls || p.Role != cfs.RoleClient && p.Role != cfs.RoleGateway):
		return classAdmin
	}
	return classClient
}

// admission divides a server's connections among the classes of peers. Each class but the clients
// has a reserve, and all compete for the rest, the shared connections. Server.mu guards it.
type admission struct {
	limit   int // of all connections
	shared  int // limit less the reserves
	reserve [classEnd]int
	count   [classEnd]int
	metrics *Metrics

	// handshakes holds the connections of classHandshake, oldest first: TCP, then unix sockets.
	handshakes [2]linked.List
	idle       []idleConn // candidates for eviction as of the last sweep, longest idle last
	refused    int        // since the last warning
	warnedAt   time.Time
}

type idleConn struct {
	c      *serverConn
	sweeps int
}

func newAdmission(limit int, m *Metrics) *admission {
	a := &admission{limit: limit, shared: limit, metrics: m}
	for class, units := range reserveUnits {
		a.reserve[class] = units * min(limit/reserveShare, maxReserveUnit)
		a.shared -= a.reserve[class]
	}
	m.setConnLimits(a.limit, a.shared)
	return a
}

// sharedInUse returns the number of established connections that no reserve covers.
func (a *admission) sharedInUse() (n int) {
	for class := classClient; class < classEnd; class++ {
		n += max(0, a.count[class]-a.reserve[class])
	}
	return n
}

func (a *admission) add(c *serverConn, class peerClass) {
	c.class, c.counted = class, true
	a.count[class]++
	a.metrics.setClassConns(class, a.count[class])
}

// remove stops counting a connection. It does nothing if the connection is not counted.
func (a *admission) remove(c *serverConn) {
	if !c.counted {
		return
	}
	for i := range a.handshakes {
		a.handshakes[i].Remove(c.queued) // It ignores an element of another list.
	}
	c.counted = false
	a.count[c.class]--
	a.metrics.setClassConns(c.class, a.count[c.class])
}

// accept counts a new connection. If the server is full, it closes the oldest connection that has
// not completed its hello. There always is one, because established connections cannot use the
// reserve for handshakes.
func (a *admission) accept(c *serverConn, tcp bool) {
	total := 0
	for _, n := range a.count {
		total += n
	}
	if total >= a.limit {
		oldest := cmp.Or(a.handshakes[0].Front(), a.handshakes[1].Front()).Value.(*serverConn)
		a.remove(oldest)
		oldest.end()
		a.metrics.connRefused(classHandshake)
	}
	queue := &a.handshakes[1]
	if tcp {
		queue = &a.handshakes[0]
	}
	c.queued = queue.PushBack(c)
	a.add(c, classHandshake)
}

// admit moves a connection to its peer's class, or returns the reason for refusing it. Optional
// connections get only half of the shared ones, so that the busy clients leave room for others.
func (a *admission) admit(c *serverConn, class peerClass, optional bool) error {
	switch used := a.sharedInUse(); {
	case !c.counted:
		return cfs.E("hello from "+c.r.peer, cfs.Unavailable, c.ctx.Err())
	case optional && used >= a.shared/2:
		return cfs.Errorf(opRefuse, cfs.Overloaded, "the server is too busy for an additional connection")
	case used >= a.shared && a.count[class] >= a.reserve[class] && !a.evictIdle():
		a.refused++
		a.metrics.connRefused(class)
		return cfs.Errorf(opRefuse, cfs.Overloaded,
			"all %d client connections of the server are in use: raise its --max-connections or its limit on open files", a.shared)
	}
	a.remove(c)
	a.add(c, class)
	return nil
}

// evictIdle closes the client connection that has been idle the longest, and reports whether there
// was one.
func (a *admission) evictIdle() bool {
	for len(a.idle) > 0 {
		c := a.idle[len(a.idle)-1].c
		a.idle = slices.Delete(a.idle, len(a.idle)-1, len(a.idle))
		if c.counted && c.evict() {
			a.remove(c)
			a.metrics.idleClosed(sideServer)
			return true
		}
	}
	return false
}

// sweep runs every watchInterval. It ends the connections whose peer has gone while their reader
// was blocked, lists the idle ones, and logs refusals.
func (s *Server) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.admission
	a.idle = slices.Delete(a.idle, 0, len(a.idle))
	for _, c := range s.conns {
		if c.blocked.Load() && hungUp(c.raw) {
			c.end()
		}
		if c.counted && c.class == classClient {
			if sweeps := c.noteSweep(); sweeps >= evictAfterSweeps {
				a.idle = append(a.idle, idleConn{c, sweeps})
			}
		}
	}
	slices.SortFunc(a.idle, func(x, y idleConn) int { return cmp.Compare(x.sweeps, y.sweeps) })
	if a.refused > 0 && time.Since(a.warnedAt) >= refusalLogInterval {
		s.cfg.Logger.Warn("too many connections: raise --max-connections or the limit on open files",
			"refused", a.refused, "client_limit", a.shared, "limit", a.limit)
		a.refused, a.warnedAt = 0, time.Now()
	}
}

// admit applies the server's limits to a connection whose hello has been read.
func (c *serverConn) admit(p *Peer) error {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	return c.s.admission.admit(c, classify(p, c.s.cfg.TLS != nil), p.serial || p.optional)
}

// noteSweep returns the number of consecutive sweeps that have found the connection unused.
func (c *serverConn) noteSweep() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idleSweeps++; len(c.slots) > 0 || c.greetedPeer.Load() == nil {
		c.idleSweeps = 0
	}
	return c.idleSweeps
}

// evict closes the connection if it is still idle. A request that arrives from now on is not
// executed, and the farewell says so. The caller holds Server.mu.
func (c *serverConn) evict() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idleSweeps < evictAfterSweeps || c.s.closed {
		return false
	}
	c.evicted = true
	c.s.wg.Go(func() {
		c.farewell(OpPing, cfs.Errorf("", cfs.Overloaded, textEvict))
		// The reader discards requests until the peer closes. Closing at once would fail the peer's
		// writes, possibly before it has read the farewell.
		if half, ok := c.raw.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
			ctxtime.Sleep(c.ctx, lingerTimeout)
		}
		c.end()
	})
	return true
}
