package node

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startBound starts a node and waits until it serves the given number of devices, all bound and
// registered.
func startBound(t *testing.T, cfg Config, devices int) *Node {
	t.Helper()
	n := start(t, cfg)
	testkit.Eventually(t, "the devices are bound and registered", func() bool {
		m := n.raft.Map()
		unfinished := func(c *candidate) bool { return c.identity() != m.Identity || mapDevice(m, c.sb.Device) == nil }
		return len(n.store.Devices()) == devices && m.Identity != cfs.UUID{} &&
			!slices.ContainsFunc(n.devices.admitted(), unfinished)
	})
	return n
}

// putShards writes one shard to each device of a node. The shards belong to a session that the
// cluster has not opened yet, so reclaim keeps them.
func putShards(t *testing.T, n *Node, stripe cfs.StripeID) {
	t.Helper()
	buf, err := n.devices.arena.Get(t.Context(), cfs.BlockSize)
	check(t, err)
	defer buf.Release()
	rec := nvme.Record{Key: nvme.Key{Stripe: stripe}, PG: 1 << 20, Epoch: 1, Len: cfs.BlockSize}
	for _, c := range n.devices.admitted() {
		check(t, c.log.Put(t.Context(), rec, ec.BlockCRCs(nil, stripe, 0, 0, buf.Bytes()), buf))
	}
}

var futureStripe = cfs.StripeID{Session: 1 << 40}

// unbind makes devices look as if release 641886e had written them.
func unbind(t *testing.T, paths []string) {
	t.Helper()
	for _, path := range paths {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		check(t, err)
		blk := make([]byte, cfs.BlockSize)
		for off := int64(0); off < nvme.HeaderAreaBytes; off += cfs.BlockSize {
			_, err := f.ReadAt(blk, off)
			if check(t, err); bytes.HasPrefix(blk, []byte("CFSBOUND")) {
				_, err := f.WriteAt(make([]byte, cfs.BlockSize), off)
				check(t, err)
			}
		}
		check(t, f.Close())
	}
}

// bindingStates runs a test with bound devices, and with devices that prepare unbinds.
func bindingStates(t *testing.T, test func(t *testing.T, prepare func(paths []string))) {
	t.Run("bound", func(t *testing.T) {
		inBubble(t, func(t *testing.T) { test(t, func([]string) {}) })
	})
	t.Run("unbound", func(t *testing.T) {
		inBubble(t, func(t *testing.T) { test(t, func(paths []string) { unbind(t, paths) }) })
	})
}

func wantError(t *testing.T, err error, kind cfs.Kind, parts ...string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got %v, want kind %v", err, kind)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("error %q does not contain %q", err, part)
		}
	}
}

// runToFailure returns the error with which a node refuses to start, or stops by itself.
func runToFailure(t *testing.T, cfg Config) error {
	t.Helper()
	n, err := Start(t.Context(), cfg)
	if err != nil {
		return err
	}
	defer n.Close()
	select {
	case err = <-n.failed:
	case <-time.After(testPatience):
		t.Fatal("the node keeps running")
	}
	return err
}

func TestEmptyDataDirCreatesNoCluster(t *testing.T) {
	testkit.Slow(t)
	bindingStates(t, func(t *testing.T, prepare func([]string)) {
		dir := t.TempDir()
		cfg := aloneConfig(t, dir)
		cfg.TLS = true
		n := startBound(t, cfg, 2)
		putShards(t, n, futureStripe)
		check(t, n.Close())
		prepare(cfg.Devices)

		wrong := cfg
		wrong.Force = true
		wrong.Devices = append([]string{makeDevice(t, filepath.Join(dir, "blank"), testDeviceBytes)}, cfg.Devices...)
		for _, wrong.DataDir = range []string{mkdir(t, dir, "mountpoint"), filepath.Join(dir, "typo")} {
			before := snapshot(t, dir)
			wantError(t, runToFailure(t, wrong), cfs.Usage, wrong.DataDir, cfg.Devices[0], "mounted", "cfs server join", "cfs-storaged format")
			if left, _ := os.ReadDir(wrong.DataDir); len(left) > 0 || !maps.Equal(before, snapshot(t, dir)) {
				t.Errorf("the refused start changed something; the data directory holds %v", left)
			}
		}
		if got := records([]*Node{startBound(t, cfg, 2)}); got != 2 {
			t.Errorf("%d shards after the correct start, want 2", got)
		}
	})
}

// Two clusters have the same name. A storage node of one is pointed at the other.
func TestDevicesOfANamesakeClusterAreRejected(t *testing.T) {
	testkit.Slow(t)
	bindingStates(t, func(t *testing.T, prepare func([]string)) {
		dir := t.TempDir()
		own := startBound(t, aloneConfig(t, mkdir(t, dir, "own")), 2)
		other := startBound(t, aloneConfig(t, mkdir(t, dir, "other")), 2)
		cfg := joinConfig(t, dir, 2, []string{own.Addr()})
		n := startBound(t, cfg, 2)
		putShards(t, n, futureStripe)
		check(t, n.Close())
		prepare(cfg.Devices)

		wrong := cfg
		wrong.DataDir, wrong.Join = filepath.Join(dir, "empty"), []string{other.Addr()}
		wantError(t, runToFailure(t, wrong), cfs.WrongCluster, "cfs-storaged format")
		if m := other.raft.Map(); len(m.Nodes) != 1 || len(m.Devices) != 2 {
			t.Errorf("the other cluster registered something: %v, %v", m.Nodes, m.Devices)
		}
		_, err := addDevice(t, other, cfg.Devices[0], false)
		wantError(t, err, cfs.Usage, "not one of node 1")

		// The same data directory still works with the right devices, and a rejected one only fails.
		wrong.Devices = []string{cfg.Devices[1], makeDevice(t, filepath.Join(dir, "new"), testDeviceBytes)}
		n = startBound(t, wrong, 1)
		if failed := inspect(t, n).FailedDevices; len(failed) != 1 || failed[0].Path != cfg.Devices[1] {
			t.Errorf("failed devices: %v", failed)
		}
		check(t, n.Close())

		if got := records([]*Node{startBound(t, cfg, 2)}); got != 2 {
			t.Errorf("%d shards after the correct start, want 2", got)
		}
	})
}

// namesakeConfigs returns two clusters with the same name: a new one with one device, and a
// stopped one with two bound devices.
func namesakeConfigs(t *testing.T, dir string) (cfg, other Config) {
	t.Helper()
	other = aloneConfig(t, mkdir(t, dir, "other"))
	check(t, startBound(t, other, 2).Close())
	cfg = aloneConfig(t, mkdir(t, dir, "own"))
	cfg.Devices = cfg.Devices[:1]
	return cfg, other
}

// A voter's only device is replaced by a disk of another cluster with the same name.
func TestVoterOutlivesItsRejectedDevice(t *testing.T) {
	inBubble(t, testVoterOutlivesItsRejectedDevice)
}

func testVoterOutlivesItsRejectedDevice(t *testing.T) {
	dir := t.TempDir()
	cfg, other := namesakeConfigs(t, dir)
	check(t, startBound(t, cfg, 1).Close())

	cfg.Devices = other.Devices[1:] // slot 1, which the data directory has no entry for
	n := start(t, cfg)
	testkit.Eventually(t, "the device is rejected", func() bool { return len(n.devices.failures()) == 1 })
	wantError(t, n.devices.failures()[0].err, cfs.WrongCluster, "another cluster")
	// The cluster learns of the replacement from a heartbeat.
	_, err := addDevice(t, n, makeDevice(t, filepath.Join(dir, "new"), testDeviceBytes), false)
	check(t, err)
	testkit.Eventually(t, "the replacement is registered", func() bool { return len(n.failed) > 0 || len(n.raft.Map().Devices) == 2 })
	if len(n.failed) > 0 {
		t.Errorf("the voter stopped: %v", <-n.failed)
	}
}

// A node loses its data directory and one disk. The other disk keeps its ID, and the blank
// replacement must not take the ID of the lost one.
func TestRejoinKeepsDevices(t *testing.T) {
	bindingStates(t, func(t *testing.T, prepare func([]string)) {
		dir := t.TempDir()
		leader := startBound(t, aloneConfig(t, mkdir(t, dir, "leader")), 2)
		cfg := joinConfig(t, dir, 2, []string{leader.Addr()})
		n := startBound(t, cfg, 2)
		putShards(t, n, futureStripe)
		check(t, n.Close())
		prepare(cfg.Devices)
		check(t, errors.Join(os.RemoveAll(cfg.DataDir), os.Remove(cfg.Devices[1])))
		makeDevice(t, cfg.Devices[1], testDeviceBytes)
		testkit.Eventually(t, "node 2 is down", func() bool { return leader.raft.Map().Nodes[1].State == cfs.StateDown })

		n = startBound(t, cfg, 2)
		want := []cfs.DeviceID{cfs.MakeDeviceID(2, 0), cfs.MakeDeviceID(2, 2)}
		if got := n.store.Devices(); !slices.Equal(got, want) || records([]*Node{n}) != 1 {
			t.Errorf("devices %v with %d shards, want %v with 1", got, records([]*Node{n}), want)
		}
		waitStatus(t, leader.Addr(), devicesUp(4))
		if s := readState(t, cfg); len(s.entries()) != 2 || s.NextSlot != 3 {
			t.Errorf("node.json: %+v", s)
		}
	})
}

// A new cluster with the same name takes over the leader's address while a storage node runs.
func TestRunningNodeIgnoresANamesakeCluster(t *testing.T) {
	inBubble(t, testRunningNodeIgnoresANamesakeCluster)
}

func testRunningNodeIgnoresANamesakeCluster(t *testing.T) {
	dir := t.TempDir()
	leader := startBound(t, aloneConfig(t, mkdir(t, dir, "old")), 2)
	n := startBound(t, joinConfig(t, dir, 2, []string{leader.Addr()}), 2)
	check(t, leader.Close())
	cfg := aloneConfig(t, mkdir(t, dir, "new"))
	cfg.Listen = leader.Addr()
	leader = startBound(t, cfg, 2)

	// To the new cluster these shards are dead, and its delete feed names their stripe.
	c := dial(t, []string{leader.Addr()})
	writeFile(t, c, "file", make([]byte, 1<<20))
	stripe := leader.devices.admitted()[0].log.List(nil, 1)[0].Key.Stripe
	check(t, c.Unlink(t.Context(), cfs.Cred{}, cfs.RootIno, "file"))
	closeClient(t, c)
	testkit.Eventually(t, "the stripe is freed", func() bool { return records([]*Node{leader}) == 0 })
	putShards(t, n, stripe)

	testkit.Eventually(t, "the heartbeat is rejected", func() bool {
		return errors.Is(n.leader.call(t.Context(), wire.OpHeartbeat, n.heartbeat(), &wirepb.HeartbeatReply{}), cfs.WrongCluster)
	})
	wantError(t, n.store.Settle(t.Context(), 0), cfs.WrongCluster, "another cluster")
	_, err := n.feedOnce(t.Context())
	wantError(t, err, cfs.WrongCluster, "another cluster")
	if shards, devices := records([]*Node{n}), len(leader.raft.Map().Devices); shards != 2 || devices != 2 {
		t.Errorf("%d shards remain and %d devices are registered, want 2 and 2", shards, devices)
	}
}

// The binding decides even if a map lists the device, which an older server can bring about.
func TestBindingOverridesTheMap(t *testing.T) {
	c := &candidate{sb: nvme.Superblock{Device: cfs.MakeDeviceID(1, 0), UUID: cfs.UUID{1}}}
	c.bound.Store(&cfs.UUID{2})
	m := &cfs.Map{Devices: []cfs.Device{{ID: c.sb.Device, UUID: c.sb.UUID}}}
	for identity, accepted := range map[cfs.UUID]bool{{}: true, {2}: true, {3}: false} {
		m.Identity = identity
		if err := c.checkRegistered(m); (err == nil) != accepted {
			t.Errorf("identity %s: %v", identity, err)
		}
	}
}

func TestAddRefusesAnUnlistedDevice(t *testing.T) { inBubble(t, testAddRefusesAnUnlistedDevice) }

func testAddRefusesAnUnlistedDevice(t *testing.T) {
	dir := t.TempDir()
	cfg, other := namesakeConfigs(t, dir)
	n := startBound(t, cfg, 1)
	_, err := addDevice(t, n, other.Devices[1], false)
	wantError(t, err, cfs.WrongCluster, "another cluster", "cfs-storaged format")
	_, err = addDevice(t, n, other.Devices[1], true)
	check(t, err)
	waitStatus(t, n.Addr(), devicesUp(2))
}

// The heartbeat loop sees a device as pending while addDevice adds it, and must leave it alone.
func TestAddRacesWithAdmission(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startBound(t, aloneConfig(t, dir), 2)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			if err := n.admitPending(n.raft.Map()); err != nil {
				t.Error(err)
			}
		}
	})
	for _, name := range []string{"c", "d", "e", "f"} {
		if _, err := addDevice(t, n, makeDevice(t, filepath.Join(dir, name), testDeviceBytes), false); err != nil {
			t.Error(err)
		}
	}
	close(stop)
	wg.Wait()
	if failed, admitted := n.devices.failures(), len(n.devices.admitted()); len(failed) > 0 || admitted != 6 {
		t.Errorf("%d devices admitted, want 6; failed: %v", admitted, failed)
	}
}
