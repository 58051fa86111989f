package sites

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// startPairedSites starts, pairs and mounts a site of three nodes and a site of two.
func startPairedSites(t *testing.T) *harness.TwoSites {
	t.Helper()
	s := harness.StartSites(t, 3, 2)
	must(t, s.Pair(t.Context()))
	s.MountA()
	s.MountB()
	return s
}

// TestReplicatedStateSeesEveryChange checks the comparison on a local directory.
func TestReplicatedStateSeesEveryChange(t *testing.T) {
	testkit.NeedFUSE(t)
	dir := harness.TempDir(t)
	// Each change is followed by a reset of the mtimes, so that those cannot reveal it.
	const reset = "; touch -h -d @1 . *"
	harness.Shell(t, dir, "echo one >f; ln -s f link"+reset)
	for _, change := range []string{
		"echo two >f", "chmod 600 f", "chown 1 f", "chgrp 1 f", "ln f ../$(basename $PWD).link", "rm ../$(basename $PWD).link",
		"cp -p f g; mv g f", "mv f g", "mkfifo pipe", "rm pipe",
	} {
		before := harness.ReplicatedState(t, dir)
		harness.Shell(t, dir, change+reset)
		if harness.DiffTrees(before, harness.ReplicatedState(t, dir)) == "" {
			t.Errorf("the comparison misses %q", change)
		}
	}
	for what, change := range map[string]func() error{
		"an mtime": func() error { return unix.Utimes(dir+"/g", make([]unix.Timeval, 2)) },
		"an xattr": func() error { return unix.Setxattr(dir+"/g", "trusted.x", []byte("1"), 0) },
	} {
		before := harness.ReplicatedState(t, dir)
		must(t, change())
		if harness.DiffTrees(before, harness.ReplicatedState(t, dir)) == "" {
			t.Errorf("the comparison misses %s", what)
		}
	}
}
