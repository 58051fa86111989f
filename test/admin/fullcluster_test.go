package admin

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	cfsadmin "github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestAdviceFreesFullCluster fills a cluster whose snapshot and scheduled metadata backups hold
// deleted data, and runs the commands of the status.
func TestAdviceFreesFullCluster(t *testing.T) {
	testkit.Slow(t)
	testkit.NeedPrograms(t, "rsync")
	backups, reference := t.TempDir(), harness.TempDir(t)
	c := harness.Start(t, func(s *cluster.Spec) {
		s.DeviceSizeBytes = 128 << 20
		s.ServerArgs = append(s.ServerArgs, "--backup-dir="+backups, "--backup-key-file="+harness.NewKeyFile(t, 1), "--backup-every=3s", "--backup-keep=100")
	})
	m := harness.Mount(t, c, "mnt")
	status := func() (s cfsadmin.Status) {
		must(t, c.AdminJSON(t.Context(), &s, "status"))
		return s
	}
	total := status().Space.Total
	harness.Admin(t, c, "volume", "create", "/home")
	// Each holder keeps too much for the other's space to end the warning.
	harness.Shell(t, m.Point, fmt.Sprintf("head -c %d /dev/zero > home/saved && head -c %d /dev/zero > retained && sync -f .", total*15/100, total*12/100))
	harness.Admin(t, c, "snapshot", "create", "/home", "old")
	written := time.Now().UnixNano()
	testkit.Eventually(t, "a scheduled backup", func() bool { return status().Backups.LastNS > written })
	harness.Shell(t, m.Point, "rm home/saved retained && mkdir p && sync -f .")
	fill(t, m.Point+"/p")
	harness.Shell(t, reference, "cp -a "+m.Point+"/p/. .")

	adviceOf(t, c, cfsadmin.Critical, "is held by")
	harness.WantText(t, harness.Admin(t, c, "space"), "live files", "1 snapshot of /home", "metadata backups")
	var ran []string
	testkit.Eventually(t, "the cluster is healthy, and has no warning about space", func() bool {
		h := status().Health
		for _, r := range h.Reasons {
			if step, _, found := strings.Cut(r.NextStep, "Otherwise delete files"); found && !strings.Contains(step, "again first") {
				for _, command := range commandsIn(step) {
					file := filepath.Join(t.TempDir(), "backup")
					harness.Admin(t, c, strings.Fields(strings.Replace(command, "FILE", file, 1))[1:]...)
					ran = append(ran, command)
				}
				return false
			}
		}
		return h.State == cfsadmin.Healthy && !slices.Contains(h.Failing, "cluster-filling")
	})
	harness.WantText(t, strings.Join(ran, "\n"), "admin snapshot delete /home old", "--older")
	if s := status(); s.Backups.Count == 0 || s.Space.Free < total/5 {
		t.Errorf("after %q, there are %d backups and %d of %d bytes are free", ran, s.Backups.Count, s.Space.Free, total)
	}
	point := harness.Mount(t, c, "new").Point
	wantSameTree(t, reference, point+"/p")
	harness.Shell(t, point, "dd if=/dev/zero of=new bs=1M count=16 conv=fsync")
}

// fill writes files into a directory until the cluster is full.
func fill(t *testing.T, dir string) {
	for i := uint64(0); ; i++ {
		path := filepath.Join(dir, fmt.Sprint(i))
		err := os.WriteFile(path, posixcheck.Content(i, 4<<20), 0o640)
		if must(t, harness.SyncPath(path)); errors.Is(err, syscall.ENOSPC) {
			return
		}
		must(t, err)
	}
}
