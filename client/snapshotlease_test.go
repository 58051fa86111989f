package client_test

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func wantSnapshotState(t *testing.T, s *client.SnapshotLease, after time.Duration, want client.SnapshotState) {
	t.Helper()
	if time.Sleep(after); s.State() != want {
		t.Fatalf("the lease has state %d, want %d", s.State(), want)
	}
}

func TestLeasedSnapshotIsReadInPages(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		s := cl.writeDataSet(t, 2, 200, 4000)
		root, c := cl.snapshot("s"), cl.mount(t)
		if c.LeaseSnapshot(cfs.RootIno) != nil {
			t.Error("a live directory has a snapshot lease")
		}
		lease := c.LeaseSnapshot(root)
		wantSnapshotState(t, lease, 10*time.Second, client.SnapshotValid)
		if n := s.read(t, c, root, s.order); n > 0.02 {
			t.Errorf("a file took %.3f queries, want at most 0.02", n)
		}
		queries := cl.countQueries()
		ops, _ := cl.countCommands()
		_, err := c.Lookup(ctx, root, "missing")
		wantKind(t, err, cfs.NotFound)
		time.Sleep(time.Minute)
		if n := queries(cfs.QueryLookup) + queries(cfs.QueryGetAttr) + ops(cfs.OpSetAttr); n != 0 {
			t.Errorf("a missing name and an idle minute took %d requests", n)
		}
		if info := cl.sessions()[c.Session()]; info.Leases != 1 || info.Opens != 0 {
			t.Errorf("the session has %d leases and %d open files, want one lease", info.Leases, info.Opens)
		}

		cl.restartLeader()
		wantSnapshotState(t, lease, 10*time.Second, client.SnapshotValid)
		if n := s.read(t, c, root, s.order); n != 0 {
			t.Errorf("a file took %.3f queries after a change of leader", n)
		}
		heal := cl.disconnect(1)
		wantSnapshotState(t, lease, 2*time.Second, client.SnapshotExpired)
		heal()
		wantSnapshotState(t, lease, 20*time.Second, client.SnapshotValid)

		dir, err := c.Lookup(ctx, root, "d0")
		must(t, err)
		_, err = c.GetAttr(ctx, dir.Ino)
		must(t, err)
		_, err = cl.Admin.DeleteSnapshot(ctx, "/", "s")
		must(t, err)
		wantSnapshotState(t, lease, 500*time.Millisecond, client.SnapshotRefused)
		_, err = c.Lookup(ctx, dir.Ino, "0")
		wantKind(t, err, cfs.Stale)
		_, err = c.GetAttr(ctx, dir.Ino)
		wantKind(t, err, cfs.Stale)
	})
}

func TestLeasedSnapshotFollowsRelocation(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, sixDevices), t.Context()
		c, reader, data := cl.mount(t), cl.mount(t), randomBytes(1, 1<<20)
		put(t, c, "f", data)
		root := cl.snapshot("s")
		reader.LeaseSnapshot(root)
		same(t, "before", readIn(t, reader, root, "f"), data)
		_, err := cl.Admin.RemoveDevice(ctx, cl.clusterMap().Devices[0].ID, admin.Options{})
		must(t, err)
		cl.awaitDevices(6)
		must(t, client.RefreshMap(ctx, c))
		if must(t, client.Relocate(ctx, c)); cl.reclaim() == 0 {
			t.Fatal("no stripe was freed")
		}
		same(t, "after", readIn(t, reader, root, "f"), data)
	})
}
