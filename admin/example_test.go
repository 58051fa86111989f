package admin_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func Example() {
	cluster := testcluster.MustStart() // A cluster without TLS, inside this process.
	defer cluster.MustClose()

	ctx := context.Background()
	c, err := admin.Dial(ctx, admin.Config{Servers: cluster.Addrs})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	status, err := c.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("cluster", status.ClusterID, "is", status.Health.State)
	for _, d := range status.Devices {
		fmt.Println("device", d.ID, "is", d.State)
	}
	// Output:
	// cluster example is healthy
	// device 1/0 is up
	// device 1/1 is up
}

func ExampleClient_ReplaceDevice() {
	cluster := testcluster.MustStart()
	defer cluster.MustClose()

	old, err := admin.ParseDeviceID("1/0")
	if err != nil {
		log.Fatal(err)
	}
	change, err := cluster.Admin.ReplaceDevice(context.Background(), old, cluster.Servers[0].MustAddDevice(), admin.Options{Wait: true})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(change.Added, "has replaced", change.Device)
	// Output: 1/2 has replaced 1/0
}

// A consumer applies each change, stores its position, and then acknowledges it.
func ExampleClient_Journal() {
	cluster := testcluster.MustStart()
	defer cluster.MustClose()
	ctx, c := context.Background(), cluster.Admin

	if _, err := c.AddConsumer(ctx, "indexer"); err != nil {
		log.Fatal(err)
	}
	cluster.MustMkdir("photos", "music")

	var pos admin.Position // After a restart, load it from the consumer's own store.
	for change, err := range c.Journal(ctx, pos) {
		if err != nil {
			log.Fatal(err)
		}
		if change.Kind == cfs.OpCreate {
			fmt.Println("created", change.Name)
		}
		pos = admin.After(change)
	}
	if err := c.Ack(ctx, "indexer", pos.Index); err != nil {
		log.Fatal(err)
	}
	// Output:
	// created photos
	// created music
}
