package mount

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// The servers' clocks skip ten days. The mounts' do not, so they date their reads by the cluster's.
func TestPurgeRemovesOnlyUnusedTrees(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Faults = true })
	harness.Admin(t, c, "volume", "create", "/scratch", "--scratch")
	writer := harness.Mount(t, c, "writer")
	names := []string{"env/cached.pyc", "env/source.py", "open/lock", "open/other", "stale/data"}
	for _, name := range names {
		path := filepath.Join(writer.Point, "scratch", name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		must(t, posixcheck.WriteFile(path, []byte(name)))
	}
	harness.Remount(t, writer) // A purge spares the files that a writer still leases.
	for n := 1; n <= c.Nodes(); n++ {
		must(t, c.Fault(n, cluster.FaultClock, 240*time.Hour))
	}
	purge := func(flags ...string) string {
		return harness.Admin(t, c, append([]string{"volume", "purge", "cfs:/scratch", "--older-than=5d", "--tree-depth=1"}, flags...)...)
	}
	testkit.Eventually(t, "the files are old", func() bool { return strings.Count(purge(), "(downtime)") == len(names) })
	harness.WantText(t, purge("--delete"), "Removed 0 files")

	reader := harness.Mount(t, c, "reader", "-o", "ro").Point + "/scratch/"
	posixcheck.SameBytes(t, "the file", reader+names[0], []byte(names[0]))
	lock, err := os.OpenFile(writer.Point+"/scratch/open/lock", os.O_WRONLY, 0)
	must(t, err)
	defer lock.Close()
	must(t, os.Symlink("stale", writer.Point+"/scratch/link"))
	must(t, os.Mkdir(writer.Point+"/scratch/run[1]", 0o755))
	must(t, harness.SyncPath(writer.Point+"/scratch"))
	for slip, advice := range map[string]string{
		"/scratch/link": "symbolic link", "/scratch/run[1]": "bracket", "stale/date": "**/", "/scratch/stael": "does not exist", "env,stale": "repeat the flag",
		"*.keep *.pt": "repeat the flag",
	} {
		_, err := c.Admin(t.Context(), "volume", "purge", "cfs:/scratch", "--older-than=5d", "--delete", "--accept=downtime", "--exclude", slip)
		if err == nil || !strings.Contains(err.Error(), advice) {
			t.Fatalf("--exclude %s: got %v, want %q", slip, err, advice)
		}
	}
	harness.WantText(t, purge("--delete", "--accept=downtime", "--exclude=open/lock", "--exclude=**/no/such"), "Removed 1 file", "Kept 3 trees")
	left := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, err := os.Stat(reader + name)
		return err != nil
	})
	if !slices.Equal(left, names[:len(names)-1]) {
		t.Errorf("%q are left", left)
	}
}
