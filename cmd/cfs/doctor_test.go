package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cmd/cfs/internal/doctor"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestDoctorHost(t *testing.T) {
	var r doctor.Report
	out := mustRun(t, "cfs", "doctor", "--json")
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.Kernel == "" || len(r.Host) == 0 || r.Mount != nil {
		t.Errorf("error %v in %s", err, out)
	}
}

func TestDoctorRejectsBadPaths(t *testing.T) {
	dir := t.TempDir()
	fifo := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"": "must not be empty", dir: "not in a ClaudeFS mount", fifo: "not a directory", dir + "/none": "no such file",
	} {
		code, stdout, stderr := run(t, "cfs", "doctor", path)
		if code == 0 || stdout != "" || !strings.Contains(stderr, path+": "+want) {
			t.Errorf("%q: exit %d, output %q and %q, want %q", path, code, stdout, stderr, want)
		}
	}
}

func TestDoctorMount(t *testing.T) {
	testkit.NeedFUSE(t)
	s := startServer(t, "cfs", "server")
	transports := map[string]string{"": `fuse-io-uring +off .*the default`}
	if testkit.HasFUSEOverURing() {
		transports["uring"] = `fuse-io-uring +on`
	}
	for name, transport := range transports {
		flags := []string{"--transport", name}
		point, log := t.TempDir(), filepath.Join(t.TempDir(), "log")
		mustRun(t, "cfs", append([]string{"mount", point, "--server", s.addr, "--cluster-id", "test", "--log-file", log}, flags...)...)
		t.Cleanup(func() { _ = syscall.Unmount(point, syscall.MNT_DETACH) })
		sub := filepath.Join(point, "sub")
		if err := os.MkdirAll(sub, 0o755); err != nil {
			t.Fatal(err)
		}
		out := mustRun(t, "cfs", "doctor", sub)
		mustRun(t, "cfs", "umount", point)
		_, section, _ := strings.Cut(out, "mount: "+point+"\n")
		if !regexp.MustCompile(transport + `.*\npassthrough +off`).MatchString(section) {
			t.Errorf("mount with %q: want %q and no passthrough:\n%s", flags, transport, out)
		}
	}
}
