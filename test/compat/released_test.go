package compat

import (
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// lastRelease is the commit of the newest release. Its testdata includes that of the earlier ones.
const lastRelease = "2f415c6"

// TestReleasedDataIsFrozen keeps an edit of testdata from hiding an incompatible change. A released
// list may only grow at its end, and a released recording may not change at all.
func TestReleasedDataIsFrozen(t *testing.T) {
	testkit.Long(t) // It needs the git history, which "make test" does without.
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
		now, err := os.ReadFile(file)
		must(t, err)
		added, kept := strings.CutPrefix(string(now), git("cat-file", "blob", lastRelease+":./"+file))
		if isList := path.Dir(file) == "testdata"; !kept || added != "" && !isList {
			t.Errorf("released data has changed: see git diff %s -- test/compat/%s", lastRelease, file)
		}
	}
}
