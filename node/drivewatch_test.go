package node_test

import (
	"os"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// The simulator covers the rest of the drive watcher, but has no directory of drives.
func TestLateDriveIsFoundUnderAnotherName(t *testing.T) {
	testkit.Slow(t)
	c := testcluster.New(t, testcluster.Options{})
	s := c.Servers[0]
	old, away, renamed := s.Config.Devices[1], t.TempDir()+"/drive", s.Dir+"/renamed"
	posixcheck.Must(t, s.Stop())
	posixcheck.Must(t, os.Rename(old, away))
	s.Start()
	_, err := s.Node(t.Context())
	posixcheck.Must(t, err)
	posixcheck.Must(t, os.Rename(away, renamed))
	testkit.Eventually(t, "the drive in service", func() bool {
		status, err := c.Admin.Status(t.Context())
		return err == nil && status.Health.State == admin.Healthy &&
			slices.ContainsFunc(status.Devices, func(d admin.Device) bool { return d.Report != nil && d.Report.Path == renamed })
	})
}
