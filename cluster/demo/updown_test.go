package demo

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

func TestUpKeepsExistingFiles(t *testing.T) {
	for _, name := range []string{adminDir, "faults", "mnt", "mnt.log", "mnt.identity", "site-b/mnt"} {
		dir := t.TempDir()
		mine := filepath.Join(dir, name, "mine")
		if err := os.MkdirAll(mine, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := Up(t.Context(), Options{Dir: dir, TwoSites: true}); cfs.KindOf(err) != cfs.Exists {
			t.Errorf("%s: got %v, want cfs.Exists", name, err)
		}
		if _, err := os.Stat(mine); err != nil {
			t.Error(err)
		}
	}
}

func TestDownRemovesOverwrittenPlaceholder(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{cluster.StateFile: `{"version": 2, "binary": "false"}`, MountName: "overwritten"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := Down(t.Context(), dir, nil); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(dir); !os.IsNotExist(err) {
		t.Errorf("got %v, %v; want no directory", entries, err)
	}
}
