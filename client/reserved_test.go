package client

import (
	"testing"

	"github.com/claudefs/claudefs/wire/wirepb"
)

// Devices can be full of shards that they have yet to delete. Data with a reservation waits.
func TestSyncOfReservedDataOutlastsFullDevices(t *testing.T) {
	inBubble(t, testSyncOfReservedDataOutlastsFullDevices)
}

func testSyncOfReservedDataOutlastsFullDevices(t *testing.T) {
	b := newBed(t, 3)
	b.grant.Store(&wirepb.SpaceGrant{Limit: 1 << 30, Share: 1 << 30})
	c := b.mount(t)
	wait(t, "a reservation", c.session.Load().space.isEnforced)
	c.stripes.SpaceTimeout = 0 // Every attempt returns cfs.NoSpace.
	setFull := func(full bool) {
		for _, n := range b.nodes {
			n.noSpace.Store(full)
		}
	}
	setFull(true)
	f, data := create(t, c, "f"), randomBytes(1, 100_000)
	write(t, f, data, 0)
	synced := make(chan error, 1)
	go func() { synced <- f.Sync(t.Context()) }()
	wait(t, "a second attempt", func() bool { return c.Stats().stripes.PutRetries.Load() >= 2 || len(synced) > 0 })
	setFull(false)
	must(t, <-synced)
	must(t, f.Close(t.Context()))
	check(t, c, "f", data)
}
