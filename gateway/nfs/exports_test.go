package nfs

import (
	"net/netip"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	nc "github.com/claudefs/claudefs/internal/verify/nfsclient"
)

func TestSetExports(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	set := func(exports ...Export) { must(t, g.server.SetExports(ctx, exports)) }
	first, second := g.server.cfg.Exports[0], Export{Path: newDir(t, g.server.cfg.Client)}
	h := g.file("f", "")
	must(t, g.Lock(ctx, nc.Lock{Host: "a", File: h, Exclusive: true}))
	written := value(g.Write(ctx, h, []byte("one"), 0, nc.Unstable))

	set(second, first)
	must(t, errOf(g.Mount(ctx, second.Path)))
	wantErr(t, g.server.SetExports(ctx, []Export{first, {Path: "/", Squash: 99}}), cfs.Usage)
	must(t, errOf(g.Mount(ctx, second.Path)))
	if value(g.Commit(ctx, h)) != written.Verifier {
		t.Error("an unchanged export has a new verifier")
	}

	value(g.Write(ctx, h, []byte("two"), 0, nc.Unstable))
	set(Export{Path: first.Path, ReadOnly: true})
	wantErr(t, errOf(g.Write(ctx, h, []byte("bad"), 0, nc.Unstable)), nc.ErrROFS)
	g.another().wantContent(h, "two")
	set(Export{Path: first.Path, Clients: []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")}})
	wantErr(t, errOf(g.GetAttr(ctx, h)), nc.ErrAcces)
	set()
	wantErr(t, errOf(g.GetAttr(ctx, h)), nc.ErrStale)

	set(first)
	g.wantContent(h, "two")
	wantErr(t, g.Lock(ctx, nc.Lock{Host: "b", File: h, Exclusive: true}), nc.LockDenied)
	must(t, g.server.Close(ctx))
	wantErr(t, g.server.SetExports(ctx, nil), cfs.Closed)
}

func TestMissingAndReplacedExports(t *testing.T) { env.Simulate(t, testMissingAndReplacedExports) }

func testMissingAndReplacedExports(t *testing.T) {
	c, ctx := env.Connect(t, client.Config{}), t.Context()
	mkdir := func(name string) { value(c.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeDir|0o777, 0, "", true)) }
	mkdir("data")
	exports := []Export{{Path: "/data"}, {Path: "/late"}}
	g := start(t, Config{Exports: exports})
	wantMissing := func(want float64) {
		t.Helper()
		if got := g.metric("claudefs_nfs_missing_exports"); got != want {
			t.Errorf("%v exports are missing, want %v", got, want)
		}
	}
	h := g.file("f", "old")
	wantErr(t, errOf(g.Mount(ctx, "/late")), nc.ErrAcces)
	wantMissing(1)

	must(t, c.Rename(ctx, cfs.Cred{}, cfs.RootIno, "data", cfs.RootIno, "old", 0))
	mkdir("data")
	mkdir("late")
	time.Sleep(2 * time.Second)
	must(t, errOf(g.Mount(ctx, "/late")))
	wantMissing(0)
	g.wantContent(h, "old") // Only a reload moves an export to another directory.

	must(t, g.server.SetExports(ctx, exports))
	wantErr(t, errOf(g.GetAttr(ctx, h)), nc.ErrStale)
	wantErr(t, errOf2(g.Lookup(ctx, value(g.Mount(ctx, "/data")), "f")), nc.ErrNoEnt)
}

func TestMissingExportIgnoresSymlink(t *testing.T) { env.Simulate(t, testMissingExportIgnoresSymlink) }

func testMissingExportIgnoresSymlink(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	link, private := g.path()+"/link", newDir(t, g.server.cfg.Client)
	exports := []Export{g.server.cfg.Exports[0], {Path: link}, {Path: link + private}}
	must(t, g.server.SetExports(ctx, exports))
	value(g.As(alice).Symlink(ctx, g.root, "link", "/"))
	time.Sleep(2 * time.Second)
	if served := value(g.Exports(ctx)); len(served) != 1 {
		t.Errorf("a user's link has exported other directories: %v", served)
	}
	must(t, g.server.SetExports(ctx, exports)) // An administrator may export through a link.
	must(t, errOf(g.Mount(ctx, link+private)))
}
