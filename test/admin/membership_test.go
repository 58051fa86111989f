package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// restart starts a node's process. What the launcher calls usable has no other servers than its
// own, so it is not waited for.
func restart(t *testing.T, c *cluster.Cluster, id int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := c.Restart(ctx, id); err != nil {
		t.Logf("node %d: %v", id, err)
	}
}

// taken gives a cluster a command until it takes it.
func taken(t *testing.T, c *cluster.Cluster, args ...string) {
	t.Helper()
	testkit.Eventually(t, strings.Join(args, " ")+" is taken", func() bool {
		out, err := exec.Command(harness.Binary(t), append(append([]string{"admin"}, args...), "--server", c.AdminAddr(1))...).CombinedOutput()
		if err != nil {
			t.Log(strings.TrimSpace(string(out)))
		}
		return err == nil
	})
}

// A server joins, takes the place of a voter, resumes, is drained and forgotten; a voter
// whose directory was lost is refused.
func TestServersJoinAndLeave(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS = true })
	m := harness.Mount(t, c, "mnt")
	r := harness.NewManifest()
	r.Fill(t, m.Point, "before", 4, 1<<20)

	j := harness.NewJoiner(t, c)
	join := []string{"server", "join", "--seed", strings.Join(c.Addrs(), ","), "--node-id", "4", "--listen", j.Addr,
		"--data-dir", filepath.Join(j.Dir, "data"), "--device", filepath.Join(j.Dir, "dev-a") + "," + filepath.Join(j.Dir, "dev-b")}
	refused(t, "cfs admin token create", join...)
	j.Start(append(join, "--token", strings.TrimSpace(harness.Admin(t, c, "token", "create", "--role", "storage")))...)
	testkit.Eventually(t, "node 4 stores", func() bool { return harness.NodeRoles(t, c)["4"] == "up storage" })
	harness.Admin(t, c, "voter", "replace", "3", "4", "--wait")
	if got := harness.NodeRoles(t, c); got["3"] != "up storage" || !strings.HasPrefix(got["4"], "up ") || got["4"] == "up storage" {
		t.Errorf("the roles are %v", got)
	}
	r.Fill(t, m.Point, "replaced", 4, 1<<20)
	harness.Admin(t, c, "fsck")
	j.Stop()
	j.Start("server", "--data-dir", filepath.Join(j.Dir, "data"))
	// The cluster map has not noticed the restart, so ask node 4 itself.
	testkit.Eventually(t, "node 4 has a leader", func() bool {
		out, err := exec.Command(harness.Binary(t), "admin", "status", "--json", "--server", "unix:"+filepath.Join(j.Dir, "data", "node.sock")).Output()
		var status struct{ Leader int }
		return err == nil && json.Unmarshal(out, &status) == nil && status.Leader != 0
	})

	// Node 2 loses its replica: it must not vote.
	if err := c.Kill(2); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Join(c.Dir(), "node-2", "data", "raft")); err != nil {
		t.Fatal(err)
	}
	restart(t, c, 2)
	testkit.Eventually(t, "node 2 has said why", func() bool {
		log, err := os.ReadFile(c.LogPath(2))
		return err == nil && bytes.Contains(log, []byte("cfs admin voter remove 2"))
	})
	testkit.Eventually(t, "node 2 has ended", func() bool { return !c.Alive(2) })
	taken(t, c, "voter", "remove", "2", "--wait") // the leader may not have heard of node 4 yet
	restart(t, c, 2)
	testkit.Eventually(t, "node 2 stores", func() bool { return harness.NodeRoles(t, c)["2"] == "up storage" })
	harness.Admin(t, c, "voter", "add", "2", "--wait")
	harness.Admin(t, c, "voter", "replace", "4", "3", "--wait")
	harness.Admin(t, c, "node", "drain", "4", "--wait")
	j.Stop()
	taken(t, c, "node", "remove", "4")
	if got := fmt.Sprint(harness.NodeRoles(t, c)["4"]); got != "" {
		t.Errorf("node 4 is %s", got)
	}
	// Its certificate is good for nothing any more.
	store, err := pki.OpenStore(filepath.Join(j.Dir, "data", "identity"))
	if err != nil {
		t.Fatal(err)
	}
	revokedEverywhere(t, c, client.Secured(store, time.Now))
	harness.Remount(t, m)
	r.Verify(t, m.Point, "at the end")
}

// A voter that loses its whole data directory, certificate included, comes back under its id, with its devices.
func TestWholeDirectoryLost(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS = true })
	m := harness.Mount(t, c, "mnt")
	r := harness.NewManifest()
	r.Fill(t, m.Point, "before", 4, 1<<20)
	if err := c.Kill(2); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(c.Dir(), "node-2", "data")
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
	harness.Admin(t, c, "voter", "remove", "2", "--wait")
	testkit.Eventually(t, "node 2 is down", func() bool {
		return strings.HasPrefix(harness.NodeRoles(t, c)["2"], "down") || strings.HasPrefix(harness.NodeRoles(t, c)["2"], "out")
	})
	j := harness.NewJoiner(t, c)
	j.Start("server", "join", "--seed", c.Addrs()[0], "--node-id", "2", "--listen", c.Addrs()[1], "--data-dir", data,
		"--device", c.DevicePath(2, 0)+","+c.DevicePath(2, 1), "--token", strings.TrimSpace(harness.Admin(t, c, "token", "create", "--role", "storage")))
	testkit.Eventually(t, "node 2 stores", func() bool { return harness.NodeRoles(t, c)["2"] == "up storage" })
	harness.Admin(t, c, "voter", "add", "2", "--wait")
	harness.Remount(t, m)
	r.Verify(t, m.Point, "at the end")
	j.Stop()
}
