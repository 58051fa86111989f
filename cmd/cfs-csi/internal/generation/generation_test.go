package generation

import (
	"errors"
	"testing"

	"github.com/claudefs/claudefs/internal/mountinfo"
)

func TestMounts(t *testing.T) {
	entry := func(dev, root, point string) mountinfo.Mount {
		return mountinfo.Mount{Dev: dev, Root: root, Point: point, Type: "fuse.cfs"}
	}
	got := Mounts([]mountinfo.Mount{
		entry("0:1", "/", "/state/mounts/mount"),
		entry("0:1", "/", "/disk/state/mounts/mount"),
		entry("0:1", "/", "/pods/a/static/mount"),
		entry("0:1", "/pvc/data", "/pods/b/pvc/mount"),
		entry("0:2", "/", "/state/mounts/mount.12"),
		entry("0:3", "/", "/state/mounts/mount.012"),
		entry("0:4", "/", "/state/mounts/mount.-1"),
	}, "/state/mounts")
	if len(got) != 2 || got[0].Number != 0 || got[0].Volumes != 2 || got[1].Number != 12 || got[1].Volumes != 0 {
		t.Errorf("got %+v", got)
	}
}

func TestLeadAndPin(t *testing.T) {
	c := Class{t.TempDir(), "fs"}
	first, firstErr := c.Lead(0)
	second, secondErr := c.Lead(3)
	unpin, err := c.Pin(3)
	if err := errors.Join(firstErr, secondErr, err); err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	defer unpin()
	if !first.Displaced() || second.Displaced() || !c.HasLeader() {
		t.Error("the second supervisor does not lead")
	}
	second.Close()
	if current, err := c.Current(); current != 3 || c.HasLeader() {
		t.Errorf("after the leader's exit: generation %d, %v; has a leader: %v", current, err, c.HasLeader())
	}
	if _, err := c.ExcludePins(3); !errors.Is(err, ErrLocked) {
		t.Errorf("excluding a pin: %v", err)
	}
}
