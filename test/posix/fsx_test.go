package posix

import (
	"flag"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var fsxDirs = flag.String("fsx.dirs", "", "one directory, or several of the same file system separated by commas, to exercise instead of a cluster")

// One file is written, read, mapped, cut and copied at random, through one mount and through two in turn, over each transport.
func TestFSX(t *testing.T) {
	testkit.Long(t)
	if *fsxDirs != "" {
		harness.RunFSX(t, fsx.All, strings.Split(*fsxDirs, ",")...)
		return
	}
	for name, args := range harness.Transports {
		t.Run(name, func(t *testing.T) {
			harness.NeedTransport(t, args)
			c := harness.Start(t, func(s *cluster.Spec) { s.MountArgs = args })
			t.Run("one mount", func(t *testing.T) { harness.RunFSX(t, fsx.All, harness.Mount(t, c, "one").Point) })
			t.Run("two mounts", func(t *testing.T) {
				harness.RunFSX(t, fsx.All, harness.Mount(t, c, "a").Point, harness.Mount(t, c, "b").Point)
			})
		})
	}
	t.Run("passthrough", func(t *testing.T) {
		c := harness.Start(t, nil)
		harness.RunFSX(t, append(fsx.All, fsx.Rewrite), harness.PassthroughMount(t, c, "a", harness.PreferURing()).Point, harness.PassthroughMount(t, c, "b").Point)
	})
}
