package posix

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestPosix runs go-fuse's posixtest over each transport.
func TestPosix(t *testing.T) {
	a, b := harness.TwoMounts(t, harness.Start(t, nil))
	for _, m := range []*cluster.Mount{a, b} {
		for _, name := range slices.Sorted(maps.Keys(posixtest.All)) {
			t.Run(m.Name+"/"+name, func(t *testing.T) {
				if why, out := posixcheck.SkippedPosixtests[name]; out {
					t.Skip(why)
				}
				defer func() {
					if t.Skipped() {
						t.Error("the suite skips what a file system does not support")
					}
				}()
				dir := filepath.Join(m.Point, m.Name+"-"+name)
				must(t, os.Mkdir(dir, 0o755))
				posixtest.All[name](t, dir)
			})
		}
	}
}
