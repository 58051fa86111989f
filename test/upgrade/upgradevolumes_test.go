package upgrade

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// checkVolumes gives the files that the release has written in /old a quota, a snapshot and a scan.
// One mount still runs the release.
func (c *upgradeCluster) checkVolumes(oldMount, newMount *cluster.Mount, files int64) {
	t, closed := c.t, posixcheck.Content(9, 100<<10)
	t.Helper()
	must(t, os.WriteFile(oldMount.Point+"/closed", closed, 0o644))
	listRoot := func() { // A cached listing must not hide .snapshots.
		_, err := os.ReadDir(oldMount.Point)
		must(t, err)
	}
	listRoot()
	var g errgroup.Group // Each command waits for the old mount's commit interval.
	for _, args := range []string{"snapshot create / s", "volume create /old --quota-bytes 1"} {
		g.Go(func() error {
			if out, err := c.admin(harness.Binary(t), append(strings.Fields(args), "--timeout", testkit.Timeout.String())...); err != nil {
				return fmt.Errorf("%s: %w\n%s", args, err, out)
			}
			return nil
		})
	}
	must(t, g.Wait())
	if out := harness.Admin(t, c.Cluster, "volume", "list", "/old", "--json"); !strings.Contains(out, fmt.Sprintf(`"used_inodes": %d,`, files+1)) {
		t.Errorf("want %d files in the volume, got %s", files, out)
	}
	if n := strings.Count(harness.Admin(t, c.Cluster, "scan", "/", "s"), `"name":"0"`); n != 2 {
		t.Errorf("the scan found the first file of %d writers, want 2", n)
	}

	listRoot()
	path, data := upgradeFile(newMount, "old", 1)
	must(t, os.Remove(path))
	for m, full := range map[*cluster.Mount]unix.Errno{newMount: unix.EDQUOT, oldMount: unix.ENOSPC} {
		posixcheck.SameBytes(t, "a deleted file", m.Point+"/.snapshots/s/old/1", data)
		posixcheck.SameBytes(t, "a file that the old mount had closed", m.Point+"/.snapshots/s/closed", closed)
		posixcheck.WantErrno(t, "a change in a snapshot", unix.Unlink(m.Point+"/.snapshots/s/closed"), unix.EROFS)
		posixcheck.WantErrno(t, "a write beyond the quota", posixcheck.WriteFile(m.Point+"/old/more", data), full)
	}
}
