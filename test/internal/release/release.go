// Package release lists the project's releases, and builds their commands from the git history.
//
//	release.Since(t, "0.2.0", func(t *testing.T, r release.Release) {
//		old := r.Build(t, "cfs")
//		...
//	})
//
// CI builds only the newest release. A test that needs an older one runs in the full "make
// acceptance".
package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Release describes a released version.
type Release struct {
	Version    string
	Commit     string
	Level      cfs.Level // of its new clusters
	Reported   string    // the version that its servers report, if built without a commit
	Recordings []string  // its clusters in test/compat/testdata
}

// All returns the releases, oldest first.
func All() []Release {
	return []Release{
		{"0.1.0", "641886e", 1, "641886e", []string{"level1"}},
		{"0.2.0", "2f415c6", 9, "devel", []string{"level9", "level7-encrypted"}},
		{"0.3.0", "88c346a5", 14, "0.3.0", []string{"level14-0.3.0", "level14-0.3.0-encrypted"}},
		{"0.4.0", "c2c1237d", 20, "0.4.0", []string{"level20-0.4.0", "level20-0.4.0-encrypted"}},
		{"0.5.0", "1cdcb86e", 21, "0.5.0", []string{"level21-0.5.0", "level21-0.5.0-encrypted"}},
		{"0.6.0", "ee91271b", 22, "0.6.0", []string{"level22-0.6.0", "level22-0.6.0-encrypted"}},
	}
}

// First returns the oldest release.
func First() Release { return All()[0] }

// Newest returns the latest release.
func Newest() Release { return All()[len(All())-1] }

// Get returns the release of a version.
func Get(t *testing.T, version string) Release { return All()[index(t, version)] }

// Since runs a subtest for the given version and for each later release.
func Since(t *testing.T, version string, test func(*testing.T, Release)) {
	for _, r := range All()[index(t, version):] {
		t.Run(r.Version, func(t *testing.T) { test(t, r) })
	}
}

func index(t *testing.T, version string) int {
	i := slices.IndexFunc(All(), func(r Release) bool { return r.Version == version })
	if i < 0 {
		t.Fatalf("version %s is not a release", version)
	}
	return i
}

// NeedHistory skips the test outside a clone, for example in a downloaded module.
func NeedHistory(t *testing.T) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(testkit.Root(t), ".git")); err != nil {
		testkit.Missing(t, "needs a clone with the git history")
	}
}

// Build returns the path of one of the release's commands. It builds the siblings into the same
// directory. Unless r is the newest release, it marks the test as [testkit.Exhaustive].
func (r Release) Build(t *testing.T, command string, siblings ...string) string {
	t.Helper()
	if r.Version != Newest().Version {
		testkit.Exhaustive(t)
	}
	NeedHistory(t)
	root := testkit.Root(t)
	dir, script := filepath.Join(root, "bin/release", r.Commit), filepath.Join(root, "hack/release-build.sh")
	// Tests of several packages may build at once.
	cmd := exec.Command("flock", append([]string{script, script, dir, r.Commit, command}, siblings...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build release %s: %v\n%s", r.Version, err, out)
	}
	return filepath.Join(dir, command)
}
