package store

import (
	"path/filepath"
	"testing"
)

func TestMissingReservedFileIsNoError(t *testing.T) {
	f := reservedFile{path: hintFile(filepath.Join(t.TempDir(), "list"))}
	if content, err := f.read(func([]byte) bool { return false }); content != nil || err != nil {
		t.Errorf("read() = %q, %v, want nothing", content, err)
	}
}
