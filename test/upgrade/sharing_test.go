package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

var bothWrite = [2]int{os.O_RDWR, os.O_RDWR}

// TestSharingWithReleasedMounts upgrades a cluster of the second release and switches it to
// buffered shared writes. Mounts of every release then use the files of a new mount.
func TestSharingWithReleasedMounts(t *testing.T) {
	testkit.Long(t)
	testkit.NeedFUSE(t)
	released := release.Get(t, "0.2.0").Build(t, "cfs")
	// Build before mounting: with an empty cache, the builds can outlast harness.MountTimeout.
	for _, r := range release.All() {
		r.Build(t, "cfs")
	}
	if harness.InIdleChild(t) {
		return
	}
	u := &upgradeCluster{t: t, link: filepath.Join(t.TempDir(), "cfs")}
	u.install(released)
	u.Cluster = harness.Start(t, func(s *cluster.Spec) { s.Binary, s.Nodes, s.Devices = u.link, 1, 6 })
	old := harness.Mount(t, u.Cluster, "old")
	if out, err := u.admin(harness.Binary(t), "shared-writes", "set", "buffered"); err == nil || !strings.Contains(out, "upgrade finish") {
		t.Fatalf("shared-writes set before the upgrade: %v\n%s", err, out)
	}
	u.restart(1, harness.Binary(t))
	if out, err := u.finish(); err != nil || !strings.Contains(out, "cfs admin shared-writes") {
		t.Fatalf("upgrade finish: %v\n%s", err, out)
	}
	current := harness.Mount(t, u.Cluster, "new")
	packed := writePacked(t, current)

	f := harness.OpenShared(t, "switched", 100, [2]*cluster.Mount{old, current}, bothWrite)
	harness.WantText(t, harness.Admin(t, u.Cluster, "shared-writes"), "immediate")
	f.WriteImmediate(1)
	harness.Admin(t, u.Cluster, "shared-writes", "set", "buffered")
	f.WriteBuffered(1)
	f.Check(0, 1)

	release.Since(t, "0.1.0", func(t *testing.T, r release.Release) {
		u.install(r.Build(t, "cfs"))
		m := harness.Mount(t, u.Cluster, r.Commit)
		packed.Verify(t, m.Point, "on the released mount")
		checkSharedFiles(t, m, current)
		checkClosedFiles(t, current, m)
		checkClosedFiles(t, m, current)
	})
	u.install(harness.Binary(t))
	harness.Fsck(t, u.Cluster)
}

// writePacked writes small files, and checks that they share stripes.
func writePacked(t *testing.T, m *cluster.Mount) *harness.Manifest {
	const files = 60
	manifest := harness.NewManifest()
	must(t, os.Mkdir(m.Point+"/packed", 0o755))
	for i := range files {
		name, data := fmt.Sprint("packed/", i), posixcheck.Content(uint64(i), 70_000+1001*i)
		must(t, os.WriteFile(filepath.Join(m.Point, name), data, 0o644))
		manifest.Add(name, data)
	}
	harness.CommitTree(t, m.Point)
	if puts := harness.Counters(t, m)["claudefs_client_shards_put_total"]; puts == 0 || puts > 3*files {
		t.Errorf("%v shard puts for %d files, which take 6 each unless they are packed", puts, files)
	}
	return manifest
}

func checkSharedFiles(t *testing.T, released, current *cluster.Mount) {
	const older, newer, appends = 0, 1, os.O_RDWR | os.O_APPEND
	mounts := [2]*cluster.Mount{released, current}

	records := harness.OpenShared(t, "records-"+released.Name, 17_000, mounts, bothWrite)
	records.WriteBuffered(newer)
	records.Write(older)
	records.Check(older, newer)
	records.Write(older, newer)
	records.Check(older, newer)

	log := harness.OpenShared(t, "log-"+released.Name, 100, mounts, [2]int{os.O_RDONLY, appends})
	for range 3 {
		log.WriteBuffered(newer)
		log.Check(older)
	}

	// The older mount starts to append while the newer one has buffered lines.
	log.WriteBuffered(newer)
	log.Open(older, appends)
	log.Write(older, newer)
	log.Check(older, newer)
}

// checkClosedFiles reads each file as soon as the other mount has closed and published it, so the
// reader's recalls meet changes that are still queued. The reader then replaces the file.
func checkClosedFiles(t *testing.T, writer, reader *cluster.Mount) {
	for _, size := range []int{100, 70_000, 9 << 20} { // inline, packed, several stripes
		dir := fmt.Sprintf("/%s-to-%s-%d/", writer.Name, reader.Name, size)
		w, r := writer.Point+dir, reader.Point+dir
		first, second := posixcheck.Content(1, size), posixcheck.Content(2, size+1)

		must(t, os.Mkdir(w, 0o755))
		must(t, os.WriteFile(w+"temp", first, 0o644))
		must(t, os.Rename(w+"temp", w+"file"))
		must(t, os.Link(w+"file", w+"link"))
		harness.WantContent(t, r+"file", first)

		must(t, os.WriteFile(r+"temp", second, 0o644))
		must(t, os.Rename(r+"temp", r+"file"))
		harness.WantContent(t, w+"file", second)
		harness.WantContent(t, w+"link", first)

		must(t, os.WriteFile(w+"file", first, 0o644))
		must(t, os.Remove(w+"link"))
		_, err := os.Stat(r + "link")
		posixcheck.WantErrno(t, "stat of the removed link", err, syscall.ENOENT)
		harness.WantContent(t, r+"file", first)
	}
}
