package node

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/wire"
)

// Identities of two clusters that have the same name.
var ourCluster, otherCluster = cfs.UUID{1}, cfs.UUID{2}

// newStorageOnlyNode returns a node that is not started and has no replica. Its only device is
// pending and bound to the given identity.
func newStorageOnlyNode(t *testing.T, bound cfs.UUID) *Node {
	cfg := aloneConfig(t, t.TempDir())
	dir, err := openDataDir(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.close() })
	if err := dir.save(); err != nil {
		t.Fatal(err)
	}
	device := &candidate{log: new(nvme.Log)}
	device.bound.Store(&bound)
	n := &Node{cfg: cfg, dir: dir, devices: &deviceSet{opened: []*candidate{device}}}
	n.raft = &replica{n: n, changed: make(chan struct{})}
	n.raft.follow(&cfs.Map{})
	return n
}

func TestRecoveryCountNeedsClusterIdentity(t *testing.T) {
	var none cfs.UUID
	for _, c := range []struct {
		name               string
		bound, announced   cfs.UUID
		tls                bool
		fromHello, fromMap uint32
	}{
		{"same cluster", ourCluster, ourCluster, false, 1, 1},
		{"other cluster", ourCluster, otherCluster, false, 0, 0},
		{"peer without identity", ourCluster, none, false, 0, 0},
		{"new server", none, ourCluster, false, 0, 1},
		{"new server with TLS", none, ourCluster, true, 1, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newStorageOnlyNode(t, c.bound)
			n.cfg.TLS = c.tls
			conn, err := wire.Dial(t.Context(), startFakeLeader(t, c.announced, 1).addr, wire.DialConfig{})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			err = n.checkServer(conn)
			if got := readState(t, n.cfg).Recoveries; err != nil || got != c.fromHello {
				t.Errorf("count after the hello = %d, want %d; error: %v", got, c.fromHello, err)
			}
			err = n.followLeaderMap(&cfs.Map{Version: 1, Level: cfs.LevelBase, Identity: c.announced, Settings: cfs.Settings{Recoveries: 1}})
			if got := readState(t, n.cfg).Recoveries; err != nil || got != c.fromMap {
				t.Errorf("count after the map = %d, want %d; error: %v", got, c.fromMap, err)
			}
		})
	}
}

func TestVoterIsFencedOnlyByItsOwnCluster(t *testing.T) {
	inBubble(t, testVoterIsFencedOnlyByItsOwnCluster)
}

func testVoterIsFencedOnlyByItsOwnCluster(t *testing.T) {
	cfg := aloneConfig(t, t.TempDir())
	n := start(t, cfg)
	var identity cfs.UUID
	for identity == (cfs.UUID{}) {
		changed, _ := n.raft.mapChanged()
		if identity = n.raft.Map().Identity; identity == (cfs.UUID{}) {
			select {
			case <-changed:
			case <-time.After(testPatience):
				t.Fatal("the cluster did not form")
			}
		}
	}
	if peer, err := cfg.probe(t.Context(), n.Addr(), nil); err != nil || peer.ClusterIdentity != identity {
		t.Fatalf("probe = %+v, %v; want identity %s", peer, err, identity)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	// restartBeside starts the voter with the address of a server that announces one recovery.
	restartBeside := func(announced cfs.UUID) (*Node, error) {
		dir := &dataDir{path: cfg.DataDir, state: readState(t, cfg)}
		dir.state.Servers = []string{startFakeLeader(t, announced, 1).addr}
		if err := dir.save(); err != nil {
			t.Fatal(err)
		}
		return Start(t.Context(), cfg)
	}

	n, err := restartBeside(otherCluster)
	if err != nil {
		t.Fatalf("start beside another cluster: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if got := readState(t, cfg).Recoveries; got != 0 {
		t.Errorf("node.json has the other cluster's recovery count %d", got)
	}

	_, err = restartBeside(identity)
	if !errors.Is(err, raftmeta.ErrSuperseded) || !strings.Contains(err.Error(), "move "+cfg.DataDir+" aside") {
		t.Errorf("start beside a recovered server: %v, want ErrSuperseded and advice to move the directory", err)
	}
	if got := readState(t, cfg).Recoveries; got != 1 {
		t.Errorf("node.json has recovery count %d, want 1", got)
	}
}

// A voter without a leader probes in every round.
func TestProbeRoundIgnoresOtherCluster(t *testing.T) {
	n := newStorageOnlyNode(t, ourCluster)
	n.trust, n.addr = &security{}, "127.0.0.1:0"
	pool := wire.NewPool(wire.DialConfig{}, 1)
	defer pool.Close()
	raft, err := raftmeta.Open(raftmeta.Config{ClusterID: "one", NodeID: 1, Dir: t.TempDir(), Pool: pool})
	if err != nil {
		t.Fatal(err)
	}
	defer raft.Close()
	for want, announced := range []cfs.UUID{otherCluster, ourCluster} {
		n.cfg.Join = []string{startFakeLeader(t, announced, 1).addr}
		err := n.probeFor(t.Context(), raft)
		if got := readState(t, n.cfg).Recoveries; err != nil || got != uint32(want) {
			t.Errorf("count after probing cluster %s = %d, want %d; error: %v", announced, got, want, err)
		}
	}
}
