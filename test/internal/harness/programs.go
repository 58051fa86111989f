package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/version"
)

// Binary returns the path of cfs. The commands that testkit.Build builds are beside it.
func Binary(t *testing.T) string {
	t.Helper()
	if path := os.Getenv(BinaryEnv); path != "" {
		return path
	}
	return testkit.Build(t, "cfs")
}

// UnpackedProgram returns the path of a program that hack/deps.sh unpacks, such as promtool.
func UnpackedProgram(t *testing.T, name string) string {
	for _, candidate := range []string{name, "/usr/local/libexec/claudefs-tests/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	t.Skipf("%s is not installed: run hack/deps.sh", name)
	return ""
}

// SMBModule builds the VFS module in the directory of the cfs binary and returns its path.
func SMBModule(t *testing.T) string {
	t.Helper()
	path := filepath.Join(filepath.Dir(Binary(t)), "claudefs.so")
	if !smbModuleBuilt.Load() {
		Output(t, filepath.Join(testkit.Root(t), "hack/build-smb.sh"), path)
		smbModuleBuilt.Store(true)
	}
	return path
}

// smbModuleBuilt is set once this process has built the module. An older file may be stale.
var smbModuleBuilt atomic.Bool

// BuildRelease returns the directory of the first release's binaries.
func BuildRelease(t *testing.T) string {
	t.Helper()
	return BuildCommit(t, version.Release)
}

// BuildCommit returns the directory of the binaries of a released commit.
func BuildCommit(t *testing.T, commit string) string {
	t.Helper()
	root := testkit.Root(t)
	dir, script := filepath.Join(root, "bin/release", commit), filepath.Join(root, "hack/release-build.sh")
	Output(t, "flock", script, script, dir, commit) // Tests of several packages may build at once.
	return dir
}
