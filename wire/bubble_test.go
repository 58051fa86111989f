package wire

import (
	"testing"

	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit"
)

// testNetwork is the network of the running test. It is nil outside a bubble.
var testNetwork Network

// inBubble runs a test with a simulated clock and network. It must not run in parallel with others.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { testNetwork = nil }()
	testkit.Bubble(t, func(t *testing.T) {
		testNetwork = simnet.New(1).Host("127.0.0.1")
		test(t)
	})
}

// runInBubble runs a subtest in its own bubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { inBubble(t, test) })
}
