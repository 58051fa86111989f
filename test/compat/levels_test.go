package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/semver"
	"golang.org/x/mod/zip"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/test/internal/release"
)

// recordings returns the directories of the recorded clusters.
func recordings(t *testing.T) []string {
	t.Helper()
	dirs, err := filepath.Glob("testdata/level*")
	must(t, err)
	if len(dirs) == 0 {
		testkit.Missing(t, "needs a clone: the module's download has no recorded clusters")
	}
	return dirs
}

// nextRelease describes this tree. Until it adds a level, the newest release's recordings cover it.
func nextRelease() release.Release {
	next := release.Release{Version: version.Current, Level: cfs.MaxLevel, Recordings: release.Newest().Recordings}
	if next.Level != release.Newest().Level {
		name := fmt.Sprint("level", next.Level)
		next.Recordings = []string{name, name + "-encrypted"}
	}
	return next
}

// releasesWithOneLevel returns the last release that added several levels, its successors, and
// this tree.
func releasesWithOneLevel() []release.Release {
	return slices.DeleteFunc(append(release.All(), nextRelease()), func(r release.Release) bool {
		return r.Level < cfs.LevelSharedPolicies
	})
}

func TestReleaseAddsAtMostOneLevel(t *testing.T) {
	releases := releasesWithOneLevel()
	for i, r := range releases[1:] {
		previous := releases[i]
		if r.Level != previous.Level && r.Level != previous.Level+1 {
			t.Errorf("%s is at level %d and %s at level %d: all changes of a release share level %d",
				previous.Version, previous.Level, r.Version, r.Level, previous.Level+1)
		}
		// The upgrade tests tell the builds apart by their versions.
		if semver.Compare("v"+r.Version, "v"+previous.Version) <= 0 {
			t.Errorf("version %s follows release %s: raise it in internal/version", r.Version, previous.Version)
		}
	}
}

func TestLevelsAreRecordedPlainAndEncrypted(t *testing.T) {
	present := recordings(t)
	sameLevel := func(a, b release.Release) bool { return a.Level == b.Level }
	for _, r := range slices.CompactFunc(releasesWithOneLevel(), sameLevel) {
		var encrypted []bool
		for _, name := range r.Recordings {
			if !slices.Contains(present, "testdata/"+name) {
				t.Fatalf("testdata/%s is missing: run make record", name)
			}
			// A copy of another recording has the right name too, so look inside.
			archive := filepath.Join("testdata", name, "cluster.tar.gz")
			var node struct {
				Level cfs.Level `json:"feature_level"`
			}
			must(t, json.Unmarshal(run(t, "tar", "-xzOf", archive, "--occurrence", "node-1/data/node.json"), &node))
			if node.Level != r.Level {
				t.Errorf("testdata/%s is at level %d, want %d", name, node.Level, r.Level)
			}
			members := strings.Fields(string(run(t, "tar", "-tzf", archive)))
			encrypted = append(encrypted, slices.Contains(members, masterKeyFile))
		}
		if !slices.Equal(encrypted, []bool{false, true}) {
			t.Errorf("%s has the recordings %v (encrypted: %v), want a plain and an encrypted one", r.Version, r.Recordings, encrypted)
		}
	}
}

func TestDownloadHasListsButNoRecordings(t *testing.T) {
	// The rule for nested modules is the same at any depth, and the module's root may hold large
	// build outputs, so only this directory is checked.
	files, err := zip.CheckDir(".")
	must(t, err)
	if !slices.Contains(files.Valid, "testdata/api.txt") {
		t.Error("the module's download lacks the golden lists, which the tests of cmd need")
	}
	for _, file := range files.Valid {
		if strings.HasPrefix(file, "testdata/level") {
			t.Errorf("%s is in the module's download: its directory needs a go.mod", file)
		}
	}
}
