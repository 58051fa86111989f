package proxy

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// chunkBytes is the most that one read takes from a connection.
	chunkBytes = 64 << 10
	// dialTimeout bounds the connection to the target.
	dialTimeout = 5 * time.Second
)

// Proxy forwards connections to one target. Its methods may be used by several
// goroutines at once.
type Proxy struct {
	ln          net.Listener
	toTarget    direction
	fromTarget  direction
	closed      chan struct{}
	goroutines  sync.WaitGroup
	mu          sync.Mutex
	target      string
	conns       map[net.Conn]struct{}
	healed      chan struct{} // closed while nothing is cut
	closedBegun bool
	decide      func(Request) Fate // nil: bytes pass as they come
}

// direction is the state that all connections share in one direction.
type direction struct {
	delayNS atomic.Int64
	bytes   atomic.Int64
}

// New listens at addr ("HOST:PORT", port 0 for any) and forwards to target.
func New(addr, target string) (*Proxy, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, cfs.E("listen for the proxy of "+target, cfs.KindOf(err), err)
	}
	p := &Proxy{target: target, ln: ln, closed: make(chan struct{}), conns: map[net.Conn]struct{}{}, healed: make(chan struct{})}
	close(p.healed)
	p.goroutines.Go(p.accept)
	return p, nil
}

// Addr is where the proxy listens.
func (p *Proxy) Addr() string { return p.ln.Addr().String() }

// SetDelay sets the one-way delay of each direction. A delay does not limit the bandwidth.
func (p *Proxy) SetDelay(toTarget, fromTarget time.Duration) {
	p.toTarget.delayNS.Store(int64(toTarget))
	p.fromTarget.delayNS.Store(int64(fromTarget))
}

// Redirect forwards new connections to another target, and returns the previous one.
func (p *Proxy) Redirect(target string) (previous string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	previous, p.target = p.target, target
	return previous
}

// Forwarded returns the bytes that the proxy has forwarded in each direction.
func (p *Proxy) Forwarded() (toTarget, fromTarget int64) {
	return p.toTarget.bytes.Load(), p.fromTarget.bytes.Load()
}

// Cut swallows everything: connections stay open and nothing passes, either way.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.healed:
		p.healed = make(chan struct{})
	default: // it is cut already
	}
}

// Heal ends a Cut. What was swallowed passes now, as after TCP's retransmission.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.healed:
	default:
		close(p.healed)
	}
}

// Drop closes every connection that is open; new ones are welcome.
func (p *Proxy) Drop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.Close()
	}
}

// Close ends the proxy and its connections.
func (p *Proxy) Close() {
	p.mu.Lock()
	begun := p.closedBegun
	p.closedBegun = true
	p.mu.Unlock()
	if !begun {
		close(p.closed)
		p.ln.Close()
	}
	p.Drop()
	p.goroutines.Wait()
}

func (p *Proxy) accept() {
	for {
		c, err := p.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(time.Millisecond) // out of files, or the like: the caller tries again
			continue
		}
		p.goroutines.Go(func() { p.serve(c) })
	}
}

// serve forwards one connection until both directions have ended.
func (p *Proxy) serve(near net.Conn) {
	if !p.track(near) {
		return
	}
	defer p.untrack(near)
	if !p.whole() {
		return
	}
	p.mu.Lock()
	target := p.target
	p.mu.Unlock()
	far, err := net.DialTimeout("tcp", target, dialTimeout)
	if err != nil || !p.track(far) {
		return
	}
	defer p.untrack(far)
	to, from := readBytes, readBytes
	p.mu.Lock()
	if p.decide != nil {
		f := newFrames(p.decide, p.closed)
		to, from = f.requests, f.replies
	}
	p.mu.Unlock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.pump(far, near, to, &p.toTarget)
	}()
	p.pump(near, far, from, &p.fromTarget)
	<-done
}

func (p *Proxy) track(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closedBegun {
		c.Close()
		return false
	}
	p.conns[c] = struct{}{}
	return true
}

func (p *Proxy) untrack(c net.Conn) {
	c.Close()
	p.mu.Lock()
	delete(p.conns, c)
	p.mu.Unlock()
}

// whole waits while the proxy is cut; false when it is closed instead.
func (p *Proxy) whole() bool {
	p.mu.Lock()
	healed := p.healed
	p.mu.Unlock()
	select {
	case <-healed:
		return true
	case <-p.closed:
		return false
	}
}

type chunk struct {
	data []byte
	due  time.Time
	last bool // the connection ends after it
}

// readBytes sends what comes, as it comes.
func readBytes(src net.Conn, send func(chunk)) {
	buf := make([]byte, chunkBytes)
	for {
		n, err := src.Read(buf)
		if n > 0 {
			send(chunk{data: bytes.Clone(buf[:n])})
		}
		if err != nil {
			return
		}
	}
}

// pump forwards the chunks that read takes from src to dst, each after its delay. If src ends, it
// shuts down dst for writing. If dst fails, it closes src.
func (p *Proxy) pump(dst, src net.Conn, read func(net.Conn, func(chunk)), dir *direction) {
	queue := newDelayLine()
	go func() {
		defer queue.close()
		read(src, func(c chunk) { queue.push(c, time.Duration(dir.delayNS.Load())) })
	}()
	broken := false
	for c, ok := queue.pop(); ok; c, ok = queue.pop() {
		if broken {
			continue
		}
		time.Sleep(time.Until(c.due))
		if broken = !p.whole(); !broken {
			dir.bytes.Add(int64(len(c.data)))
			_, err := dst.Write(c.data)
			broken = err != nil || c.last
		}
		if broken {
			src.Close()
		}
	}
	if half, ok := dst.(interface{ CloseWrite() error }); ok && !broken {
		half.CloseWrite()
		return
	}
	dst.Close()
}
