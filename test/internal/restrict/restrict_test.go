package main

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

// probeEnv makes the test binary check that it lacks exactly the listed features.
const probeEnv = "CLAUDEFS_TEST_RESTRICT_PROBE"

// setUp changes to an empty directory, and selects an empty build cache.
func setUp(t *testing.T) {
	testkit.NeedFUSE(t)
	testkit.NeedIOURing(t)
	t.Chdir(t.TempDir())
	t.Setenv("GOCACHE", t.TempDir())
}

// absentFeatures returns the features that this process lacks.
func absentFeatures() (absent features) {
	if _, err := os.Stat("/dev/fuse"); errors.Is(err, fs.ErrNotExist) {
		absent = append(absent, fuse)
	}
	if _, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 0, 0, 0); errno == unix.EPERM {
		absent = append(absent, ioURing)
	}
	// Without flags, unshare needs no privilege.
	clone := exec.Command("true")
	clone.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUTS}
	if unix.Unshare(0) == unix.EPERM && errors.Is(clone.Run(), unix.EPERM) {
		absent = append(absent, namespaces)
	}
	if os.Geteuid() != 0 {
		absent = append(absent, root)
	}
	return absent
}

func TestRemovesOnlyNamedFeatures(t *testing.T) {
	if want := os.Getenv(probeEnv); want != "" {
		if got := absentFeatures().String(); got != want {
			t.Fatalf("the command lacks %q, want %q", got, want)
		}
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	setUp(t)
	if out, err := exec.Command("cp", self, "probe").CombinedOutput(); err != nil {
		t.Fatalf("cp: %v\n%s", err, out)
	}
	for _, without := range []features{{root}, {fuse}, {ioURing}, {namespaces}, allFeatures} {
		t.Setenv(probeEnv, without.String())
		if err := run(without, []string{"./probe", "-test.run=^" + t.Name() + "$"}); err != nil {
			t.Errorf("without %s: %v", without, err)
		}
	}
	if absent := absentFeatures(); len(absent) > 0 {
		t.Errorf("the caller has lost %s", absent)
	}
}

func TestCallerFilesStayUnchanged(t *testing.T) {
	setUp(t)
	paths := []string{"file", filepath.Join(os.Getenv("GOCACHE"), "file")}
	for _, path := range paths {
		if err := os.WriteFile(path, []byte("old"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const script = `for f in file "$(go env GOCACHE)/file"; do grep -q old "$f"; echo new >"$f"; done; exit 7`
	err := run(features{root}, []string{"sh", "-ec", script})
	if exit, ok := err.(*exec.ExitError); !ok || exit.ExitCode() != 7 {
		t.Fatalf("got %v, want exit status 7", err)
	}
	for _, path := range paths {
		var st unix.Stat_t
		data, err := os.ReadFile(path)
		err = errors.Join(err, unix.Stat(path, &st))
		if err != nil || string(data) != "old" || st.Uid != 0 || st.Mode&0o777 != 0o600 {
			t.Errorf("%s: data %q, owner %d, mode %o, error %v", path, data, st.Uid, st.Mode, err)
		}
	}
}

func TestFeatureLists(t *testing.T) {
	for list, want := range map[string]string{"root,fuse": "fuse,root", "root,all": "fuse,io_uring,namespaces,root"} {
		var got features
		if err := got.Set(list); err != nil || got.String() != want {
			t.Errorf("%q: got %q, %v, want %q", list, got, err, want)
		}
	}
	for _, list := range []string{"", "uring", "root,"} {
		if err := new(features).Set(list); err == nil {
			t.Errorf("%q is accepted", list)
		}
	}
}
