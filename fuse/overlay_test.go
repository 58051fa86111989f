package fuse

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// TestWorkDirs checks that a directory is not exempt from the rechecker while the kernel may still
// have an earlier mode.
func TestWorkDirs(t *testing.T) {
	var w workDirs
	const dir = 7
	if w.has(dir) {
		t.Error("an unknown directory is a work directory")
	}
	for i, step := range []struct {
		mode         uint32
		stored, want bool
	}{
		{mode: 0, want: true},
		{mode: cfs.ModeSetgid, want: true},
		{mode: 0o001},
		{mode: 0},
		{mode: 0, stored: true, want: true},
		{mode: 0o700, stored: true},
	} {
		w.shown(&cfs.Attr{Ino: dir, Mode: cfs.ModeDir | step.mode}, step.stored)
		if w.has(dir) != step.want {
			t.Errorf("step %d: has returns %v", i, !step.want)
		}
	}
}
