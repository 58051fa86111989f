package compat

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
)

// exerciseGateways runs what cfs.LevelContainment adds for gateways, if the cluster has that level.
func exerciseGateways(t *testing.T, c *cluster.Cluster, a *admin) {
	ctx, root := t.Context(), cfs.Cred{}
	store, err := pki.OpenStore(a.identity)
	must(t, err)
	var gateways [2]*client.Client
	for i := range gateways {
		gateways[i], err = client.New(ctx, client.Config{Servers: c.Addrs(), TLS: identity.TLS(store), NoExclusiveLeases: true})
		must(t, err)
		defer gateways[i].Close(ctx) // The first is fenced by then.
	}
	active, standby := gateways[0], gateways[1]
	if err = active.RequireLevel(ctx, cfs.LevelContainment); errors.Is(err, cfs.Unavailable) {
		return
	}
	must(t, err)
	a.run("token create", "--role", "gateway", "--service", "nfs")

	file := client.NewFile{Mode: 0o644, Data: []byte("published in one command")}
	must(t, active.PublishData(ctx, root, cfs.RootIno, "small-object", file, client.Publication{Digest: []byte("digest")}))
	object, err := active.Lookup(ctx, cfs.RootIno, "small-object")
	must(t, err)

	service, err := active.TakeService(ctx, "nfs", 0)
	must(t, err)
	must(t, service.Update(ctx, []string{"kept", "removed"}, []string{"removed"}))
	lock := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1, End: cfs.MaxLockEnd, Flock: true}
	must(t, active.SetLock(ctx, object.Ino, lock, false))
	_, err = standby.TakeService(ctx, "nfs", 0)
	must(t, err)
	must(t, standby.ReclaimLock(ctx, object.Ino, lock))
	exerciseMountedSnapshot(t, a, standby)
}

// exerciseMountedSnapshot leaves a snapshot that its schedule has spared for a client.
func exerciseMountedSnapshot(t *testing.T, a *admin, c *client.Client) {
	_, err := c.Create(t.Context(), cfs.Cred{}, cfs.RootIno, "rotated", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	schedule := func(keep string) {
		a.run("snapshot schedule set", "cfs:/rotated", "often", "--every", "1s", "--keep", keep, "--mounted-limit", "1h")
	}
	schedule("100")
	var list []any
	testkit.Eventually(t, "a snapshot", func() bool {
		list, _ = a.run("snapshot list", "cfs:/rotated")["snapshots"].([]any)
		return len(list) > 0
	})
	root, err := strconv.ParseUint(list[0].(map[string]any)["root_ino"].(string), 10, 64)
	must(t, err)
	c.DeclareRoot(cfs.Ino(root))
	schedule("1")
	testkit.Eventually(t, "the warning", func() bool { return strings.Contains(fmt.Sprint(a.run("status")), "snapshot-overdue") })
	a.run("snapshot schedule remove", "cfs:/rotated", "often")
}
