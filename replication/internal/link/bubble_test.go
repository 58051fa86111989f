package link

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/wire"
)

// testNetwork is the network of the fixtures. Outside a bubble it is nil, for real sockets.
var testNetwork wire.Network

// inBubble runs a test with a simulated clock and loopback network. The test must not be parallel.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { testNetwork = nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		testNetwork = w.Net.Host("127.0.0.1")
		test(t)
	})
}

// blackHole discards a site's traffic while it is on. Connections still open, and never time out.
type blackHole struct{ on atomic.Bool }

func (h *blackHole) install(c *Config) { c.Network = h }

func (h *blackHole) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := testNetwork.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return lossyConn{conn, h}, nil
}

type lossyConn struct {
	net.Conn
	hole *blackHole
}

func (c lossyConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.hole.on.Load() {
			return n, err
		}
	}
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.hole.on.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}
