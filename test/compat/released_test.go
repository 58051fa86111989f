package compat

import (
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/release"
)

// TestReleasedDataIsFrozen keeps an edit of testdata from hiding an incompatible change. A released
// list may only gain lines, and a released recording may not change at all.
func TestReleasedDataIsFrozen(t *testing.T) {
	testkit.Long(t) // It needs the git history, which "make test" does without.
	release.NeedHistory(t)
	lastRelease := release.Newest().Commit // Its testdata includes that of the earlier ones.
	git := func(args ...string) string {
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), "git", args...)
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%sThis test needs a full clone: run 'git fetch --unshallow'.", cmd, err, &stderr)
		}
		return string(out)
	}
	wantKept := func(commit, tree string) {
		files := strings.Fields(git("ls-tree", "-r", "--name-only", commit, tree))
		if len(files) == 0 {
			t.Fatalf("commit %s has no %s", commit, tree)
		}
		for _, file := range files {
			released := git("cat-file", "blob", commit+":./"+file)
			if path.Dir(file) == "testdata" {
				wantListed(t, file, strings.Split(strings.TrimSuffix(released, "\n"), "\n"))
			} else if now, err := os.ReadFile(file); err != nil || string(now) != released {
				t.Errorf("%s differs from the recording in commit %s (error: %v)", file, commit, err)
			}
		}
	}
	wantKept(lastRelease, "testdata")
	// If a release was recorded after its commit, the commit that added the recordings also listed
	// its API, and is the reference for both.
	for _, name := range release.Newest().Recordings {
		dir := "testdata/" + name
		added := strings.Fields(git("log", "--reverse", "--diff-filter=A", "--format=%h", lastRelease+"..", "--", dir))
		if len(added) > 0 {
			wantKept(added[0], dir)
			wantKept(added[0], "testdata/api.txt")
		}
	}
	for _, l := range declaredLists {
		if git("ls-tree", "--full-tree", lastRelease, l.source) != "" { // The source may be newer.
			wantListed(t, l.list, l.items(t, git("cat-file", "blob", lastRelease+":"+l.source)))
		}
	}
}

func wantListed(t *testing.T, file string, released []string) {
	t.Helper()
	list := ReadList(t, file)
	for _, line := range released {
		if !slices.Contains(list, line) {
			t.Errorf("%s lacks a line of release %s: %s", file, release.Newest().Version, line)
		}
	}
}
