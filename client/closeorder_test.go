package client_test

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestUnlinkOnFullDevices(t *testing.T) { inBubble(t, testUnlinkOnFullDevices) }

func testUnlinkOnFullDevices(t *testing.T) {
	cl := newCluster(t, oneDevice)
	cl.editMap.set(func(m *cfs.Map) { m.Settings.Replicated = true })
	c, dir := cl.mountWriteBehind(t)
	for _, name := range []string{"a", "b"} {
		untar(t, c, dir, name, []byte("content"))
	}
	must(t, c.SyncAll(t.Context()))
	unlink := func(name string) time.Duration {
		start := time.Now()
		must(t, c.Unlink(t.Context(), cfs.Cred{}, dir, name))
		return time.Since(start)
	}
	closed := untar(t, c, dir, "closed", randomBytes(1, 100_000))
	cl.setFull(true)
	client.StartWriteBack(c, closed)
	testkit.Eventually(t, "a full device", client.Stripeio(c).AnyFull)
	if first, second := unlink("a"), unlink("b"); first < client.RemovalWait/2 || first > client.RemovalWait || second > 0 {
		t.Errorf("the unlinks waited %v and %v, want only the first to wait", first, second)
	}
	cl.setFull(false)
	must(t, c.SyncAll(t.Context()))
	if client.IsCloseOrderStuck(c) {
		t.Error("unlinks would not wait for later files")
	}
}
