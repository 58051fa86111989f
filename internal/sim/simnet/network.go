package simnet

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// latency is the mean one-way delay.
	latency = 200 * time.Microsecond
	// userTimeout models TCP_USER_TIMEOUT and keepalives.
	userTimeout = 5 * time.Second
)

// route is one direction between two IP addresses.
type route struct{ from, to string }

func (r route) reverse() route { return route{r.to, r.from} }

// link is one direction of a host's interface, with a limited rate.
type link struct {
	bytesPerSecond int64
	busyUntil      time.Time
	carried        int64
}

// Network connects hosts. It is safe for concurrent use.
type Network struct {
	mu        sync.Mutex // guards the network and all its hosts, listeners and connections
	rng       *rand.Rand
	listeners map[string]*listener
	conns     []*conn
	blocked   map[route]int // the number of faults that drop the route's packets
	filtered  map[route]int // the number of faults that drop its connections
	unplugged map[port]int
	delays    map[string]time.Duration
	fixed     map[string]time.Duration // propagation delays
	links     map[route]*link          // by a route with one address
	instant   map[string]bool          // addresses without latency
	trace     uint32
}

// New returns a network whose latencies depend on the seed.
func New(seed uint64) *Network {
	return &Network{
		rng: rand.New(rand.NewPCG(seed, 0)), listeners: map[string]*listener{}, blocked: map[route]int{},
		filtered: map[route]int{}, delays: map[string]time.Duration{}, links: map[route]*link{},
		fixed: map[string]time.Duration{}, instant: map[string]bool{}, unplugged: map[port]int{},
	}
}

func (n *Network) locked(fn func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fn()
}

// after calls fn under the lock once d has passed.
func (n *Network) after(d time.Duration, fn func()) *time.Timer {
	return time.AfterFunc(d, func() { n.locked(fn) })
}

// Trace returns a checksum of the time and bytes of every write so far.
func (n *Network) Trace() (sum uint32) {
	n.locked(func() { sum = n.trace })
	return sum
}

func (n *Network) record(p []byte) {
	now := binary.LittleEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
	n.trace = crc32.Update(crc32.Update(n.trace, crc32.IEEETable, now), crc32.IEEETable, p)
}

// Block drops the packets from one IP address to another. Data still flows the other way until
// the connection times out, and neither side can connect.
func (n *Network) Block(from, to string) (heal func()) {
	r := route{from, to}
	return n.cut(n.blocked, r, func(c *conn) bool { return c.route() == r })
}

// Filter drops the connections that one IP address makes to another, as a stateful firewall does.
// Those that the other side makes keep working.
func (n *Network) Filter(from, to string) (heal func()) {
	r := route{from, to}
	return n.cut(n.filtered, r, func(c *conn) bool { return c.dialed == r })
}

func (n *Network) cut(faults map[route]int, r route, affected func(*conn) bool) (heal func()) {
	n.locked(func() { faults[r]++ })
	timeout := n.after(userTimeout, func() { n.fail(syscall.ETIMEDOUT, affected) })
	return sync.OnceFunc(func() {
		timeout.Stop()
		n.locked(func() {
			faults[r]--
			for _, c := range n.conns {
				c.transmit()
			}
		})
	})
}

// fail breaks both ends of the affected connections.
func (n *Network) fail(err error, affected func(*conn) bool) {
	for _, c := range n.conns {
		if affected(c) {
			c.fail(err)
			c.peer.fail(err)
		}
	}
	n.conns = slices.DeleteFunc(n.conns, (*conn).finished)
}

// Reset breaks the connections of an IP address. Data in flight is lost.
func (n *Network) Reset(ip string) {
	n.locked(func() { n.fail(syscall.ECONNRESET, func(c *conn) bool { return c.host.ip == ip }) })
}

// Delay adds about d to the latency from and to an IP address.
func (n *Network) Delay(ip string, d time.Duration) (heal func()) {
	n.locked(func() { n.delays[ip] += d })
	return func() { n.locked(func() { n.delays[ip] -= d }) }
}

// SetPropagationDelay adds exactly d to the latency from and to an IP address, in place of any
// earlier value. Unlike Delay, it adds no jitter.
func (n *Network) SetPropagationDelay(ip string, d time.Duration) {
	n.locked(func() { n.fixed[ip] = d })
}

// RemoveLatency makes data from and to an IP address arrive at once. A test can then observe or
// forward traffic from there without changing its timing.
func (n *Network) RemoveLatency(ip string) { n.locked(func() { n.instant[ip] = true }) }

func (n *Network) delay(r route) time.Duration {
	if n.instant[r.from] || n.instant[r.to] {
		return 0
	}
	least, jitter := n.delayRange(r)
	return least + time.Duration(n.rng.ExpFloat64()*float64(jitter))
}

// delayRange returns the least one-way delay, and the mean of the random delay on top of it.
func (n *Network) delayRange(r route) (least, jitter time.Duration) {
	half, fixed := latency/2, time.Duration(0)
	if r.from != r.to {
		half += (n.delays[r.from] + n.delays[r.to]) / 2
		fixed = n.fixed[r.from] + n.fixed[r.to]
	}
	return fixed + half, half
}

// Narrow limits the rate of an IP address in each direction, in place of any earlier limit. Its
// connections share the rate evenly.
func (n *Network) Narrow(ip string, bytesPerSecond int64) (heal func()) {
	up, down := route{from: ip}, route{to: ip}
	n.locked(func() {
		n.links[up], n.links[down] = &link{bytesPerSecond: bytesPerSecond}, &link{bytesPerSecond: bytesPerSecond}
	})
	return func() { n.locked(func() { n.links[up], n.links[down] = nil, nil }) }
}

// ShareLink puts an IP address behind the narrow link of another one.
func (n *Network) ShareLink(ip, with string) {
	n.locked(func() {
		n.links[route{from: ip}], n.links[route{to: ip}] = n.links[route{from: with}], n.links[route{to: with}]
	})
}

// Carried returns the bytes that the narrow link of an IP address has carried, in both directions.
func (n *Network) Carried(ip string) (bytes int64) {
	n.locked(func() { bytes = n.links[route{from: ip}].carried + n.links[route{to: ip}].carried })
	return bytes
}

// bottleneck returns the narrowest link of a route, or nil if it has no limit.
// A limit on an address in another network replaces that of network 0.
func (n *Network) bottleneck(r route, network int) *link {
	up, down := n.links[route{from: r.from}], n.links[route{to: r.to}]
	if network != 0 && len(n.links) > 0 {
		up, down = cmp.Or(n.links[route{from: AddrIn(r.from, network)}], up), cmp.Or(n.links[route{to: AddrIn(r.to, network)}], down)
	}
	switch {
	case r.from == r.to:
		return nil
	case up == nil || down != nil && down.bytesPerSecond < up.bytesPerSecond:
		return down
	}
	return up
}

// reserve queues a packet, and returns the time until it has been sent.
func (l *link) reserve(bytes int) time.Duration {
	wait := max(0, time.Until(l.busyUntil)) + time.Duration(bytes)*time.Second/time.Duration(l.bytesPerSecond)
	l.busyUntil, l.carried = time.Now().Add(wait), l.carried+int64(bytes)
	return wait
}
