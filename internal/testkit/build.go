package testkit

import (
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Root returns the root directory of the module that contains the working directory.
func Root(t testing.TB) string {
	t.Helper()
	start, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for dir := start; ; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		if dir == "/" {
			t.Fatalf("no go.mod in %s or its parents", start)
		}
	}
}

// Build returns the path of the command cmd/name, built with the given flags of "go build", such
// as "-tags=planted" or "-race". Commands with the same flags share a directory under bin/test,
// which tests must not modify. All packages use that copy, so a command is linked again only when
// its sources change.
func Build(t testing.TB, name string, flags ...string) string {
	t.Helper()
	variant := "default"
	if len(flags) > 0 {
		variant = fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(strings.Join(flags, " "))))
	}
	// The result is cached in the environment, so that tests in child processes inherit it.
	key := "CLAUDEFS_TEST_BUILT_" + variant + "_" + strings.ReplaceAll(name, "-", "_")
	if path := os.Getenv(key); path != "" {
		return path
	}
	root := Root(t)
	path := filepath.Join(root, "bin", "test", variant, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	cgo := "CGO_ENABLED=0"
	if slices.Contains(flags, "-race") {
		cgo = "CGO_ENABLED=1"
	}
	args := []string{path + ".lock", "go", "build", "-ldflags=-w", "-o", path}
	cmd := exec.Command("flock", slices.Concat(args, flags, []string{"./cmd/" + name})...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, out)
	}
	if err := os.Setenv(key, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// Install is like Build, but returns a copy that all users can run, alone in a temporary directory.
func Install(t testing.TB, name string) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "claudefs-bin-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	// If this process wrote the copy, a concurrent fork could make its execution fail with ETXTBSY.
	if out, err := exec.Command("install", Build(t, name), dir).CombinedOutput(); err != nil {
		t.Fatalf("install %s: %v\n%s", name, err, out)
	}
	return filepath.Join(dir, name)
}
