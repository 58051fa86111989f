package client

import (
	"testing"

	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/wire"
)

// The sockets and the boot clock that the fixtures use. Outside a bubble they are nil, which
// selects the operating system's.
var (
	testNetwork wire.Network
	testBoot    func() int64
)

// inBubble runs a test with a simulated clock and loopback network. The test must not be parallel.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { testNetwork, testBoot = nil, nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		testNetwork, testBoot = w.Net.Host("127.0.0.1"), simhost.Boot
		test(t)
	})
}

// runInBubble runs a subtest in its own bubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { inBubble(t, test) })
}

// runStep replaces t.Run inside a bubble, which allows no subtests. The step's cleanups run when
// the whole test ends.
func runStep(t *testing.T, name string, step func(*testing.T)) {
	t.Helper()
	t.Log("step:", name)
	step(t)
}
