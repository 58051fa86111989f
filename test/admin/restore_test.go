package admin

// These tests follow the procedures of docs/operate/recover.md, with the commands given there.

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// backUp takes a backup, and returns its path and ID.
func (s *site) backUp(flags ...string) (path, id string) {
	path = filepath.Join(s.t.TempDir(), "lab.cfsbackup")
	out := s.do(append([]string{"backup", "--timeout", testkit.Timeout.String(), "--out", path}, flags...)...)
	return path, regexp.MustCompile(`cfs admin backup remove (\d+)`).FindStringSubmatch(out)[1]
}

// loseDataDirs kills every server and deletes its data directory.
func (s *site) loseDataDirs() {
	for id, server := range s.servers {
		s.kill(id)
		must(s.t, os.RemoveAll(server.dataDir))
	}
}

// restore restores a node, starts it, and lets the other servers rejoin.
func (s *site) restore(id int, path string, flags ...string) {
	s.t.Helper()
	out, code := s.run(slices.Concat([]string{"server", "restore", "--from", path, "--data-dir", s.servers[id].dataDir}, flags, s.flags)...)
	if code != 0 {
		s.t.Fatalf("restore: exit status %d\n%s", code, out)
	}
	harness.WantText(s.t, out, fmt.Sprintf("Node %d is now the only voter", id), "This is recovery number", "revocations since the backup are undone")
	s.start(id)
	s.admin = id
	s.await("reclaim is held", "status")
	s.await(fmt.Sprint("^leader +node ", id), "status")
	for other := range s.servers {
		if other != id {
			s.rejoin(other)
		}
	}
	s.awaitHealthy()
}

// storeAt writes data over the start of a file in the root, which it creates if necessary.
func (s *site) storeAt(c *client.Client, name string, data []byte) {
	ctx := s.t.Context()
	attr, err := c.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeRegular|0o600, 0, "", false)
	must(s.t, err)
	f, err := c.Open(ctx, attr.Ino, os.O_RDWR)
	must(s.t, err)
	_, err = f.Write(ctx, data, 0)
	must(s.t, err)
	must(s.t, f.Close(ctx))
	s.files[name] = data
}

// wantFileAt compares the file at a path below the root.
func (s *site) wantFileAt(c *client.Client, path string, want []byte) {
	s.t.Helper()
	ctx, ino := s.t.Context(), cfs.RootIno
	for name := range strings.SplitSeq(path, "/") {
		attr, err := c.Lookup(ctx, ino, name)
		must(s.t, err)
		ino = attr.Ino
	}
	f, err := c.Open(ctx, ino, os.O_RDONLY)
	must(s.t, err)
	got := make([]byte, len(want)+1)
	if n, _ := f.Read(ctx, got, 0); !bytes.Equal(got[:n], want) {
		s.t.Errorf("%s differs: read %d bytes, want %d", path, n, len(want))
	}
	must(s.t, f.Close(ctx))
}

func TestRestore(t *testing.T) {
	testkit.Long(t)
	withAndWithoutTLS(t, func(t *testing.T, tls bool) {
		s := newSite(t, tls, 3, 1)
		if tls {
			s.flags = []string{"--master-key-file", harness.NewKeyFile(t, 1)}
		}
		s.found()
		s.write("deleted")
		s.write("overwritten")
		s.write("snapshot")
		inSnapshot := s.files["snapshot"]
		s.do("snapshot", "create", "/", "kept", "--timeout", testkit.Timeout.String())
		s.do("volume", "create", "/volume", "--quota-bytes", "7GiB", "--timeout", testkit.Timeout.String())
		s.do("snapshot", "schedule", "set", "/volume", "daily", "--every", "1d", "--keep", "2")

		// The backup has files that were closed, but not synced.
		var path, id string
		s.withClient(func(c *client.Client) {
			s.storeAt(c, "snapshot", posixcheck.Content(1, len(inSnapshot)))
			s.storeAt(c, "small", posixcheck.Content(2, 100))
			s.storeAt(c, "large", posixcheck.Content(3, 5<<20+17))
			path, id = s.backUp()
		})
		atBackup := maps.Clone(s.files)
		s.do("snapshot", "delete", "/", "kept", "--timeout", testkit.Timeout.String())
		s.withClient(func(c *client.Client) {
			s.storeAt(c, "overwritten", posixcheck.Content(4, 1<<20))
			s.storeAt(c, "later", posixcheck.Content(5, 1<<20))
			must(t, c.Unlink(t.Context(), cfs.Cred{}, cfs.RootIno, "deleted"))
		})
		s.await("^"+id+` .* manual +complete +([3-9]|\d\d)(\.\d+)? MiB`, "backup", "list")
		s.await("^backup +last ", "status")
		if tls { // Only the backup still needs the first data key.
			s.do("key", "rotate", "--wait")
		}
		s.do("fsck", "--wait", "1m") // It deletes whatever the backup does not retain.

		s.loseDataDirs()
		s.restore(1, path)
		s.addVoter(2)
		s.addVoter(3)
		harness.WantText(t, s.do("fsck", "--wait", "1m"), "released")
		s.await(`^/volume +ready .* 7\.0 GiB`, "volume", "list")
		s.await("^/volume +daily", "snapshot", "schedule", "list")
		s.files = atBackup
		s.write("later") // It fails if the file still exists.
		s.withClient(func(c *client.Client) {
			for name, want := range s.files {
				s.wantFileAt(c, name, want)
			}
			s.wantFileAt(c, ".snapshots/kept/snapshot", inSnapshot)
			must(t, c.Unlink(t.Context(), cfs.Cred{}, cfs.RootIno, "large"))
		})

		// The devices follow the delete feed again.
		positions := func() []string {
			return regexp.MustCompile(`"feed_pos": *\d+`).FindAllString(s.do("devices", "--json"), -1)
		}
		before := positions()
		s.do("backup", "remove", id)
		testkit.Eventually(t, "every device deletes the retained shards", func() bool {
			return !slices.ContainsFunc(positions(), func(pos string) bool { return slices.Contains(before, pos) })
		})
	})
}

func TestRestoreOfReleasedBackup(t *testing.T) {
	testkit.Long(t)
	harness.Parallel(t, harness.IdleShare)
	release.Since(t, "0.2.0", func(t *testing.T, r release.Release) {
		released := r.Build(t, "cfs")
		s := newSite(t, true, 3, 1)
		s.binary = released
		s.found()
		path, _ := s.backUp()
		s.loseDataDirs()
		s.binary = harness.Binary(t)
		s.restore(1, path)
		s.verify()
	})
}

func TestRestoreOfReleasedCluster(t *testing.T) {
	testkit.Long(t)
	released := release.First().Build(t, "cfs")
	harness.Parallel(t, harness.IdleShare)
	s := newSite(t, true, 3, 1)
	s.binary = released
	s.found()
	s.kill(1, 2, 3)
	s.binary = harness.Binary(t)
	for id := range s.servers {
		s.start(id)
	}
	s.awaitHealthy()
	testkit.Eventually(t, "the leader reaches every server and raises the level", func() bool {
		_, code := s.run(s.adminArgs([]string{"upgrade", "finish"})...)
		return code == 0
	})
	s.await(fmt.Sprint("^level +", cfs.MaxLevel), "status")
	path, _ := s.backUp()

	s.loseDataDirs()
	s.restore(1, path)
	harness.WantText(t, s.do("fsck", "--wait", "1m"), "released")
	s.verify()
}

// After the backup, every shard of nodes 2 and 3 moves to a device that the backup does not know.
func TestRestoreAfterDevicesChanged(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	harness.Parallel(t, harness.IdleShare)
	s := startSite(t, true, 3, 1)
	path, _ := s.backUp()
	s.join(4, 1)
	s.do("voter", "replace", "3", "4", "--wait")
	s.do("node", "drain", "3", "--wait")
	s.kill(3)
	delete(s.servers, 3)
	s.founders = 2
	replacement := s.newDevice()
	s.do("device", "replace", "2/0", replacement, "--wait")
	s.servers[2].devices = []string{replacement}

	s.loseDataDirs()
	s.restore(2, path, "--device", replacement)
	out, _ := s.run(s.adminArgs([]string{"fsck"})...)
	harness.WantText(t, out, "to the devices that hold the shards", "still held")
	s.verify()
	s.do("device", "remove", "2/0", "--wait")
	s.do("node", "drain", "3", "--wait")
	s.do("node", "remove", "3")
	harness.WantText(t, s.do("fsck", "--wait", "1m"), "released")
	s.verify()
}

func TestRestoreRefusesBadInput(t *testing.T) {
	harness.Parallel(t, harness.IdleShare)
	master, backupKey, wrongKey := harness.NewKeyFile(t, 1), harness.NewKeyFile(t, 2), harness.NewKeyFile(t, 3)
	s, other := newSite(t, true, 1, 2), newSite(t, false, 1, 2)
	other.flags = []string{"--master-key-file", master}
	s.start(1)
	other.found()
	s.awaitHealthy()
	s.write("first")
	path, _ := s.backUp("--key-file", backupKey)
	foreign, _ := other.backUp()
	for _, c := range []struct {
		site *site
		args []string
		code int
		want string
	}{
		{s, []string{"--out", path}, 1, "already exists"},
		{s, []string{"--out", "-"}, 2, "standard output"},
		{s, []string{"--out", path + ".missing/b"}, 1, "no such file"},
		{s, []string{"--out", path + "2", "--key-file", os.DevNull}, 2, "the key is empty"},
		{other, []string{"--out", path + "2", "--key-file", backupKey}, 1, "master key encrypts"},
		{s, []string{"remove", "1"}, 1, "no backup has the ID 1"},
		{s, []string{"remove", "last"}, 2, "invalid backup ID"},
		{s, []string{"verify", path}, 0, "not authenticated"},
		{s, []string{"verify", path, "--key-file", backupKey}, 0, "intact"},
		{s, []string{"verify", foreign, "--master-key-file", wrongKey}, 1, "wrong master key"},
	} {
		if out, code := s.run(c.site.adminArgs(append([]string{"backup"}, c.args...))...); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("backup %q: exit status %d, want %d and %q\n%s", c.args, code, c.code, c.want, out)
		}
	}
	other.kill(1)
	s.loseDataDirs()

	good, err := os.ReadFile(path)
	must(t, err)
	variant := func(data []byte, flip int) string {
		name, data := filepath.Join(t.TempDir(), "b"), slices.Clone(data)
		if flip > 0 {
			data[flip] ^= 2
		}
		must(t, os.WriteFile(name, data, 0o600))
		return name
	}
	server, key := s.servers[1], "--key-file="+backupKey
	devices := "--device=" + strings.Join(server.devices, ",")
	parent := filepath.Dir(server.dataDir)
	must(t, os.Remove(server.log))
	for _, c := range []struct {
		want string
		args []string
	}{
		{"the key is missing", []string{path}},
		{"wrong key", []string{path, "--key-file", wrongKey}},
		{"no master key was given", []string{foreign}},
		{"wrong master key", []string{foreign, "--master-key-file", wrongKey}},
		{"another cluster named", []string{foreign, "--master-key-file", master, devices}},
		{`belongs to cluster "lab"`, []string{path, key, "--cluster-id", "prod"}},
		{"damaged", []string{variant(good, len(good)/2), key, devices}},
		{"damaged", []string{variant(good, 20), key}},
		{"truncated", []string{variant(good[:len(good)-1], 0), key}},
		{"newer version", []string{variant(good, 8), key}},
		{"not a ClaudeFS backup", []string{variant(nil, 0), key}},
		{"not a ClaudeFS backup", []string{server.devices[0], key}},
		{"not a regular file", []string{parent, key}},
		{"no such file", []string{path + ".missing", key}},
		{"not a ClaudeFS device", []string{path, key, "--device", s.newDevice()}},
		{"has no node 9", []string{path, key, "--node-id", "9"}},
		{"more than 100 above", []string{path, key, "--after", "1000"}},
		{"not empty", []string{path, key, "--data-dir", other.servers[1].dataDir}},
	} {
		before := fileVersions(t, s.dir)
		out, code := s.run(append([]string{"server", "restore", "--data-dir", server.dataDir, "--from"}, c.args...)...)
		after := fileVersions(t, s.dir)
		delete(before, parent) // The data directory may have been created and removed.
		delete(after, parent)
		if code != 1 || !strings.Contains(out, c.want) || !maps.Equal(before, after) {
			t.Errorf("restore %q: exit status %d, want 1, %q and no change\n%s", c.args, code, c.want, out)
		}
	}

	// Without --device, the server finds out that the backup is foreign.
	if out, code := s.run("server", "restore", "--from", foreign, "--data-dir", server.dataDir, "--master-key-file", master); code != 0 {
		t.Fatalf("restore: exit status %d\n%s", code, out)
	}
	s.start(1, "--tls", "off", "--bootstrap-token=", "--master-key-file", master)
	harness.WantText(t, s.awaitExit(1), "belongs to another cluster")

	s.loseDataDirs()
	must(t, os.MkdirAll(filepath.Join(server.dataDir, "lost+found"), 0o700))
	s.restore(1, path, key, devices, "--after", "2")
	s.verify()
}

func (v *volumeTest) backupIntoCluster() {
	t, link := v.T, filepath.Join(v.TempDir(), "link")
	sub := harness.Mount(t, v.c, "backups", "--path", v.path)
	defer func() { must(t, sub.Unmount(t.Context())) }()
	must(t, os.Symlink(v.a, link))
	for _, dir := range []string{v.a, link, sub.Point} {
		adminFails(t, v.c, "the directory is in this cluster", "backup", "--out", dir+"/b")
	}
	if left := harness.Shell(t, v.b, "ls -A"); left != "" {
		t.Errorf("the refused backups have left %q", left)
	}

	// A mount of another cluster is a valid place, even if the clusters have the same name.
	key := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(key, posixcheck.Content(1, 32), 0o600))
	other := harness.Start(t, func(s *cluster.Spec) {
		s.Nodes, s.Devices, s.ServerArgs = 1, 1, []string{"--backup-dir", link, "--backup-every", "1s", "--backup-key-file", key}
	})
	harness.Admin(t, other, "backup", "--out", v.a+"/b")
	must(t, os.Remove(link))
	must(t, os.Symlink(harness.Mount(t, other, "own").Point, link))
	testkit.Eventually(t, "the schedule refuses its own cluster", func() bool {
		return strings.Contains(harness.Admin(t, other, "status"), "the directory is in this cluster")
	})
	must(t, os.Remove(link))
}
