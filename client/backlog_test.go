package client_test

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

func TestBacklogNamesDirtyVolumes(t *testing.T) { inBubble(t, testBacklogNamesDirtyVolumes) }

func testBacklogNamesDirtyVolumes(t *testing.T) {
	cl := newCluster(t, oneDevice)
	v, err := cl.Admin.CreateVolume(t.Context(), "/volume", cfs.Quota{}, admin.Options{Wait: true})
	must(t, err)
	c, dir := cl.mountWriteBehind(t)
	want := func(buffered []cfs.Ino, open int, dirty ...cfs.VolumeID) {
		t.Helper()
		if b := c.Backlog(buffered); b.OpenInodes != open || !slices.Equal(b.Dirty, dirty) {
			t.Errorf("got %+v, want %d open inodes and the dirty volumes %v", b, open, dirty)
		}
	}
	untar(t, c, v.Ino, "closed", []byte("content"))
	want(nil, 0, v.ID)
	must(t, c.SyncAll(t.Context()))
	want(nil, 0)
	_, err = c.Create(t.Context(), me, dir, "queued", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	want(nil, 0, 0)

	f := create(t, c, "open")
	must(t, c.SyncAll(t.Context()))
	want(nil, 1)
	want([]cfs.Ino{inoOf(f)}, 1, 0)
	must(t, f.Close(t.Context()))

	if !c.SessionLive() {
		t.Error("the session is not live")
	}
	heal := cl.disconnect(1)
	defer heal()
	time.Sleep(time.Minute) // The client tries to return its idle leases meanwhile.
	if want(nil, 0); c.SessionLive() {
		t.Error("the session is live without a cluster")
	}
}
