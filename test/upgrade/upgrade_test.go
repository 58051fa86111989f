package upgrade

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// upgradeWriter writes, syncs, renames and reads back files on one mount, and stops at the first
// failed operation.
type upgradeWriter struct {
	name  string
	files atomic.Int64
	err   atomic.Pointer[error]
	stop  func()
}

// upgradeFile returns the path and contents of a writer's nth file. Sizes alternate between inline
// and striped data.
func upgradeFile(m *cluster.Mount, writer string, n int64) (string, []byte) {
	return filepath.Join(m.Point, writer, fmt.Sprint(n)), posixcheck.Content(uint64(n), []int{700, 100 << 10}[n%2])
}

func checkUpgradeFile(m *cluster.Mount, writer string, n int64) error {
	path, want := upgradeFile(m, writer, n)
	got, err := os.ReadFile(path)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("%s has the wrong contents", path)
	}
	return err
}

func startUpgradeWriter(t *testing.T, m *cluster.Mount, name string) *upgradeWriter {
	must(t, os.Mkdir(filepath.Join(m.Point, name), 0o755))
	w := &upgradeWriter{name: name}
	var stopped atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := int64(0); !stopped.Load(); n++ {
			path, data := upgradeFile(m, name, n)
			if err := errors.Join(posixcheck.WriteFile(path+".tmp", data), os.Rename(path+".tmp", path), checkUpgradeFile(m, name, n)); err != nil {
				w.err.Store(&err)
				return
			}
			w.files.Add(1)
		}
	})
	w.stop = func() { stopped.Store(true); wg.Wait() }
	t.Cleanup(w.stop)
	return w
}

func (w *upgradeWriter) check(t *testing.T) {
	t.Helper()
	if err := w.err.Load(); err != nil {
		t.Fatalf("writer %s: %v", w.name, *err)
	}
}

// awaitProgress waits until the writer has completed several more files.
func (w *upgradeWriter) awaitProgress(t *testing.T) {
	t.Helper()
	goal := w.files.Load() + 10
	testkit.Eventually(t, "the writer makes progress", func() bool { w.check(t); return w.files.Load() >= goal })
}

// upgradeCluster is a cluster whose processes start from a symbolic link to either binary.
type upgradeCluster struct {
	*cluster.Cluster
	t    *testing.T
	link string
	from release.Release // for wantStatus
}

func (c *upgradeCluster) install(path string) {
	must(c.t, os.Symlink(path, c.link+".new"))
	must(c.t, os.Rename(c.link+".new", c.link))
}

// restart stops a server as a service manager would, and starts the given binary in its place.
func (c *upgradeCluster) restart(node int, path string, writers ...*upgradeWriter) {
	c.t.Helper()
	must(c.t, c.Terminate(node))
	for _, w := range writers {
		w.awaitProgress(c.t)
	}
	c.install(path)
	must(c.t, c.Restart(c.t.Context(), node))
	for _, w := range writers {
		w.awaitProgress(c.t)
	}
}

func (c *upgradeCluster) admin(path string, args ...string) (string, error) {
	out, err := exec.Command(path, append([]string{"admin", "--server", c.AdminAddr(1)}, args...)...).CombinedOutput()
	return string(out), err
}

// wantStatus checks the level, and that the first upgraded servers run this build and the others
// the release.
func (c *upgradeCluster) wantStatus(level cfs.Level, upgraded int) {
	c.t.Helper()
	out, err := c.admin(harness.Binary(c.t), "upgrade", "status", "--json")
	var doc struct {
		Level cfs.Level `json:"feature_level"`
		Ready bool
		Nodes []struct{ Version string }
	}
	if err := errors.Join(err, json.Unmarshal([]byte(out), &doc)); err != nil {
		c.t.Fatalf("upgrade status: %v\n%s", err, out)
	}
	ok := doc.Level == level && len(doc.Nodes) == c.Nodes() && doc.Ready == (upgraded == c.Nodes() && level < cfs.MaxLevel)
	for i, n := range doc.Nodes {
		want := c.from.Reported
		if i < upgraded {
			want = version.Current
		}
		ok = ok && strings.HasPrefix(n.Version, want)
	}
	if !ok {
		c.t.Fatalf("want level %d with %d upgraded servers, got:\n%s", level, upgraded, out)
	}
	out, err = c.admin(harness.Binary(c.t), "health")
	if err != nil || strings.Contains(out, "mixed-versions") != (0 < upgraded && upgraded < c.Nodes()) || strings.Contains(out, "upgrade-unfinished") != doc.Ready {
		c.t.Fatalf("at level %d with %d upgraded servers, the failing checks are (error: %v):\n%s", level, upgraded, err, out)
	}
}

// finish runs "upgrade finish" once the leader reaches every server. After a restart, the leader
// may still be waiting to redial.
func (c *upgradeCluster) finish() (out string, err error) {
	c.t.Helper()
	testkit.Eventually(c.t, "the leader reaches every server", func() bool {
		out, err = c.admin(harness.Binary(c.t), "upgrade", "finish")
		return !strings.Contains(out, "is unreachable")
	}, func() string { return out })
	return out, err
}

// upgradeServers replaces the servers one at a time, and checks that the upgrade cannot be finished
// early.
func (c *upgradeCluster) upgradeServers(writers ...*upgradeWriter) {
	c.t.Helper()
	for node := 1; node <= c.Nodes(); node++ {
		if out, err := c.finish(); err == nil || !strings.Contains(out, "upgrade it") && !strings.Contains(out, "upgrade every server") {
			c.t.Fatalf("upgrade finish before node %d is upgraded: %v\n%s", node, err, out)
		}
		c.restart(node, harness.Binary(c.t), writers...)
		c.wantStatus(cfs.LevelBase, node)
	}
}

// TestRollingUpgrade upgrades a cluster of the first release under load, rolls it back, upgrades it
// again and raises the feature level. One mount runs the release throughout.
func TestRollingUpgrade(t *testing.T) {
	testkit.Long(t)
	testkit.NeedFUSE(t)
	released := release.First().Build(t, "cfs")
	c := &upgradeCluster{t: t, link: filepath.Join(t.TempDir(), "cfs"), from: release.First()}
	c.install(released)
	c.Cluster = harness.Start(t, func(s *cluster.Spec) { s.Binary, s.TLS = c.link, true })
	oldMount, upgradedMount := harness.Mount(t, c.Cluster, "old"), harness.Mount(t, c.Cluster, "upgraded")
	oldWriter := startUpgradeWriter(t, oldMount, "old")
	c.wantStatus(cfs.LevelBase, 0)

	c.upgradeServers(oldWriter)
	harness.Remount(t, upgradedMount)
	newWriter := startUpgradeWriter(t, upgradedMount, "new")
	for node := c.Nodes(); node >= 1; node-- {
		c.restart(node, released, oldWriter, newWriter)
		c.wantStatus(cfs.LevelBase, node-1)
	}
	c.upgradeServers(oldWriter, newWriter)

	if out, err := c.finish(); err != nil {
		t.Fatalf("upgrade finish: %v\n%s", err, out)
	}
	c.wantStatus(cfs.MaxLevel, c.Nodes())
	testkit.Eventually(t, "node 3 records the level", func() bool {
		metrics, err := c.NodeMetrics(t.Context(), 3)
		return err == nil && metrics["claudefs_feature_level"] == float64(cfs.MaxLevel)
	})

	must(t, c.Terminate(3))
	c.install(released)
	if err := c.Restart(t.Context(), 3); err == nil || !strings.Contains(err.Error(), "version 2, this program knows 1") {
		t.Fatalf("rollback after upgrade finish: %v", err)
	}
	c.install(harness.Binary(t))
	must(t, c.Restart(t.Context(), 3))

	for _, w := range []*upgradeWriter{oldWriter, newWriter} {
		w.awaitProgress(t)
		w.stop()
		w.check(t)
	}
	// A new mount of the release has a cold cache and a new session.
	c.install(released)
	harness.Remount(t, oldMount)
	for w, m := range map[*upgradeWriter]*cluster.Mount{oldWriter: upgradedMount, newWriter: oldMount} {
		for n := range w.files.Load() {
			must(t, checkUpgradeFile(m, w.name, n))
		}
		t.Logf("writer %s: verified %d files", w.name, w.files.Load())
	}
	c.checkVolumes(oldMount, upgradedMount, oldWriter.files.Load())
	// With --wait, servers first reclaim the shards of stripes that a restart interrupted.
	for _, path := range []string{released, harness.Binary(t)} {
		if out, err := c.admin(path, "fsck", "--wait", testkit.Timeout.String()); err != nil {
			t.Errorf("%s admin fsck: %v\n%s", path, err, out)
		}
	}
	c.wantJoinNeedsUpgrade(released)
}

// wantJoinNeedsUpgrade checks that a joining server of the release exits with the reason, and that
// the same command line then works with this build.
func (c *upgradeCluster) wantJoinNeedsUpgrade(released string) {
	t := c.t
	t.Helper()
	token, err := c.Token(t.Context(), cfs.RoleStorage, testkit.Timeout)
	must(t, err)
	j := harness.NewJoiner(t, c.Cluster)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	args := []string{"server", "join", "--seed", c.Addrs()[0], "--token", token, "--node-id", "4",
		"--listen", j.Addr, "--data-dir", filepath.Join(j.Dir, "data"), "--device", filepath.Join(j.Dir, "dev-a")}
	out, err := exec.CommandContext(ctx, released, args...).CombinedOutput()
	if err == nil || ctx.Err() != nil || !bytes.Contains(out, []byte("install a newer version")) {
		t.Fatalf("join by the release: %v\n%s", errors.Join(err, ctx.Err()), out)
	}
	j.Start(args...)
	testkit.Eventually(t, "node 4 is up", func() bool { return harness.NodeRoles(t, c.Cluster)["4"] == "up storage" })
	j.Stop()
}
