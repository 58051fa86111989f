package wire

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// settleTimeout is how long a call waits for the first probes of a server's lanes.
	settleTimeout = 500 * time.Millisecond
	// locateTimeout bounds the request for a route, and locatePause separates two for one address.
	locateTimeout = time.Second
	locatePause   = 10 * time.Second
	// maxLaneChanges bounds how often one call moves to another lane.
	maxLaneChanges = MaxNetworks + 2
)

// laneTarget says where the connections with a key go. lane is nil for a main address.
type laneTarget struct {
	addr string
	lane *lane
	node cfs.NodeID
	cfg  DialConfig
}

func (p *Pool) target(key string) laneTarget {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.addrs[key].lane
	if l == nil || l == l.set.main() {
		return laneTarget{addr: key, cfg: p.cfg}
	}
	t := laneTarget{addr: l.addr, lane: l, node: l.set.route.Node, cfg: p.cfg}
	if t.cfg.Hello.ClusterID == "" { // Without TLS, nothing else would reject another cluster's node.
		t.cfg.Hello.ClusterID = p.addrs[l.set.main().key].cluster
	}
	return t
}

// dialTarget connects a slot. If a main address fails, it also looks for the server's route.
func (p *Pool) dialTarget(key string, s *poolSlot, kind connKind) (c *Conn, located *Peer, err error) {
	t := p.target(key)
	if t.lane == nil {
		if c, err = p.dialSlot(key, s, kind); err != nil {
			located = p.locate(key, err)
		}
		return c, located, err
	}
	c, err = dialConn(p.ctx, t.addr, t.cfg, kind)
	if err == nil {
		if err = t.lane.check(c.peer, addrPortOf(c.nc.LocalAddr()).Addr(), t.node); err != nil {
			c.Close()
			return nil, nil, err
		}
	}
	if err != nil && !isRefusal(err) {
		// A stranger's answer at this address must not pass for the cluster's.
		err = cfs.Errorf("", cfs.Unavailable, "%v", err)
	}
	return c, nil, err
}

// locate finds the route of a server whose main address has failed, in the directory or by asking
// another server. It returns the route and the cluster as a Peer, or nil.
func (p *Pool) locate(addr string, cause error) *Peer {
	if _, answered := errors.AsType[*RemoteError](cause); answered || p.ctx.Err() != nil {
		return nil
	}
	p.mu.Lock()
	a := p.addrs[addr]
	hasLanes := a.lane != nil
	// A server that has answered here has told its route, which may have changed since.
	needed := a.cluster == ""
	if hasLanes {
		needed = !a.lane.set.otherUp(a.lane)
	}
	// A refusal comes from the server's machine, so the server is not running.
	mayAsk := needed && !errors.Is(cause, syscall.ECONNREFUSED) && time.Since(a.locatedAt) >= locatePause
	p.mu.Unlock()
	if r := p.cfg.Directory.find(addr); r != nil && !hasLanes {
		return &Peer{ClusterID: p.cfg.Directory.clusterID(), route: r}
	}
	if !mayAsk {
		return nil
	}
	guide, inUse := p.cfg.Directory.nextGuide()
	if guide == "" {
		return nil
	}
	p.mu.Lock()
	a.locatedAt = time.Now()
	p.mu.Unlock()
	if !inUse { // There is probably no route, so the calls fail now. The next dial would find it.
		go p.askGuide(guide, addr)
		return nil
	}
	return p.askGuide(guide, addr)
}

// askGuide asks a server for the route of a main address, and adds it to the directory.
func (p *Pool) askGuide(guide, addr string) *Peer {
	cfg := p.cfg
	cfg.Directory, cfg.DialTimeout = &Directory{Own: p.cfg.Directory.Own, locate: addr}, locateTimeout
	c, err := dialConn(p.ctx, guide, cfg, connOptional)
	if err != nil {
		return nil
	}
	defer c.Close()
	r := c.peer.located
	if r == nil || r.Addr != addr {
		return nil
	}
	p.cfg.Directory.add(r)
	return &Peer{ClusterID: c.peer.ClusterID, route: r}
}

// refreshRoute asks a server for its route through a lane that is up. Only a hello carries the
// route, and the pool does not dial again while its connections work.
func (p *Pool) refreshRoute(s *laneSet) {
	p.mu.Lock()
	lanes, route, main := s.lanes, s.route, s.main()
	i := slices.IndexFunc(lanes, func(l *lane) bool { return l.state == laneUp })
	p.mu.Unlock()
	if i < 0 {
		return
	}
	t := p.target(lanes[i].key)
	t.cfg.DialTimeout = locateTimeout
	c, err := dialConn(p.ctx, t.addr, t.cfg, connOptional)
	if err != nil {
		return // A later failed probe tries again.
	}
	defer c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	sameServer := c.peer.NodeID == route.Node && c.peer.ClusterID == main.conns.cluster
	// If s.route has changed, another dial has brought a route that may be newer than this one.
	if sameServer && s.route == route {
		p.cfg.Directory.noteServer(c.peer)
		p.setRouteLocked(main.key, c.peer.route)
	}
}

// noteDialLocked updates the lanes after a dial, which has given c or err.
func (p *Pool) noteDialLocked(key string, c *Conn, located *Peer, err error) {
	a := p.addrs[key]
	isMain := a.lane == nil || a.lane == a.lane.set.main()
	if err == nil {
		p.cfg.Directory.noteServer(c.peer)
		located = c.peer
	}
	main := key
	if !isMain {
		main = a.lane.set.main().key
	}
	// A caller that has chosen a unix socket may have no certificate for any other address.
	if located != nil && isHostPort(main) {
		p.addrs[main].cluster = located.ClusterID
		p.setRouteLocked(main, located.route)
	}
	switch l := a.lane; {
	case l == nil:
	case err != nil:
		if l.connected() == nil {
			l.state, l.quiet = laneDown, 0
		}
	case c.via != "":
		l.state = laneDown
	case isMain:
		l.set.mainAddr = addrPortOf(c.nc.RemoteAddr())
		l.markUp()
	}
}

// awaitLanes waits until the first probes of a server's lanes have ended, so that a burst of shards
// does not go to the main address.
func (p *Pool) awaitLanes(ctx context.Context, addr string) {
	p.mu.Lock()
	l := p.addrs[addr].lane
	p.mu.Unlock()
	if l == nil || l.set.isSettled() {
		return
	}
	timeout := time.NewTimer(settleTimeout)
	defer timeout.Stop()
	select {
	case <-l.set.settled:
	case <-ctx.Done():
	case <-timeout.C:
		p.mu.Lock()
		defer p.mu.Unlock()
		l.set.settle()
	}
}

// canMove reports whether a call that has failed on the lane with a key should try another one.
func (p *Pool) canMove(ctx context.Context, addr, key string, err error) bool {
	if _, answered := errors.AsType[*RemoteError](err); answered && !isRefusal(err) {
		return false
	}
	p.awaitLanes(ctx, addr)
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.addrs[key].lane
	return ctx.Err() == nil && l != nil && l.state != laneUp && l.set.otherUp(l)
}
