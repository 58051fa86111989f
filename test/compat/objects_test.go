package compat

import (
	"errors"
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
)

// exerciseObjects runs the operations of cfs.LevelObjects, if the cluster has that level.
func exerciseObjects(t *testing.T, c *cluster.Cluster, a *admin) {
	ctx, root := t.Context(), cfs.Cred{}
	store, err := pki.OpenStore(a.identity)
	must(t, err)
	cl, err := client.New(ctx, client.Config{Servers: c.Addrs(), TLS: identity.TLS(store)})
	must(t, err)
	defer func() { must(t, cl.Close(ctx)) }()
	if err = cl.RequireLevel(ctx, cfs.LevelObjects); errors.Is(err, cfs.Unavailable) {
		return
	}
	must(t, err)
	a.run("s3key create", "--uid", "1000", "--gid", "100,200", "--name", "kept")
	a.run("s3key remove", a.run("s3key create", "--uid", "1", "--gid", "1")["access_key_id"].(string))

	dir, err := cl.Create(ctx, root, cfs.RootIno, "pruned", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	must(t, cl.PruneDir(ctx, root, cfs.RootIno, "pruned", dir.Ino))
	for _, name := range []string{"object", "object", "modified"} {
		f, _, err := cl.Tmpfile(ctx, root, cfs.RootIno, 0o644, false, os.O_RDWR)
		must(t, err)
		_, err = f.Write(ctx, []byte(name), 0)
		must(t, err)
		must(t, f.Publish(ctx, root, cfs.RootIno, name, client.Publication{Digest: []byte("digest")}))
		if name == "modified" {
			_, err = f.Write(ctx, []byte("M"), 0)
			must(t, err)
		}
		must(t, f.Close(ctx))
	}
}
