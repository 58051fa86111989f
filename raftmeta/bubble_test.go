package raftmeta

import (
	"net"
	"testing"

	"github.com/claudefs/claudefs/internal/ports/porttest"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/wire"
)

// The environment of the running test. A nil value selects the operating system's.
var (
	testNetwork wire.Network
	testBoot    func() int64
	testDisks   *simhost.World
	// testMachines are the simulated machines, by the result of dataDir.
	testMachines map[string]*simhost.Machine
)

// inBubble runs a test with a simulated clock, network and data directories.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { testNetwork, testBoot, testDisks, testMachines = nil, nil, nil, nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		testNetwork, testBoot, testDisks = w.Net.Host("127.0.0.1"), simhost.Boot, w
		testMachines = map[string]*simhost.Machine{}
		test(t)
	})
}

// inBubbleOnDisk is inBubble with real data directories, for tests that use package os on them.
func inBubbleOnDisk(t *testing.T, test func(*testing.T)) {
	inBubble(t, func(t *testing.T) {
		testDisks = nil
		test(t)
	})
}

// runInBubble runs a subtest in its own bubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { inBubble(t, test) })
}

// dataDir returns an empty directory for a replica.
func dataDir(t testing.TB) string {
	if testDisks == nil {
		return t.TempDir()
	}
	m := testDisks.NewMachine()
	testMachines[m.Dir] = m
	return m.Dir
}

// listen listens on a loopback address that stays reserved until the test ends.
func listen(t testing.TB) (net.Listener, error) {
	if testNetwork == nil {
		return wire.Listen(porttest.Addr(t))
	}
	return testNetwork.Listen("127.0.0.1:0")
}
