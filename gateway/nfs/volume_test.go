package nfs

import (
	"bytes"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	nc "github.com/claudefs/claudefs/internal/verify/nfsclient"
)

func (g *gateway) walk(names ...string) nc.Handle {
	g.t.Helper()
	h := g.root
	for _, name := range names {
		var err error
		h, _, err = g.Lookup(g.t.Context(), h, name)
		must(g.t, err)
	}
	return h
}

func TestSnapshot(t *testing.T) {
	g, ctx, a := start(t, Config{}), t.Context(), env.Admin(t)
	live := g.file("f", "")
	value(g.Write(ctx, live, []byte("unstable"), 0, nc.Unstable))
	before := value(g.GetAttr(ctx, g.root))
	value(a.CreateSnapshot(ctx, g.path(), "s"))
	if value(g.GetAttr(ctx, g.root)).Ctime == before.Ctime {
		t.Error("the ctime is unchanged, so clients would keep .snapshots cached as absent")
	}
	value(g.Write(ctx, live, []byte("replaced"), 0, nc.FileSync))
	snapshots, dir, saved := g.walk(".snapshots"), g.walk(".snapshots", "s"), g.walk(".snapshots", "s", "f")
	g.another().wantContent(saved, "unstable")
	if value(g.GetAttr(ctx, saved)).FileID == value(g.GetAttr(ctx, live)).FileID {
		t.Error("the copy has the file ID of the live file")
	}
	if top := g.walk(".snapshots", "s", "..", "..", ".."); !bytes.Equal(top, g.root) {
		t.Error("three parents up from the snapshot is not the export's root")
	}
	const modifyExtendDelete = 0x1c
	if granted := value(g.Access(ctx, dir, modifyExtendDelete)) | value(g.Access(ctx, saved, modifyExtendDelete)); granted != 0 {
		t.Errorf("ACCESS grants %#x", granted)
	}
	for _, err := range []error{
		errOf(g.Write(ctx, saved, []byte("x"), 0, nc.Unstable)), errOf(g.SetAttr(ctx, saved, nc.Mode(0))),
		errOf(g.Remove(ctx, dir, "f")), errOf(g.Rename(ctx, dir, "f", g.root, "g")), errOf(g.Link(ctx, live, dir, "g")),
		errOf(g.As(alice).Mkdir(ctx, snapshots, "t", nc.Mode(0o755))), errOf(g.Rmdir(ctx, snapshots, "s")),
	} {
		wantErr(t, err, nc.ErrROFS)
	}
	wantErr(t, errOf(g.Link(ctx, saved, g.root, "g")), nc.ErrXDev)

	listed := value(g.GetAttr(ctx, snapshots))
	value(a.CreateSnapshot(ctx, g.path(), "t"))
	value(a.DeleteSnapshot(ctx, g.path(), "s"))
	if value(g.GetAttr(ctx, snapshots)).Mtime == listed.Mtime {
		t.Error("the mtime of .snapshots is unchanged, so clients would keep its listing")
	}
	wantErr(t, errOf2(g.Lookup(ctx, snapshots, "s")), nc.ErrNoEnt)
	testkit.Eventually(t, "the handle is stale", func() bool { return errOf(g.GetAttr(ctx, saved)) == nc.ErrStale })
}

func TestQuota(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	value(env.Admin(t).CreateVolume(ctx, g.path()+"/v", cfs.Quota{Bytes: 1 << 20, Inodes: 2}, admin.Options{}))
	dir := g.walk("v")
	f := value(g.Create(ctx, dir, "f", nc.Mode(0o644), true)).Handle
	first := value(g.Write(ctx, f, make([]byte, 3<<18), 0, nc.Unstable))
	wantErr(t, errOf(g.Write(ctx, f, make([]byte, 1<<19), 3<<18, nc.Unstable)), nc.ErrDQuot)
	if value(g.Commit(ctx, f)) != first.Verifier {
		t.Error("a refused write changed the verifier")
	}
	wantErr(t, errOf(g.Create(ctx, dir, "g", nc.Mode(0o644), true)), nc.ErrDQuot)
	wantErr(t, errOf(g.Rename(ctx, dir, "f", g.root, "f")), nc.ErrXDev)
	want := nc.FSStat{TotalBytes: 1 << 20, FreeBytes: 1 << 18, AvailBytes: 1 << 18, TotalFiles: 2}
	if got := value(g.FSStat(ctx, dir)); got != want || value(g.FSStat(ctx, g.root)).TotalBytes <= want.TotalBytes {
		t.Errorf("FSSTAT = %+v, want %+v in the volume only", got, want)
	}
}
