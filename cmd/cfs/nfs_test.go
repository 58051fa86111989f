package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestNFSUsageErrors(t *testing.T) {
	etc := t.TempDir()
	t.Setenv("CFS_NO_CONFIG", "")
	t.Setenv("CFS_CONFIG_DIR", etc)
	socket := "unix:" + filepath.Join(etc, "none")
	for _, tc := range []struct{ file, text, args, want string }{
		{"nfs.toml", "", "nfs", "missing --export"},
		{"nfs.toml", "export = []", "nfs", "--export: the list is empty"},
		{"nfs.toml", "", "nfs --export data", `--export: invalid path "data"`},
		{"nfs.toml", `export = ["/a ::1(ro,secure)", "/b ::1(ro,rw)"]`, "nfs", `nfs.toml: key "export": export "/b": options ro and rw`},
		{"nfs.toml", `export = "/a"`, "nfs --lease-time 1ms", "--lease-time: want a duration"},
		{"all.toml", `export = "/a"`, "nfs", "valid only in [nfs] or"},
		{"server.toml", `export = ["/a ::1 (ro)"]`, "server", "remove the space"},
		{"nfs.toml", `export = "/a"`, "nfs --health localhost", "--health: invalid address"},
		{"server.toml", `nfs-lease-time = "2h"`, "server", "--nfs-lease-time: want a duration"},
	} {
		path := filepath.Join(etc, tc.file)
		if err := os.WriteFile(path, []byte(tc.text), 0o644); err != nil {
			t.Fatal(err)
		}
		args := append(strings.Fields(tc.args), "--server", socket)
		if args[0] == "server" {
			args = []string{"server", "--listen", "127.0.0.1:0", "--data-dir", filepath.Join(etc, "data")}
		}
		if code, _, stderr := run(t, "cfs", args...); code != 2 || !strings.Contains(stderr, tc.want) {
			t.Errorf("%s with %q: exit %d, %q; want 2 and %q", tc.args, tc.text, code, stderr, tc.want)
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}
