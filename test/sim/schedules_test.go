package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/client"
)

func TestScheduleSparesMountedSnapshot(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(time.Hour)
		s.makeDirs("/data")
		r.must(s.Admin.SetSchedule(ctx, admin.Schedule{Path: "/data", Name: "often", Every: 10 * time.Second, Keep: 2, MountedLimit: 2 * time.Minute}))
		list := func() []admin.Snapshot {
			all, err := s.Admin.Snapshots(ctx, "/data")
			r.must(err)
			return all
		}
		exists := func(snap admin.Snapshot) bool {
			return slices.ContainsFunc(list(), func(other admin.Snapshot) bool { return other.ID == snap.ID })
		}
		mountNewest := func() (admin.Snapshot, *mount) {
			time.Sleep(15 * time.Second)
			all, m := list(), s.connect(s.NewClient, client.Config{})
			m.client.DeclareRoot(all[len(all)-1].Root)
			return all[len(all)-1], m
		}
		first, short := mountNewest()
		second, _ := mountNewest()
		s.replaceLeader()
		time.Sleep(40 * time.Second)
		mounted, err := s.Admin.MountedSnapshots(ctx)
		r.must(err)
		if !exists(first) || !exists(second) || mounted.Of(&first).Count != 1 || len(list()) > 5 {
			r.violated("the snapshots are %+v, and the first has the mounts %+v", list(), mounted.Of(&first))
		}
		s.wantWarnings("overdue", first.Name, second.Name)

		r.must(short.client.Close(ctx))
		r.await("the deletion of the unmounted snapshot", 20*time.Second, func() bool { return !exists(first) })
		if !exists(second) {
			r.violated("the snapshot was deleted before its limit")
		}
		r.await("the deletion at the limit", 2*time.Minute, func() bool { return !exists(second) })
		time.Sleep(time.Second)
		s.wantWarnings("overdue")
	})
}

func TestPromotedSiteWarnsOfMissingSchedules(t *testing.T) {
	simulate(t, twoSites(), func(r *run) {
		a, b, ctx := r.sites[0], r.sites[1], within(settleTimeout)
		a.makeDirs("/home", "/both")
		r.drain()
		b.demote()
		schedule := func(s *site, dir string) {
			r.must(s.Admin.SetSchedule(ctx, admin.Schedule{Path: dir, Name: "daily", Every: 24 * time.Hour, Keep: 7}))
		}
		schedule(a, "/home")
		schedule(a, "/both")
		schedule(b, "/both")
		time.Sleep(10 * time.Second)
		b.wantWarnings("snapshot schedule")
		a.disconnect()
		b.promote(true)
		b.wantWarnings("snapshot schedule", `"/home"`)
		schedule(b, "/")
		b.wantWarnings("snapshot schedule")
	})
}
