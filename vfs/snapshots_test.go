package vfs

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func TestInheritedSnapshots(t *testing.T) { inBubble(t, testInheritedSnapshots) }

func testInheritedSnapshots(t *testing.T) {
	ctx, c := t.Context(), connect(t, client.Config{})
	mkdir := func(dir cfs.Ino, name string, mode uint32) cfs.Ino {
		return value(c.Create(ctx, alice, dir, name, cfs.ModeDir|mode, 0, "", true)).Ino
	}
	top := mkdir(cfs.RootIno, "export", 0o755)
	private := mkdir(top, "private", 0o700)
	sub := mkdir(private, "sub", 0o755)
	deleted := mkdir(sub, "deleted", 0o755)
	mkdir(cfs.RootIno, "outside", 0o755)
	fs := export(t, c, Export{Path: "/export", Squash: SquashNone})
	wantKind(t, errOf(fs.Lookup(ctx, alice, sub, ".snapshots")), cfs.NotFound)

	must(t, errOf(cluster.Admin.CreateSnapshot(ctx, "/", "monday")))
	must(t, c.Rmdir(ctx, root, sub, "deleted"))
	must(t, errOf(c.SetAttr(ctx, root, private, cfs.SetMode, cfs.Attr{Mode: 0o755})))
	must(t, c.Rename(ctx, root, cfs.RootIno, "outside", top, "moved", 0))
	mkdir(top, "new", 0o755)
	if a := value(fs.Resolve(ctx, alice, "private/sub/.snapshots/monday/deleted", 0)); a.Ino.Live() != deleted {
		t.Errorf("the deleted directory is inode %x", a.Ino)
	}
	wantKind(t, errOf(fs.Resolve(ctx, bob, "private/sub/.snapshots/monday", 0)), cfs.Access)
	wantKind(t, errOf(fs.Resolve(ctx, root, "moved/.snapshots/monday", 0)), cfs.Access)
	wantKind(t, errOf(fs.Resolve(ctx, root, "new/.snapshots", 0)), cfs.NotFound)

	at := value(fs.Resolve(ctx, alice, "private/sub/.snapshots/monday", 0)).Ino
	whole := export(t, c, Export{Squash: SquashNone})
	if value(whole.Resolve(ctx, alice, ".snapshots/monday/export/private/sub/deleted", 0)).Ino == value(fs.Lookup(ctx, alice, at, "deleted")).Ino {
		t.Error("a directory has one number under two paths")
	}
	for range 6 {
		if at = value(fs.Lookup(ctx, alice, at, "..")).Ino; at.Live() == cfs.RootIno {
			t.Fatal(`".." has left the export`)
		}
	}

	wantListing := func(want ...string) {
		t.Helper()
		var names []string
		for e, err := range fs.ReadDirByCookie(ctx, alice, sub.SnapshotsDir(), 0, true) {
			if must(t, err); e.Attr != nil {
				t.Error("attributes in the listing would give NFS clients a handle without the check")
			}
			names = append(names, e.Name)
		}
		if slices.Sort(names); !slices.Equal(names, want) {
			t.Errorf("the listing is %q, want %q", names, want)
		}
	}
	wantListing("monday")
	must(t, errOf(cluster.Admin.CreateSnapshot(ctx, "/export", "monday")))
	must(t, errOf(cluster.Admin.CreateSnapshot(ctx, "/", "tuesday")))
	wantListing("monday", "tuesday")
	wantKind(t, errOf(fs.Resolve(ctx, bob, "private/sub/.snapshots/monday/deleted", 0)), cfs.NotFound)

	made := value(fs.Mkdir(ctx, alice, sub, ".snapshots", 0o755)).Attr.Ino
	if got := value(fs.Lookup(ctx, alice, sub, ".snapshots")).Ino; got != made {
		t.Errorf(".snapshots is inode %x, not the real entry %x", got, made)
	}
}
