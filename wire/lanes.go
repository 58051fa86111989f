package wire

import (
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A pool has a lane for each address of a server that has several. Two rules choose among them:
//
//   - Shards take the named network on which they are expected to finish first (lanerate.go). Among
//     equals, they take the one that carries the fewest bytes to and from all servers.
//   - Everything else takes the first lane that is up, beginning with the main address. So do
//     shards if no named network works.
//
// lanewatch.go changes the states of the lanes. Pool.mu guards everything in this file.

// laneState says whether a lane gets calls.
type laneState uint8

const (
	laneDown   laneState = iota // it is new or has failed, and gets only probes
	laneSilent                  // its bytes are not acknowledged; new calls prefer another lane
	laneUp
)

// lane is one of a server's addresses, as one pool uses it.
type lane struct {
	key   string // in Pool.addrs
	addr  string
	path  Path // zero for the main address and for the name
	conns *poolAddr
	set   *laneSet
	// networkLoad is the load of all the pool's lanes in this network. It is nil without a path.
	networkLoad *atomic.Int64

	rate   laneRate
	state  laneState
	worked bool // it has been up
	// unrouted is set if this machine has no route to the path from within the path's network.
	unrouted bool
	failures int // consecutive failed probes while another lane was up

	probing  bool
	probedAt time.Time // when the last probe began
	probeAt  time.Time // the earliest time for the next probe
	heardAt  time.Time // when the server last acknowledged bytes or answered a probe here
	acked    uint64    // the sum over its connections, at the last sample
	quiet    int       // consecutive samples in which it waited in vain
	silentAt time.Time // when those made it silent
	late     bool      // the reply of a serial call is overdue
	starved  int       // consecutive samples in which it had calls, but sent nothing
}

func (l *lane) isNetwork() bool { return l.path.Network.IsValid() }

func (l *lane) load() (bytes int64) {
	for i := range l.conns.slots {
		bytes += l.conns.slots[i].load.Load()
	}
	return bytes
}

// connected returns a slot with a connection, or nil.
func (l *lane) connected() *poolSlot {
	for i := range l.conns.slots {
		if s := &l.conns.slots[i]; s.alive() {
			return s
		}
	}
	return nil
}

func (l *lane) markUp() {
	if l.state == laneDown {
		// The calls that were caught in the outage would make the lane look slow.
		l.rate = laneRate{}
	}
	l.state, l.worked, l.heardAt = laneUp, true, time.Now()
	l.failures, l.quiet = 0, 0
}

// laneSet is the lanes to one server.
type laneSet struct {
	route *Route
	lanes []*lane // the main address, the networks, and then the name
	// mainAddr is what the main address has resolved to. The network with that address is no
	// alternative to it.
	mainAddr netip.AddrPort
	turn     int  // rotates the choice among equally loaded lanes
	bulk     bool // it has carried shards

	refreshedAt time.Time // when refreshRoute last began

	settled  chan struct{} // closed when the first probes have ended
	usedAt   time.Time
	watched  bool          // a goroutine runs watchLanes
	sleeping bool          // that goroutine waits for wake
	wake     chan struct{} // capacity 1
}

func (s *laneSet) main() *lane { return s.lanes[0] }

// isBulk reports whether an operation's calls are spread over the networks. They can be repeated.
func isBulk(op Op) bool { return op == OpPutShard || op == OpGetShard }

// choose returns the lane for a call of the given size.
func (s *laneSet) choose(bytes int64, bulk bool) *lane {
	if bulk {
		s.bulk = true
		if l := s.firstToFinish(bytes); l != nil {
			return l
		}
	}
	if main := s.main(); main.state != laneUp {
		// A silent main address is better than its twin, but one that is down is not.
		if l := s.firstUp(main.state == laneDown); l != nil {
			return l
		}
	}
	return s.main()
}

// firstToFinish returns a network lane, or nil if all are down. A silent one may only be congested,
// which is no reason to move shards to a management network.
func (s *laneSet) firstToFinish(bytes int64) (best *lane) {
	var earliest float64
	lowestCost := s.lowestCost()
	for i := range s.lanes {
		at := (s.turn + 1 + i) % len(s.lanes)
		l := s.lanes[at]
		if !l.isNetwork() || l.state == laneDown {
			continue
		}
		switch finish := l.finishTime(bytes, lowestCost); {
		case best == nil, l.state > best.state:
			best, earliest = l, finish
		case l.state < best.state, finish > earliest:
		case finish < earliest, l.networkLoad.Load() < best.networkLoad.Load():
			// The shards of one stripe go to different servers, but share this machine's links.
			best, earliest = l, finish
		}
	}
	if best != nil {
		s.turn = slices.Index(s.lanes, best)
	}
	return best
}

// firstUp returns the alternative to the main address, or nil. The network that has the main
// address comes last, and only if orTwin is set.
func (s *laneSet) firstUp(orTwin bool) (twin *lane) {
	for _, l := range s.lanes[1:] {
		switch {
		case l.state != laneUp:
		case !s.isTwin(l):
			return l
		case orTwin:
			twin = l
		}
	}
	return twin
}

func (s *laneSet) isTwin(l *lane) bool { return l.isNetwork() && l.path.Addr == s.mainAddr }

// otherUp reports whether a lane besides l is up.
func (s *laneSet) otherUp(l *lane) bool {
	return slices.ContainsFunc(s.lanes, func(o *lane) bool { return o != l && o.state == laneUp })
}

// check returns an error unless a new connection of the lane leads to the right server, through
// the right network. The main address is whatever server answers there.
func (l *lane) check(peer *Peer, local netip.Addr, want cfs.NodeID) error {
	switch {
	case peer.NodeID != want:
		return cfs.Errorf("connect to "+l.addr, cfs.Unavailable, "node %d answers there, want node %d", peer.NodeID, want)
	case l.isNetwork() && !l.path.Network.Contains(local):
		return cfs.Errorf("connect to "+l.addr, cfs.Unavailable, "the route leaves from %s, which is not in %s", local, l.path.Network)
	}
	return nil
}

// setRouteLocked gives a main address the lanes of a route, or none if r is nil. Lanes that remain
// keep their connections.
func (p *Pool) setRouteLocked(addr string, r *Route) {
	a := p.addrs[addr]
	if a.lane == nil && r == nil {
		return
	}
	if a.lane == nil {
		a.lane = &lane{key: addr, addr: addr, conns: a}
		a.lane.set = &laneSet{lanes: []*lane{a.lane}, settled: make(chan struct{}), wake: make(chan struct{}, 1)}
		a.lane.set.mainAddr, _ = netip.ParseAddrPort(addr) // A name is resolved by a connection.
	}
	s := a.lane.set
	if r == nil {
		r = &Route{}
	}
	if s.route != nil && s.route.equal(r) {
		return
	}
	old := s.lanes[1:]
	sameServer := s.route != nil && s.route.Node == r.Node
	s.route, s.lanes = r, []*lane{a.lane}
	add := func(at string, path Path) {
		i := slices.IndexFunc(old, func(l *lane) bool { return l.addr == at && l.path == path })
		if i >= 0 && sameServer {
			s.lanes = append(s.lanes, old[i])
		} else if l := p.newLaneLocked(s, at, path); l != nil {
			s.lanes = append(s.lanes, l)
		}
	}
	for _, path := range r.Paths {
		add(path.Addr.String(), path)
	}
	if r.Name != "" && r.Name != addr {
		add(r.Name, Path{})
	}
	for _, l := range old {
		if !slices.Contains(s.lanes, l) {
			p.failLaneLocked(l, cfs.Errorf("", cfs.Unavailable, "the server no longer has this address"))
		}
	}
	p.useLocked(s)
}

// newLaneLocked returns nil if the pool has its limit of lanes.
func (p *Pool) newLaneLocked(s *laneSet, addr string, path Path) *lane {
	l := &lane{key: s.main().key + " at " + addr, addr: addr, path: path, set: s}
	if l.isNetwork() {
		l.networkLoad = p.networkLoadLocked(path.Network)
	}
	if l.conns = p.addrs[l.key]; l.conns == nil {
		if p.laneCount >= maxPoolAddrs*(MaxNetworks+1) {
			return nil
		}
		l.conns = &poolAddr{slots: make([]poolSlot, p.perAddr)}
		p.addrs[l.key] = l.conns
		p.laneCount++
	} else {
		p.failLaneLocked(l.conns.lane, cfs.Errorf("", cfs.Unavailable, "the server at this address has changed"))
	}
	l.conns.lane = l
	return l
}

// networkLoadLocked returns the counter that the lanes in a network share.
func (p *Pool) networkLoadLocked(network netip.Prefix) *atomic.Int64 {
	for _, a := range p.addrs {
		if a.lane != nil && a.lane.path.Network == network {
			return a.lane.networkLoad
		}
	}
	return new(atomic.Int64)
}

// laneForLocked returns the key and the connections that a call to a main address uses.
func (p *Pool) laneForLocked(addr string, a *poolAddr, bytes int64, bulk bool) (string, *poolAddr) {
	if a.lane == nil {
		return addr, a
	}
	p.useLocked(a.lane.set)
	l := a.lane.set.choose(bytes, bulk)
	return l.key, l.conns
}

// failLaneLocked marks a lane down, and fails its calls.
func (p *Pool) failLaneLocked(l *lane, cause error) {
	l.state, l.quiet = laneDown, 0
	for i := range l.conns.slots {
		if s := &l.conns.slots[i]; s.alive() {
			go s.conn.fail(cause) // It waits for a write in progress.
			s.conn = nil
		}
	}
	for _, c := range l.conns.serial.idle {
		p.closeSerialLocked(&l.conns.serial, c)
	}
	l.conns.serial.idle = nil
}

// FailedPath is an address at which a server cannot be reached, although another one works.
type FailedPath struct {
	Node cfs.NodeID
	Addr string
}

// FailedPathsToPB converts the results of Pool.FailedPaths, without duplicates.
func FailedPathsToPB(lists ...[]FailedPath) (paths []*wirepb.FailedPath) {
	seen := map[FailedPath]bool{}
	for _, p := range slices.Concat(lists...) {
		if !seen[p] {
			seen[p] = true
			paths = append(paths, &wirepb.FailedPath{Node: uint32(p.Node), Addr: p.Addr})
		}
	}
	return paths
}

// FailedPaths returns the failed paths to the servers that the pool has used recently, in order.
func (p *Pool) FailedPaths() (failed []FailedPath) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.watchedSets {
		for _, l := range s.lanes {
			// This machine may never have had a network, or the main address.
			expected := l.worked || l.isNetwork() && !l.unrouted
			if l.failures >= reportedFailures && expected && s.otherUp(l) {
				failed = append(failed, FailedPath{s.route.Node, l.addr})
			}
		}
	}
	slices.SortStableFunc(failed, func(a, b FailedPath) int { return int(a.Node) - int(b.Node) })
	return failed
}
