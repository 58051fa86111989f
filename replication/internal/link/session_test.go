package link

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// beforeDial calls f before each TCP connection, with the address and a count that starts at 1. It
// connects to the address that f returns.
func beforeDial(f func(ctx context.Context, address string, count int32) string) func(*Config) {
	var count atomic.Int32
	return func(c *Config) {
		c.Network = nil
		c.dial = func(ctx context.Context, _, address string) (net.Conn, error) {
			return testNetwork.Dial(ctx, f(ctx, address, count.Add(1)))
		}
	}
}

// The surviving site must not wait for the handshake's timeout, which exceeds the test's.
func TestPeerFailsBeforeItOpensTheBulkLane(t *testing.T) {
	inBubble(t, testPeerFailsBeforeItOpensTheBulkLane)
}

func testPeerFailsBeforeItOpensTheBulkLane(t *testing.T) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	atBulk := make(chan bool, 2)
	la := a.start(addr, beforeDial(func(_ context.Context, address string, count int32) string {
		if count == 2 {
			atBulk <- true
		}
		return address
	}))
	failing := b.start(addr, beforeDial(func(ctx context.Context, address string, count int32) string {
		if count == 2 {
			atBulk <- true
		}
		if count >= 2 {
			<-ctx.Done()
		}
		return address
	}))
	<-atBulk
	<-atBulk
	failing.Close()
	awaitCalls(t, la, b.start(addr))
}

// A dead first name server makes every lookup take longer than Config.Timeout.
func TestSlowNameResolution(t *testing.T) { inBubble(t, testSlowNameResolution) }

func testSlowNameResolution(t *testing.T) {
	const timeout, target = 2 * time.Second, "localhost:1"
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	la := a.start(target, func(c *Config) { c.Timeout = timeout }, beforeDial(func(ctx context.Context, address string, _ int32) string {
		if address != target {
			return address
		}
		select {
		case <-time.After(timeout + timeout/8):
		case <-ctx.Done():
		}
		return addr
	}))
	awaitCalls(t, la, b.start(addr))
}

func TestAllLanesUseOneAddress(t *testing.T) { inBubble(t, testAllLanesUseOneAddress) }

func testAllLanesUseOneAddress(t *testing.T) {
	const target = "localhost:1"
	_, first := startConduit(t)
	_, second := startConduit(t)
	a, b := invitedSites(t)
	la := a.start(target, beforeDial(func(_ context.Context, address string, count int32) string {
		if address != target {
			return address
		}
		return []string{second, first}[count%2] // round-robin DNS
	}))
	awaitCalls(t, la, b.start(first))
}

// A site that was recovered from a backup has its old keys and a lower term. A rebuilt one has new
// keys and starts at the first terms.
func TestLowerTermConnectsOnceTheLeaderIsGone(t *testing.T) {
	inBubble(t, testLowerTermConnectsOnceTheLeaderIsGone)
}

func testLowerTermConnectsOnceTheLeaderIsGone(t *testing.T) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	term := func(n uint64) func(*Config) { return func(c *Config) { c.Term = n } }
	la, lost := a.start(addr), b.start(addr, term(90))
	awaitCalls(t, la, lost)
	lost.Close()
	recovered := b.start(addr, term(40))
	awaitCalls(t, recovered, la)

	rebuilt := newSite(t, "b")
	rebuilt.join(a.invite(time.Hour))
	recovered.Close()
	awaitCalls(t, rebuilt.start(addr, term(2)), la)
}

// Every socket is closed after sessions that ended at any stage.
func TestReconnectingLeaksNoSockets(t *testing.T) {
	t.Parallel()
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	var mu sync.Mutex
	var sockets []net.Conn
	la := a.start(addr, func(c *Config) {
		c.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			socket, err := new(net.Dialer).DialContext(ctx, network, address)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				sockets = append(sockets, socket)
			}
			return socket, err
		}
	})
	lb := b.start(addr)
	for i := range 20 {
		time.Sleep(time.Duration(i) * time.Millisecond)
		la.Reconnect()
		lb.Reconnect()
	}
	awaitCalls(t, la, lb)
	la.Close()
	for i, socket := range sockets {
		if err := socket.Close(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("socket %d of %d was open", i, len(sockets))
		}
	}
}
