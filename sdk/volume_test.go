package sdk_test

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/sdk"
)

func newAdmin(t *testing.T, cfg sdk.Config) *admin.Client {
	t.Helper()
	a, err := admin.New(admin.Config{Servers: cfg.Servers, Timeout: time.Minute})
	must(t, err)
	t.Cleanup(func() { must(t, a.Close()) })
	return a
}

func TestSnapshot(t *testing.T) {
	cfg, ctx := newRoot(t), t.Context()
	cfg.WriteBehind = true
	c, a := connect(t, cfg), newAdmin(t, cfg)
	must(t, c.WriteFile(ctx, "f", []byte("old"), 0o644))
	_, err := c.Stat(ctx, ".snapshots")
	wantErr(t, err, syscall.ENOENT)
	_, err = a.CreateSnapshot(ctx, cfg.Root, "s")
	must(t, err)
	must(t, c.WriteFile(ctx, "f", []byte("new"), 0o644))
	const saved = ".snapshots/s/f"
	for name, want := range map[string]string{saved: "old", ".snapshots/s/../../f": "new"} {
		if got, err := c.ReadFile(ctx, name); err != nil || string(got) != want {
			t.Errorf("%s = %q, %v; want %q", name, got, err, want)
		}
	}
	if entries, err := c.ReadDir(ctx, "/"); err != nil || len(entries) != 1 {
		t.Errorf("the root lists %v, %v", entries, err)
	}
	cfg.User = &sdk.User{UID: 1000, GID: 1000}
	for _, c := range []*sdk.Client{c, connect(t, cfg)} {
		_, openErr := c.OpenFile(ctx, saved, os.O_WRONLY, 0)
		for _, err := range []error{
			openErr, c.Chmod(ctx, saved, 0), c.Truncate(ctx, saved, 0), c.Remove(ctx, saved), c.Rename(ctx, saved, "g"),
			c.Rename(ctx, "f", saved), c.Mkdir(ctx, ".snapshots/t", 0o755), c.RemoveAll(ctx, ".snapshots/s"),
		} {
			wantErr(t, err, syscall.EROFS)
		}
	}
	_, err = a.DeleteSnapshot(ctx, cfg.Root, "s")
	must(t, err)
	_, err = c.Stat(ctx, saved)
	wantErr(t, err, syscall.ENOENT)
}

func TestQuota(t *testing.T) {
	cfg, ctx := newRoot(t), t.Context()
	c := connect(t, cfg)
	_, err := newAdmin(t, cfg).CreateVolume(ctx, cfg.Root+"/v", cfs.Quota{Bytes: 1 << 20, Inodes: 3}, admin.Options{})
	must(t, err)
	must(t, c.WriteFile(ctx, "v/a", make([]byte, 1<<19), 0o644))
	want := cfs.Statfs{TotalBytes: 1 << 20, FreeBytes: 1 << 19, Inodes: 2, MaxInodes: 3}
	if got, err := c.Statfs(ctx, "v/a"); err != nil || got != want {
		t.Errorf("Statfs = %+v, %v; want %+v", got, err, want)
	}
	wantErr(t, c.WriteFile(ctx, "v/b", make([]byte, 1<<20), 0o644), syscall.EDQUOT)
	if err := c.Mkdir(ctx, "v/c", 0o755); err == nil || err.(*os.PathError).Err != syscall.EDQUOT {
		t.Errorf("Mkdir = %v, want a bare EDQUOT", err)
	}
	wantErr(t, c.Rename(ctx, "v/a", "a"), syscall.EXDEV)
	wantErr(t, c.Link(ctx, "v/a", "a"), syscall.EXDEV)
}
