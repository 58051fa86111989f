package compat

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
)

// startRecorded starts the cluster to record as site A. If the cfs command in the sandbox has
// cfs.LevelReplication, it also starts a second site and a conduit.
func startRecorded(t *testing.T, spec cluster.Spec) *cluster.Sites {
	if !bytes.Contains(run(t, "cfs", "admin", "--help"), []byte("replication")) {
		c, err := cluster.Start(t.Context(), spec)
		must(t, err)
		return &cluster.Sites{A: c}
	}
	peer := cluster.Spec{Binary: filepath.Join(*recordBin, "cfs"), ClusterID: "peer", Nodes: 1, DeviceSizeBytes: deviceBytes}
	sites, err := cluster.StartSites(t.Context(), cluster.SitesSpec{A: spec, B: peer})
	must(t, err)
	return sites
}

// exerciseReplication runs the operations of cfs.LevelReplication. It leaves site A paired and
// paused, with conflicts, so that its outbox and its tombstones record all later changes.
func exerciseReplication(t *testing.T, sites *cluster.Sites, a *admin, m *cluster.Mount) {
	ctx := t.Context()
	must(t, sites.Pair(ctx))
	peer := mount(t, sites.B)
	here, there := filepath.Join(m.Point, "replicated"), filepath.Join(peer.Point, "replicated")
	drain := func() { must(t, sites.Drain(ctx, time.Minute)) }

	must(t, os.MkdirAll(filepath.Join(there, "removed"), 0o755))
	writeAt(t, filepath.Join(there, "file"), 0, pattern(5000, 30_000))
	must(t, os.Link(filepath.Join(there, "file"), filepath.Join(there, "link")))
	must(t, os.Symlink("file", filepath.Join(there, "symlink")))
	must(t, unix.Setxattr(filepath.Join(there, "file"), "user.site", []byte("b"), 0))
	drain()

	a.run("replication pause")
	if bytes.Contains(run(t, "cfs", "admin", "replication", "set", "--help"), []byte("--policies")) {
		a.run("volume create", "/replicated/volume", "--quota-bytes", "2GiB")
		for _, command := range []string{"volume create /replicated/volume --quota-bytes 1GiB", "quota set /replicated/volume --user 7 --quota-inodes 9"} {
			_, err := sites.B.Admin(ctx, strings.Fields(command)...)
			must(t, err)
		}
	}
	must(t, os.Remove(filepath.Join(there, "removed")))
	for i, dir := range []string{here, there} {
		must(t, os.Mkdir(filepath.Join(dir, "merged"), 0o755))
		writeAt(t, filepath.Join(dir, "merged/name"), 0, pattern(5001+i, 10))
		writeAt(t, filepath.Join(dir, "file"), 100, pattern(5003+i, 10))
	}
	writeAt(t, filepath.Join(here, "removed/kept"), 0, pattern(5005, 10))
	a.run("replication resume")
	drain()

	a.run("replication pause")
	must(t, os.Remove(filepath.Join(here, "symlink")))
	must(t, (&cluster.Sites{B: sites.B, Conduit: sites.Conduit}).Stop(ctx))
}
