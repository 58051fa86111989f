package node

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRepeatedChangeIsSavedAfterAFailure(t *testing.T) {
	d := &dataDir{path: filepath.Join(t.TempDir(), "missing")}
	join := func(s *state) (changed bool) {
		changed, s.Joined = !s.Joined, true
		return changed
	}
	for range 2 {
		if d.changeOrUndo(join) == nil {
			t.Fatal("a change that is not on the disk has succeeded")
		}
	}
	if err := os.Mkdir(d.path, 0o700); err != nil {
		t.Fatal(err)
	}
	err := d.changeOrUndo(join)
	if _, statErr := os.Stat(d.file("node.json")); err != nil || statErr != nil {
		t.Errorf("the change returns %v, and its file %v", err, statErr)
	}
}
