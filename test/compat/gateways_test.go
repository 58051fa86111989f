package compat

import (
	"errors"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/identity"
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
}
