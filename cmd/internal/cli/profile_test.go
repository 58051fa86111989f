package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestProfileDirIsPrivate(t *testing.T) {
	p, err := NewProfile("mem")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "profile")
	p.Start(dir)()
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory is not private: %v, %v", info, err)
	}
}
