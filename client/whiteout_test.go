package client_test

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestRenameLeavesWhiteout(t *testing.T) { inBubble(t, testRenameLeavesWhiteout) }

func testRenameLeavesWhiteout(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	other, ctx := cl.mount(t), t.Context()
	file, err := c.Create(ctx, me, dir, "old", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	wantKind(t, c.Rename(ctx, me, dir, "old", dir, "new", cfs.RenameWhiteout|cfs.RenameExchange), cfs.Invalid)
	must(t, c.Rename(ctx, me, dir, "old", dir, "new", cfs.RenameWhiteout|cfs.RenameNoreplace))
	wantKind(t, c.Rename(ctx, me, dir, "missing", dir, "other", cfs.RenameWhiteout), cfs.NotFound)

	whiteout, err := c.Lookup(ctx, dir, "old")
	must(t, err)
	moved, err := other.Lookup(ctx, dir, "new")
	must(t, err)
	if whiteout.Mode != cfs.ModeChar || whiteout.Rdev != 0 || whiteout.UID != me.UID {
		t.Errorf("the old name is %+v, want a whiteout", whiteout)
	}
	if moved.Ino != file.Ino || cl.attr(file.Ino).Gen != whiteout.Gen {
		t.Errorf("the new name is %+v, want inode %d at log index %d", moved, file.Ino, whiteout.Gen)
	}
	if got := names(t, other, dir); len(got) != 2 {
		t.Errorf("the directory has %v", got)
	}
}
