package client

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestUnlinkOnFullDevices(t *testing.T) { inBubble(t, testUnlinkOnFullDevices) }

func testUnlinkOnFullDevices(t *testing.T) {
	b := newBed(t, 3)
	b.grant.Store(&wirepb.SpaceGrant{Limit: 1 << 30, Share: 1 << 30})
	b.apply(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel})
	b.apply(0, cfs.Op{Kind: cfs.OpReap})
	b.apply(0, cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{Replicated: true}})
	c, dir := b.mountBehind(t)
	wait(t, "a reservation", c.session.Load().space.isEnforced)
	for _, name := range []string{"a", "b"} {
		untar(t, c, dir, name, []byte("content"))
	}
	must(t, c.SyncAll(t.Context()))
	unlink := func(name string) time.Duration {
		start := time.Now()
		must(t, c.Unlink(t.Context(), cfs.Cred{}, dir, name))
		return time.Since(start)
	}
	setFull := func(full bool) {
		for _, n := range b.nodes {
			n.noSpace.Store(full)
		}
	}
	closed := untar(t, c, dir, "closed", randomBytes(1, 100_000))
	setFull(true)
	c.find(closed).sealAll()
	wait(t, "a full device", c.stripes.AnyFull)
	if first, second := unlink("a"), unlink("b"); first < removalWait/2 || first > removalWait || second > 0 {
		t.Errorf("the unlinks waited %v and %v, want only the first to wait", first, second)
	}
	setFull(false)
	must(t, c.SyncAll(t.Context()))
	if c.closed.order.isStuck() {
		t.Error("unlinks would not wait for later files")
	}
}
