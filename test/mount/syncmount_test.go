package mount

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestSyncMountOptions kills a mount's daemon after each kind of change, without fsync,
// and checks through another mount that the change was durable.
func TestSyncMountOptions(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	const size = 70_000
	write := func(f *os.File) error { _, err := f.Write(posixcheck.Content(1, size)); return err }
	hasSize := func(st *unix.Stat_t) bool { return st.Size == size }
	exists := func(*unix.Stat_t) bool { return true }
	rename := func(f *os.File) error { return os.Rename(f.Name(), f.Name()+"2") }
	closeAfter := func(change func(*os.File) error) func(*os.File) error {
		return func(f *os.File) error { return errors.Join(change(f), f.Close()) }
	}
	cases := []struct {
		name, option string
		flags        int
		change       func(*os.File) error
		result       string // The name of the file afterwards.
		durable      func(*unix.Stat_t) bool
	}{
		{"write", "sync", 0, write, "f", hasSize},
		{"append", "sync", unix.O_APPEND, write, "f", hasSize},
		{"truncate", "sync", 0, func(f *os.File) error { return f.Truncate(size) }, "f", hasSize},
		{"chmod", "sync", 0, func(f *os.File) error { return f.Chmod(0o600) }, "f",
			func(st *unix.Stat_t) bool { return st.Mode&0o777 == 0o600 }},
		{"rename", "sync", 0, rename, "f2", exists},
		{"create", "dirsync", 0, func(*os.File) error { return nil }, "f", exists},
		{"dirsync-rename", "dirsync", 0, rename, "f2", exists},
		{"close-empty", "commit_on_close", 0, (*os.File).Close, "f", exists},
		{"close-written", "commit_on_close", 0, closeAfter(write), "f", hasSize},
		{"close-renamed", "commit_on_close", 0, closeAfter(rename), "f2", exists},
		{"close-chmod", "commit_on_close", 0, closeAfter(func(f *os.File) error { return f.Chmod(0o600) }), "f",
			func(st *unix.Stat_t) bool { return st.Mode&0o777 == 0o600 }},
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	observer := harness.Mount(t, c, "observer")
	for _, tc := range cases {
		must(t, os.Mkdir(filepath.Join(observer.Point, tc.name), 0o755))
	}
	harness.Remount(t, observer) // Return the leases of the new directories.
	for _, tc := range cases {
		m := harness.Mount(t, c, tc.name, "-o", tc.option)
		// A mount defers changes only in a directory that it has made.
		dir := filepath.Join(m.Point, tc.name, "d")
		must(t, os.Mkdir(dir, 0o755))
		f := posixcheck.Open(t, dir+"/f", unix.O_CREAT|unix.O_WRONLY|tc.flags, 0o644)
		must(t, tc.change(f))
		must(t, m.Kill())
		f.Close()
	}
	for _, tc := range cases {
		var st unix.Stat_t
		err := unix.Stat(filepath.Join(observer.Point, tc.name, "d", tc.result), &st)
		if err != nil || !tc.durable(&st) {
			t.Errorf("%s with %s was lost: size %d, mode %o, %v", tc.name, tc.option, st.Size, st.Mode, err)
		}
	}
}

func TestTakeoverKeepsCommitOnClose(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	m, data := harness.Mount(t, c, "a", "-o", "commit_on_close"), posixcheck.Content(1, 70_000)
	takeOver(t, m)
	daemon := daemonPID(t, m.Point)
	must(t, os.Mkdir(m.Point+"/d", 0o755))
	must(t, os.WriteFile(m.Point+"/d/f", data, 0o644))
	must(t, unix.Kill(daemon, unix.SIGKILL))
	harness.WantContent(t, harness.Mount(t, c, "b").Point+"/d/f", data)
}
