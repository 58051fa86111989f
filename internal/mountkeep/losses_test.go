package mountkeep

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestLossesAreFoundByDirectoryAndTime(t *testing.T) {
	file := filepath.Join(t.TempDir(), "crashed")
	record := func(paths ...string) {
		if err := appendLosses(file, paths); err != nil {
			t.Fatal(err)
		}
	}
	want := func(dir string, since time.Time, paths ...string) {
		t.Helper()
		if got := findLosses(file, dir, since); !slices.Equal(got, paths) {
			t.Errorf("%s: got %q, want %q", dir, got, paths)
		}
	}
	always := time.Unix(0, 0)
	want("/", always)
	record("/a", "/a/x y\n", "/ab/z", "/")
	between := time.Now()
	record("(inode 7)/f")
	want("/a", always, "/a", "/a/x y\n", "(inode 7)/f")
	want("/a", between, "(inode 7)/f")
	want("/a", time.Now())
	record("/" + strings.Repeat("x", maxLossBytes))
	want("/a", between, UnknownPath)
	if err := os.Truncate(file, 0); err != nil { // as release 0.3.0 does
		t.Fatal(err)
	}
	record("/b")
	want("/a", always, UnknownPath)
}

func FuzzLosses(f *testing.F) {
	f.Add([]byte("1 \"/a\"\n2 \"b\"\n"))
	file := filepath.Join(f.TempDir(), "crashed")
	f.Fuzz(func(t *testing.T, list []byte) {
		if err := os.WriteFile(file, list, 0o600); err != nil || len(readLosses(file)) == 0 {
			t.Errorf("a list without a loss: %v", err)
		}
	})
}
