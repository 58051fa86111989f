package filecache

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/cachectl"
)

func TestRemoveDeletesOnlyAnUnusedCache(t *testing.T) {
	dir := t.TempDir()
	nested := filepath.Join(dir, cachectl.NestedDir)
	foreign := filepath.Join(nested, filesDir)
	if err := os.MkdirAll(foreign, 0o700); err != nil {
		t.Fatal(err)
	}
	c, err := Open(Config{Dir: dir, ClusterID: "a"})
	if err != nil {
		t.Fatal(err)
	}
	if err := Remove(dir); !errors.Is(err, cfs.Busy) {
		t.Errorf("removing an open cache: %v", err)
	}
	if err := errors.Join(c.Close(), Remove(dir), Remove(nested)); err != nil {
		t.Fatal(err)
	}
	left, _ := os.ReadDir(dir)
	if _, err := os.Stat(foreign); err != nil || len(left) != 1 {
		t.Errorf("got %v, %v; want only the directory that is not a cache", left, err)
	}
}
