package admincmd

import (
	"testing"

	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/wire"
)

// The simulation of the running test, and the sockets of runAdmin and the fake servers. Outside a
// bubble they are nil, which selects the operating system.
var (
	testWorld   *simhost.World
	testNetwork wire.Network
)

// inBubble runs a test with a simulated clock and loopback network. The test must not be parallel.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { testWorld, testNetwork = nil, nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		testWorld, testNetwork = w, w.Net.Host("127.0.0.1")
		test(t)
	})
}

// runInBubble runs a subtest in its own bubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { inBubble(t, test) })
}
