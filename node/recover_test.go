package node

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// fakeLeader accepts every request and announces a cluster identity and a recovery count.
type fakeLeader struct {
	addr       string
	recoveries atomic.Uint32
	requests   atomic.Int64
}

func (f *fakeLeader) Serve(context.Context, *wire.Request) (wire.Response, error) {
	f.requests.Add(1)
	return wire.Response{Body: &wirepb.Empty{}}, nil
}

func startFakeLeader(t *testing.T, identity cfs.UUID, recoveries uint32) *fakeLeader {
	ln, err := wire.ListenOn(testNetwork, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeLeader{addr: ln.Addr().String()}
	f.recoveries.Store(recoveries)
	server := wire.NewServer(wire.ServerConfig{
		Handler: f, Recoveries: func() (cfs.UUID, uint32) { return identity, f.recoveries.Load() },
	})
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	return f
}

// A server that only stores must not take the fates of its shards from the former voters.
func TestServerIgnoresLeaderFromBeforeRecovery(t *testing.T) {
	n := newStorageOnlyNode(t, ourCluster)
	pool := wire.NewPool(wire.DialConfig{}, 1)
	defer pool.Close()
	ask := func(f *fakeLeader) error {
		l := newLeader(pool, []string{f.addr}, "")
		l.check = n.checkServer
		return l.call(t.Context(), wire.OpStatus, &wirepb.Empty{}, &wirepb.Empty{})
	}
	former, recovered := startFakeLeader(t, ourCluster, 0), startFakeLeader(t, ourCluster, 1)
	for _, f := range []*fakeLeader{former, recovered} {
		if err := ask(f); err != nil {
			t.Fatal(err)
		}
	}
	if got := readState(t, n.cfg).Recoveries; got != 1 {
		t.Errorf("node.json has recovery count %d, want 1", got)
	}
	if err := ask(former); cfs.KindOf(err) != cfs.Unavailable || former.requests.Load() != 1 {
		t.Errorf("the former leader got %d requests, want 1; error: %v", former.requests.Load(), err)
	}
	former.recoveries.Store(1)
	if err := ask(former); err != nil {
		t.Errorf("after the server has rejoined: %v", err)
	}
}

func TestAdvertisedAddressAfterMove(t *testing.T) {
	const old, moved, public = "127.0.1.1:9400", "127.0.2.1:9400", "public:9400"
	for _, c := range []struct {
		name         string
		saved        state
		listen, want string
	}{
		{"same as listen", state{Listen: old, Advertise: old}, moved, ""},
		{"not moved", state{Listen: old, Advertise: old}, "", old},
		{"translated", state{Listen: old, Advertise: public}, moved, public},
		{"former founder", state{Listen: old, Seeds: []string{old}}, moved, ""},
		{"former founder on all addresses", state{Listen: ":9400", Seeds: []string{public}}, "", public},
	} {
		dir := &dataDir{path: t.TempDir(), state: c.saved}
		dir.state.Version, dir.state.ClusterID, dir.state.NodeID, dir.state.Joined = stateVersion, "one", 1, true
		if err := dir.save(); err != nil {
			t.Fatal(err)
		}
		cfg := Config{DataDir: dir.path, Listen: c.listen}
		if _, err := cfg.recall(); err != nil || cfg.Advertise != c.want {
			t.Errorf("%s: advertises %q, want %q; error: %v", c.name, cfg.Advertise, c.want, err)
		}
	}
}

func TestOpenSurvivorRefusals(t *testing.T) { inBubble(t, testOpenSurvivorRefusals) }

func testOpenSurvivorRefusals(t *testing.T) {
	cfg := aloneConfig(t, t.TempDir())
	want := func(kind cfs.Kind, when string) {
		t.Helper()
		if _, err := OpenSurvivor(cfg.DataDir); cfs.KindOf(err) != kind {
			t.Errorf("%s: %v, want %v", when, err, kind)
		}
	}
	want(cfs.NotFound, "no directory")
	if _, err := os.Stat(cfg.DataDir); !os.IsNotExist(err) {
		t.Errorf("the directory was created: %v", err)
	}
	n := start(t, cfg)
	want(cfs.Busy, "running")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Join(cfg.DataDir, raftDir)); err != nil {
		t.Fatal(err)
	}
	want(cfs.NotFound, "no replica")
}

// A survivor that can reach only former voters must not conclude that it was refused itself.
func TestRevokedPeerIsNotARefusal(t *testing.T) {
	trust := &security{}
	trust.revoked.Store(&map[string]bool{"former": true})
	pool := wire.NewPool(wire.DialConfig{}, 1)
	defer pool.Close()
	l := newLeader(pool, []string{startFakeLeader(t, ourCluster, 0).addr}, "")
	l.check = func(*wire.Conn) error { return trust.checkRevoked("former") }
	if err := l.call(t.Context(), wire.OpStatus, &wirepb.Empty{}, &wirepb.Empty{}); cfs.KindOf(err) != cfs.Unavailable {
		t.Errorf("call: %v, want Unavailable", err)
	}
}
