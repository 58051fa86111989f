package mount

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func counter(t *testing.T, m *cluster.Mount, name, label string) int {
	t.Helper()
	value, err := m.Counter(t.Context(), "claudefs_"+name, label)
	must(t, err)
	return int(value)
}

// wantPassedThrough reads a file, and fails unless its open was passed through without any READ.
func wantPassedThrough(t *testing.T, m *cluster.Mount, name string, want []byte) {
	t.Helper()
	// The daemon waits only briefly for a RELEASE to arrive, which a starved machine may exceed.
	testkit.Eventually(t, "the kernel releases all files", func() bool { return counter(t, m, "fuse_open_files", "") == 0 })
	counts := func() [2]int {
		return [2]int{counter(t, m, "fuse_passthrough_opens_total", `how="passed"`), counter(t, m, "fuse_requests_total", `op="read"`)}
	}
	before := counts()
	posixcheck.SameBytes(t, "from the cache", m.Point+name, want)
	if after := counts(); after != [2]int{before[0] + 1, before[1]} {
		t.Errorf("%s: %d passthrough opens and %d READs, want 1 and 0", name, after[0]-before[0], after[1]-before[1])
	}
}

func TestCacheDirectory(t *testing.T) {
	// On a busy machine, each hedged read would add four times its size to the bytes fetched.
	t.Setenv("CLAUDEFS_NO_HEDGE", "1")
	c := harness.Start(t, nil)
	plain, m := harness.Mount(t, c, "plain"), harness.CachingMount(t, c, "caching", "--cache-size=40MiB")
	data := posixcheck.Content(1, 24<<20+5)
	must(t, os.MkdirAll(plain.Point+"/tree/sub", 0o755))
	for name, size := range map[string]int{"/big": len(data), "/tree/a": 9 << 20, "/tree/sub/b": 9 << 20, "/tree/small": 10} {
		must(t, posixcheck.WriteFile(plain.Point+name, data[:size]))
	}
	must(t, os.Symlink("../big", plain.Point+"/tree/link"))

	t.Run("the first read fills it", func(t *testing.T) {
		posixcheck.SameBytes(t, "from the cluster", m.Point+"/big", data)
		wantPassedThrough(t, m, "/big", data)
		got := counter(t, m, "client_bytes_fetched_total", "") + counter(t, m, "client_inline_bytes_fetched_total", "")
		if got < len(data) || got > len(data)*5/4 {
			t.Errorf("fetched %d bytes for a file of %d", got, len(data))
		}
	})

	// Another user must be able to reach the program and the mount.
	binary := testkit.Install(t, "cfs")
	for _, dir := range []string{c.Dir(), filepath.Dir(c.Dir())} {
		must(t, os.Chmod(dir, 0o755))
	}
	run := func(t *testing.T, uid uint32, status int, want string, args ...string) string {
		t.Helper()
		cmd := exec.Command(binary, append([]string{"cache"}, args...)...)
		cmd.Dir = m.Point
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != status || !strings.Contains(string(out), want) {
			t.Errorf("cfs cache %v: %v, want status %d and %q:\n%s", args, err, status, want, out)
		}
		return string(out)
	}
	t.Run("commands", func(t *testing.T) {
		run(t, 0, 0, "dropped 1 file", "drop", "big")
		run(t, 0, 0, "cached: 0 of 4 files", "status", ".")
		run(t, 1000, 0, "fetched 2 files", "warm", "tree")
		wantPassedThrough(t, m, "/tree/sub/b", data[:9<<20])
		run(t, 0, 0, "fetched 0 files", "warm", "tree")
		var report struct {
			Files       []struct{ Path, State string }
			CachedBytes int `json:"cached_bytes"`
		}
		must(t, json.Unmarshal([]byte(run(t, 1000, 0, "", "status", "--json", "tree", "tree/a")), &report))
		if len(report.Files) != 3 || report.CachedBytes != 18<<20 || report.Files[1].State != "small" {
			t.Errorf("status: %+v", report)
		}
	})
	t.Run("errors", func(t *testing.T) {
		run(t, 1000, 1, "only the file's owner and root", "drop", "tree")
		run(t, 0, 0, "cached: 2 of 3 files", "status", "tree")
		must(t, os.Chmod(m.Point+"/big", 0o600))
		run(t, 1000, 1, "big: permission denied", "warm", "big")
		run(t, 1000, 1, "big: permission denied", "status", ".")
		run(t, 0, 1, "are larger than the cache", "warm", ".")
		must(t, os.Truncate(m.Point+"/big", 41<<20))
		run(t, 0, 1, "is larger than the cache", "warm", "big")
		run(t, 0, 1, "no cache directory", "status", plain.Point)
		run(t, 0, 1, "not in a ClaudeFS mount", "warm", c.Dir())
		run(t, 0, 1, "missing: no such file", "drop", "missing")
		run(t, 0, 2, "--jobs", "warm", "--jobs=0", "tree")
	})
}
