package node

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// defaultConfig returns a configuration without a node ID or devices.
func defaultConfig(t *testing.T, listen string) Config {
	return Config{
		Listen: listen, DataDir: filepath.Join(t.TempDir(), "data"), UseDefaults: true, MetricsHTTP: metricsHTTPOff,
		DeviceFileBytes: minDeviceFileBytes, SegmentBytes: testSegmentBytes, RaftSegmentBytes: testSegmentBytes,
		Network: testNetwork, Boot: testBoot,
	}
}

// wantRefusal checks that a start fails with the given text and creates no device file.
func wantRefusal(t *testing.T, cfg Config, want string) {
	t.Helper()
	n, err := Start(t.Context(), cfg)
	if err == nil {
		err = n.Close()
	}
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Start returned %v, want an error with %q", err, want)
	}
	if _, err := os.Stat(cfg.deviceFile()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the refused start left a device file: %v", err)
	}
}

func TestJoinWithSecretAndThenWithTokens(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testJoinWithSecretAndThenWithTokens)
}

func testJoinWithSecretAndThenWithTokens(t *testing.T) {
	seeds := freeAddrs(t, 3)
	joiner := func(listen, seed, token string) Config {
		cfg := defaultConfig(t, listen)
		cfg.TLS, cfg.Join, cfg.Token = true, []string{seed}, token
		return cfg
	}
	first := defaultConfig(t, seeds[0])
	first.ClusterID, first.TLS, first.Seeds, first.SiteName = "one", true, seeds, "site-a"
	first.ReplicationTarget = "127.0.0.1:9401"
	n := start(t, first)
	wantRefusal(t, joiner(seeds[1], seeds[0], "secret"), whereSecretIs)
	wantRefusal(t, joiner(seeds[1], seeds[0], ""), whereSecretIs)
	generated := generatedSecret(t, first)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	first.BootstrapToken = "secret"
	start(t, first)
	socket := "unix:" + filepath.Join(first.DataDir, socketFile)

	wantRefusal(t, joiner(seeds[1], seeds[0], generated), "secret differs")
	wantRefusal(t, joiner(freeAddr(t), seeds[0], "secret"), "once all seed nodes have started")
	otherSite := joiner(seeds[1], seeds[0], "secret")
	otherSite.SiteName = "site-b"
	wantRefusal(t, otherSite, `the cluster is site "site-a", but --site-id is "site-b"`)
	badRack := joiner(seeds[1], seeds[0], "secret")
	badRack.FailureDomain = "row 1/rack 2"
	wantRefusal(t, badRack, `invalid name "row 1/rack 2"`)
	start(t, joiner(seeds[1], seeds[0], "secret"))
	wantRefusal(t, joiner(seeds[2], seeds[1], "wrong"), "secret differs")
	third := joiner(seeds[2], seeds[1], "secret") // Node 2 redirects it to node 1.
	n = start(t, third)
	waitVoters(t, socket, 1, 2, 3)
	token := func() string {
		var reply wirepb.AdminReply
		req := &wirepb.Admin{Verb: uint32(wire.VerbTokenCreate), Role: uint32(cfs.RoleStorage)}
		testkit.Eventually(t, "a token", func() bool { return call(t, socket, wire.OpAdmin, req, &reply) == nil })
		return reply.Token
	}
	late := []Config{joiner(freeAddr(t), seeds[0], token()), joiner(freeAddr(t), seeds[1], token())}
	waitStatus(t, socket, func(r *wirepb.StatusReply) bool { return len(r.GetMap().GetCa()) > 0 })

	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, joiner(seeds[2], seeds[0], "secret"), "no longer accepts the bootstrap secret")
	start(t, third) // The same command restarts it.
	if s := readState(t, third); s.NodeID != 3 || s.SiteName != "site-a" || s.ReplicationTarget != first.ReplicationTarget || s.Joined {
		t.Errorf("node 3 recorded %+v", s)
	}

	// Servers that join at the same time get different IDs.
	var group sync.WaitGroup
	for i := range late {
		late[i].NodeName = fmt.Sprint("late-", i)
		group.Go(func() {
			n, err := Start(t.Context(), late[i])
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { _ = n.Close() })
		})
	}
	if group.Wait(); t.Failed() {
		return
	}
	waitStatus(t, socket, devicesUp(5))
	waitVoters(t, socket, 1, 2, 3)
	wantRefusal(t, joiner(freeAddr(t), seeds[0], late[0].Token), "not an unused storage token")
}

func TestJoinWithoutTLSSkipsTheIDsOfSeeds(t *testing.T) {
	inBubble(t, testJoinWithoutTLSSkipsTheIDsOfSeeds)
}

func testJoinWithoutTLSSkipsTheIDsOfSeeds(t *testing.T) {
	seeds := freeAddrs(t, 3)
	for _, addr := range seeds[:2] {
		cfg := defaultConfig(t, addr)
		cfg.ClusterID, cfg.Seeds = "one", seeds
		start(t, cfg)
	}
	waitStatus(t, seeds[0], devicesUp(2))
	cfg := defaultConfig(t, freeAddr(t))
	cfg.Join = seeds[:1]
	if id := start(t, cfg).cfg.NodeID; id != 4 {
		t.Errorf("joined as node %d, want 4", id)
	}
}

func TestNodeNames(t *testing.T) {
	seeds := []string{"a-1.example:9400", "a-10.example:9401", "a-2:9400"}
	for name, want := range map[string]string{"a-1": "1 0.0.0.0:9400", "A-10": "2 0.0.0.0:9401", "a-2.example": "3 0.0.0.0:9400"} {
		cfg := Config{NodeName: name, Seeds: seeds, UseDefaults: true}
		err := cfg.placeAmongSeeds(t.Context())
		if got := fmt.Sprint(cfg.NodeID, " ", cfg.Listen); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
	cfg := Config{NodeID: 1, NodeName: "a-2", Seeds: seeds}
	if err := cfg.placeAmongSeeds(t.Context()); !errors.Is(err, cfs.Usage) {
		t.Errorf("the name of another seed: %v", err)
	}
}

func TestDeviceFileIsCreatedOnlyOnce(t *testing.T) { inBubble(t, testDeviceFileIsCreatedOnlyOnce) }

func testDeviceFileIsCreatedOnlyOnce(t *testing.T) {
	cfg := defaultConfig(t, freeAddr(t))
	cfg.ClusterID, cfg.NodeName = "one", "alpha"
	huge := cfg
	huge.DeviceFileBytes = 1 << 60
	wantRefusal(t, huge, "--device-size")
	// run starts and stops the server, and returns its devices.
	run := func(cfg Config, up int) *wirepb.InspectReply {
		t.Helper()
		n := start(t, cfg)
		waitStatus(t, n.Addr(), devicesUp(up))
		testkit.Eventually(t, "the devices", func() bool { return len(n.inspect().Devices) == up })
		reply := n.inspect()
		if err := errors.Join(n.Ping(t.Context()), n.Close()); err != nil {
			t.Fatal(err)
		}
		return reply
	}
	if d := run(cfg, 1).Devices[0]; d.Path != cfg.deviceFile() || !d.SharesMetadataDisk {
		t.Errorf("the device is %v", d)
	}

	// The file stays in use if the directory moves and --device names another device.
	old := cfg.DataDir
	cfg.DataDir += "-moved"
	if err := os.Rename(old, cfg.DataDir); err != nil {
		t.Fatal(err)
	}
	cfg.Devices = []string{makeDevice(t, filepath.Join(t.TempDir(), "disk"), testDeviceBytes)}
	if failed := run(cfg, 2).FailedDevices; len(failed) > 0 {
		t.Errorf("failed devices: %v", failed)
	}

	if err := os.Remove(cfg.deviceFile()); err != nil {
		t.Fatal(err)
	}
	cfg.Devices, cfg.MetricsHTTP = nil, freeAddr(t)
	n := start(t, cfg)
	if _, err := os.Stat(cfg.deviceFile()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a restart created the device file again: %v", err)
	}
	_, body := httpGet(t, "http://"+cfg.MetricsHTTP+"/metrics")
	if !strings.Contains(body, "\nclaudefs_node_device_failed 1\n") || strings.Contains(body, deviceFileName) {
		t.Errorf("the plain HTTP port must count the failed device without naming it:\n%s", body)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	cfg.NodeName = "beta"
	wantRefusal(t, cfg, "belongs to node alpha")
}

func TestDeviceFileSurvivesTheLossOfTheState(t *testing.T) {
	inBubble(t, testDeviceFileSurvivesTheLossOfTheState)
}

func testDeviceFileSurvivesTheLossOfTheState(t *testing.T) {
	cfg := defaultConfig(t, freeAddr(t))
	cfg.ClusterID = "one"
	n := start(t, cfg)
	err := errors.Join(n.Close(), os.RemoveAll(n.raftDir()), os.Remove(n.dir.file(stateFile)))
	if err != nil {
		t.Fatal(err)
	}
	refuseStart(t, cfg, cfs.Usage, "is already device 1/0")
}

func TestOnlyNewServersOpenTheDefaultHTTPPort(t *testing.T) {
	inBubble(t, testOnlyNewServersOpenTheDefaultHTTPPort)
}

func testOnlyNewServersOpenTheDefaultHTTPPort(t *testing.T) {
	for _, upgraded := range []bool{false, true} {
		cfg := aloneConfig(t, t.TempDir())
		cfg.Metrics, cfg.UseDefaults = "", !upgraded
		if err := start(t, cfg).Close(); err != nil {
			t.Fatal(err)
		}
		cfg.UseDefaults = true
		n := start(t, cfg)
		if tried := n.httpLn != nil || n.httpErr != nil; tried == upgraded {
			t.Errorf("upgraded: %v, opened the port: %v", upgraded, tried)
		}
		if n.httpLn != nil && n.httpLn.Addr().String() != net.JoinHostPort("127.0.0.1", "9800") {
			t.Errorf("listens on %s", n.httpLn.Addr())
		}
	}
}
