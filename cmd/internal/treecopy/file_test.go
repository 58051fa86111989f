package treecopy

import (
	"context"
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func TestRestoreKeepsDigest(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cluster := t.Context(), testcluster.New(t, testcluster.Options{})
	c, err := client.New(ctx, client.Config{Servers: cluster.Addrs})
	must(c, err)
	defer c.Close(context.Background())
	f, _, err := c.Tmpfile(ctx, cfs.Cred{}, cfs.RootIno, 0o644, false, os.O_RDWR)
	must(f, err)
	must(f.Write(ctx, []byte("old"), 0))
	must(nil, f.Publish(ctx, cfs.Cred{}, cfs.RootIno, "file", client.Publication{Digest: []byte("digest")}))
	must(cluster.Admin.CreateSnapshot(ctx, "/", "s"))
	must(f.Write(ctx, []byte("changed"), 0))
	must(nil, f.Close(ctx))

	must(Run(ctx, c, Job{From: "/.snapshots/s/file", To: "/file", Overwrite: true}))
	restored, err := c.Lookup(ctx, cfs.RootIno, "file")
	must(restored, err)
	if digest, err := c.Digest(ctx, restored.Ino); string(digest) != "digest" {
		t.Errorf("Digest = %q, %v; want that of the snapshot", digest, err)
	}
}
