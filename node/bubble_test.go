package node

import (
	"testing"

	"github.com/claudefs/claudefs/internal/ports/porttest"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/wire"
)

// The sockets and the boot clock that the fixtures use. Outside a bubble they are nil, which
// selects the operating system's.
var (
	testNetwork wire.Network
	testBoot    func() int64
)

// inBubble runs a test with a simulated clock and loopback network. Data directories and devices
// remain real files, which the test may rename or damage. The test must not be parallel.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { testNetwork, testBoot = nil, nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		testNetwork, testBoot = w.Net.Host("127.0.0.1"), simhost.Boot
		test(t)
	})
}

// freeAddr returns a loopback address that stays free until the test listens on it.
func freeAddr(t testing.TB) string {
	t.Helper()
	if testNetwork == nil {
		return porttest.Addr(t)
	}
	ln, err := testNetwork.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	return ln.Addr().String()
}
