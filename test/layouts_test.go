package test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// hardware is a cluster's number of nodes and of devices on each.
type hardware struct{ nodes, devices int }

func (h hardware) String() string { return fmt.Sprintf("%dx%d", h.nodes, h.devices) }

func (h hardware) start(t *testing.T, serverArgs ...string) *cluster.Cluster {
	t.Helper()
	return start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.ServerArgs = h.nodes, h.devices, serverArgs })
}

// soonRestriped are server arguments under which a test need not wait long for the restriper.
func soonRestriped() []string { return []string{"--restripe-age", "200ms", "--reclaim-interval", "1s"} }

// storedAs returns the geometries of the groups that hold stripes, in order.
func storedAs(t *testing.T, c *cluster.Cluster) string {
	t.Helper()
	var doc struct {
		Groups []struct {
			Geometry string
			Stripes  uint64
		}
	}
	must(t, json.Unmarshal([]byte(admin(t, c, "groups", "--json")), &doc))
	var all []string
	for _, g := range doc.Groups {
		if g.Stripes > 0 {
			all = append(all, g.Geometry)
		}
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

func awaitStoredAs(t *testing.T, c *cluster.Cluster, want string) {
	t.Helper()
	eventually(t, "all data is stored as "+want, func() bool { return storedAs(t, c) == want }, func() string { return storedAs(t, c) })
}

// awaitText waits until the output of an admin command contains all parts.
func awaitText(t *testing.T, c *cluster.Cluster, command string, parts ...string) {
	t.Helper()
	var out string
	eventually(t, fmt.Sprintf("cfs admin %s prints %q", command, parts), func() bool {
		out = admin(t, c, strings.Fields(command)...)
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) })
	}, func() string { return out })
}

// loseDevice restarts a node without one of its devices, and waits until the groups avoid it.
func loseDevice(t *testing.T, c *cluster.Cluster, at cluster.DevicePlace) {
	t.Helper()
	must(t, c.Terminate(at.Node))
	must(t, c.LoseDevice(at))
	must(t, c.Restart(t.Context(), at.Node))
	// Until the node's first heartbeat, the map may still describe its last run.
	eventually(t, "the lost device is down", func() bool {
		state := device(t, c, deviceID(at)).State
		return state == cfs.StateDown || state == cfs.StateOut
	})
	must(t, c.WaitUsable(t.Context()))
}

// fillUp writes one file until the cluster is full, and returns the bytes that were accepted.
func fillUp(t *testing.T, path string) (n int64) {
	t.Helper()
	f, block := open(t, path, os.O_WRONLY|os.O_CREATE, 0o644), content(1, 256<<10)
	for {
		took, err := f.Write(block)
		if n += int64(took); err != nil {
			wantErrno(t, "a write to a full cluster", err, unix.ENOSPC)
			must(t, errors.Join(f.Sync(), f.Close()))
			return n
		}
	}
}

// TestLayouts checks the geometry of each layout in the manual, and that df predicts what fits.
func TestLayouts(t *testing.T) {
	if beside(t) {
		return
	}
	for _, k := range []struct {
		hardware
		larger []cluster.DevicePlace
		stored string
		status string
	}{
		{hardware{1, 1}, nil, "1+0", "1+0, no redundancy"},
		{hardware{1, 2}, nil, "2+2", "2+2, survives the loss of 1 device"},
		{hardware{1, 3}, nil, "4+2", "4+2, survives the loss of 1 device"},
		{hardware{2, 1}, nil, "2+2", "2 voters: losing either one loses quorum"},
		{hardware{3, 1}, nil, "4+2", "4+2, survives the loss of 1 node"},
		{hardware{3, 2}, nil, "4+2", "4+2, survives the loss of 1 node or 2 devices"},
		{hardware{3, 1}, []cluster.DevicePlace{{Node: 1}, {Node: 2}}, "2+2 4+2", "4+2, survives the loss of 1 node"},
	} {
		t.Run(fmt.Sprint(k.hardware, " with ", len(k.larger), " larger devices"), func(t *testing.T) {
			c := start(t, func(s *cluster.Spec) {
				s.Nodes, s.Devices, s.DeviceSizeBytes = k.nodes, k.devices, 128<<20
				s.OtherSizeBytes, s.ServerArgs = map[cluster.DevicePlace]int64{}, []string{"--restripe-rate", "0"}
				for _, at := range k.larger {
					s.OtherSizeBytes[at] = 224 << 20
				}
			})
			awaitText(t, c, "status", "healthy", k.status)
			m := mount(t, c, "mnt")
			predicted := freeBytes(t, m.Point)
			if n := fillUp(t, m.Point+"/file"); n < predicted*95/100 || n > predicted*105/100 {
				t.Errorf("df showed %d bytes free, and %d fitted", predicted, n)
			}
			// A few bytes may be stored as three copies.
			if got := strings.TrimPrefix(storedAs(t, c), "1+2 "); got != k.stored {
				t.Errorf("stored as %s, want %s", got, k.stored)
			}
		})
	}
}

// TestThreeNodesOfOneDevice writes with a node down, and then replaces a failed drive.
func TestThreeNodesOfOneDevice(t *testing.T) {
	if besideIdle(t) {
		return
	}
	c := hardware{3, 1}.start(t, soonRestriped()...)
	m, before, during := mount(t, c, "mnt"), content(1, 24<<20), content(2, 8<<20)
	must(t, writeFile(m.Point+"/before", before))
	readBoth := func(when string) {
		t.Helper()
		remount(t, m)
		sameBytes(t, when, m.Point+"/before", before)
		sameBytes(t, when, m.Point+"/during", during)
	}
	must(t, c.Kill(3))
	must(t, writeFile(m.Point+"/during", during))
	readBoth("with node 3 down")
	awaitStoredAs(t, c, "2+2 4+2")
	must(t, c.Restart(t.Context(), 3))
	awaitStoredAs(t, c, "4+2")

	// Both shards of each stripe are rebuilt on the new drive.
	failed := cluster.DevicePlace{Node: 2}
	loseDevice(t, c, failed)
	addDevice(t, c, 2, "replace", deviceID(failed).String())
	waitJob(t, c, deviceID(failed), cfs.JobRebuild)
	awaitStoredAs(t, c, "4+2")
	fsck(t, c)
	must(t, c.Kill(1))
	readBoth("with the new drive and node 1 down")
}

// TestOneNodeLosesDevices checks that a single node writes without one of three devices, and
// without one of two only if the administrator allows it.
func TestOneNodeLosesDevices(t *testing.T) {
	if besideIdle(t) {
		return
	}
	c := hardware{1, 3}.start(t, soonRestriped()...)
	m, data := mount(t, c, "mnt"), content(1, 8<<20)
	awaitText(t, c, "redundancy show", "device (automatic)")
	must(t, writeFile(m.Point+"/three", data))
	loseDevice(t, c, cluster.DevicePlace{Node: 1, Slot: 2})
	must(t, writeFile(m.Point+"/two", data))
	admin(t, c, "device", "remove", "1/2")
	awaitStoredAs(t, c, "2+2")

	loseDevice(t, c, cluster.DevicePlace{Node: 1, Slot: 1})
	wantText(t, admin(t, c, "redundancy", "show"), "device (automatic)", "blocked")
	blocked := make(chan error)
	go func() { blocked <- writeFile(m.Point+"/one", data) }()
	wantText(t, admin(t, c, "redundancy", "set", "none"), "new data is written as 1+0")
	must(t, <-blocked)
	awaitStoredAs(t, c, "1+0 2+2")

	addDevice(t, c, 1, "replace", "1/1")
	wantText(t, admin(t, c, "redundancy", "set", "auto"), "device (automatic)")
	waitJob(t, c, deviceID(cluster.DevicePlace{Node: 1, Slot: 1}), cfs.JobRebuild)
	awaitStoredAs(t, c, "2+2")
	fsck(t, c)
	loseDevice(t, c, cluster.DevicePlace{Node: 1})
	remount(t, m)
	for _, name := range []string{"three", "two", "one"} {
		sameBytes(t, "on the replacement device alone", filepath.Join(m.Point, name), data)
	}
}

// TestUpgradedClusterKeepsItsRedundancy upgrades a 3x1 cluster of the first release. It keeps three
// copies until the administrator asks for 4+2. The released client works with that, and is rejected
// only if the administrator allows data without redundancy.
func TestUpgradedClusterKeepsItsRedundancy(t *testing.T) {
	need(t)
	release := filepath.Join(buildRelease(t), "cfs")
	if besideIdle(t) {
		return
	}
	u := &upgradeCluster{t: t, link: filepath.Join(t.TempDir(), "cfs")}
	u.install(release)
	c := start(t, func(s *cluster.Spec) { s.Binary, s.Devices = u.link, 1 })
	u.Cluster = c
	old, data := mount(t, c, "old"), content(1, 8<<20)
	must(t, writeFile(old.Point+"/level1", data))
	for node := 1; node <= c.Nodes(); node++ {
		u.restart(node, binary)
	}
	if out, err := u.admin(binary, "redundancy", "set", "auto"); err == nil || !strings.Contains(out, "cfs admin upgrade finish") {
		t.Fatalf("redundancy set before upgrade finish: %v\n%s", err, out)
	}
	if out, err := u.finish(); err != nil {
		t.Fatalf("upgrade finish: %v\n%s", err, out)
	}
	must(t, writeFile(old.Point+"/level3", data))
	awaitText(t, c, "redundancy show", "two-devices", "would store data as 4+2")
	awaitStoredAs(t, c, "1+2")

	admin(t, c, "redundancy", "set", "auto")
	awaitStoredAs(t, c, "4+2")
	u.install(release)
	must(t, c.Kill(3))
	remount(t, old)
	must(t, writeFile(old.Point+"/shared", data))
	for _, name := range []string{"level1", "level3", "shared"} {
		sameBytes(t, "read by the released client", filepath.Join(old.Point, name), data)
	}
	u.install(binary)
	must(t, c.Restart(t.Context(), 3))

	admin(t, c, "redundancy", "set", "none")
	u.install(release)
	if _, err := c.Mount(t.Context(), "rejected"); err == nil || !strings.Contains(err.Error(), "without redundancy") {
		t.Errorf("mount by the release: %v", err)
	}
	must(t, old.Kill())
}
