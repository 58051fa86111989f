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
	testkit.Long(t)                        // It needs the git history, which "make test" does without.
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
	files := strings.Fields(git("ls-tree", "-r", "--name-only", lastRelease, "testdata"))
	if len(files) == 0 {
		t.Fatalf("release %s has no testdata", lastRelease)
	}
	for _, file := range files {
		released := git("cat-file", "blob", lastRelease+":./"+file)
		if path.Dir(file) != "testdata" {
			if now, err := os.ReadFile(file); err != nil || string(now) != released {
				t.Errorf("%s differs from the recording of release %s (error: %v)", file, lastRelease, err)
			}
			continue
		}
		wantListed(t, file, strings.Split(strings.TrimSuffix(released, "\n"), "\n"))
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
