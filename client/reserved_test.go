package client_test

import (
	"testing"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Devices can be full of shards that they have yet to delete. Data with a reservation waits.
func TestSyncOfReservedDataOutlastsFullDevices(t *testing.T) {
	inBubble(t, testSyncOfReservedDataOutlastsFullDevices)
}

func testSyncOfReservedDataOutlastsFullDevices(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	client.Stripeio(c).SpaceTimeout = 0 // Every attempt returns cfs.NoSpace.
	cl.setFull(true)
	f, data := create(t, c, "f"), randomBytes(1, 100_000)
	write(t, f, data, 0)
	synced := make(chan error, 1)
	go func() { synced <- f.Sync(t.Context()) }()
	testkit.Eventually(t, "a second attempt", func() bool { return counter(t, c, "put_retries") >= 2 || len(synced) > 0 })
	cl.setFull(false)
	must(t, <-synced)
	must(t, f.Close(t.Context()))
	check(t, c, "f", data)
}
