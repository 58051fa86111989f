package harness

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// Manifest records the expected contents of files.
type Manifest struct {
	Files map[string][sha256.Size]byte // by path below the mount
	Sizes map[string]int64
}

// NewManifest returns an empty manifest.
func NewManifest() *Manifest {
	return &Manifest{Files: map[string][sha256.Size]byte{}, Sizes: map[string]int64{}}
}

// Add records a file's contents.
func (r *Manifest) Add(rel string, data []byte) {
	r.Files[rel], r.Sizes[rel] = sha256.Sum256(data), int64(len(data))
}

// Fill writes n files of size bytes each to a new directory.
func (r *Manifest) Fill(t *testing.T, point, dir string, n, size int) {
	t.Helper()
	if err := os.Mkdir(filepath.Join(point, dir), 0o755); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		rel := filepath.Join(dir, fmt.Sprintf("%d", i))
		data := posixcheck.Content(uint64(100<<8|i), size)
		if err := posixcheck.WriteFile(filepath.Join(point, rel), data); err != nil {
			t.Fatalf("write %s: %v", rel, err)
		}
		r.Add(rel, data)
	}
}

// Verify compares every recorded file below point. Its messages begin with when.
func (r *Manifest) Verify(t *testing.T, point, when string) {
	t.Helper()
	for rel, want := range r.Files {
		got, n, err := HashFile(filepath.Join(point, rel))
		switch {
		case err != nil:
			t.Errorf("%s: read %s: %v", when, rel, err)
		case n != r.Sizes[rel]:
			t.Errorf("%s: %s has %d bytes, want %d", when, rel, n, r.Sizes[rel])
		case got != want:
			t.Errorf("%s: %s has other bytes", when, rel)
		}
	}
	if t.Failed() {
		t.FailNow()
	}
}
