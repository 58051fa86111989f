package test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"github.com/claudefs/claudefs/cluster"
)

// notPosix are the tests of posixtest that are left out, and why.
var notPosix = map[string]string{
	"FcntlFlockLocksFile": "expects two descriptors of one process to exclude each other, which POSIX locks do not (go-fuse's own runs leave it out)",
	"OpenSymlinkRace":     "replaces a name faster than the kernel looks it up: it asks anew once after ESTALE, and meets the next replacement now and then (go-fuse's own runs leave it out)",
}

// TestPosix runs go-fuse's posixtest over each transport.
func TestPosix(t *testing.T) {
	a, b := twoMounts(t, start(t, nil))
	for _, m := range []*cluster.Mount{a, b} {
		for _, name := range slices.Sorted(maps.Keys(posixtest.All)) {
			t.Run(m.Name+"/"+name, func(t *testing.T) {
				if why, out := notPosix[name]; out {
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
