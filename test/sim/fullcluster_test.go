package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/node"
)

// spaceParts returns the known parts of a site's account, and checks that they add up.
func (s *site) spaceParts() (map[string]int64, *admin.SpaceAccount) {
	s.t.Helper()
	a, err := s.Admin.SpaceAccount(within(callTimeout), admin.SpaceOptions{Wait: time.Minute})
	s.must(err)
	parts, sum := map[string]int64{}, int64(0)
	for _, p := range a.Parts {
		if p.Bytes != nil {
			parts[p.Kind], sum = *p.Bytes, sum+*p.Bytes
		}
	}
	if a.DeviceBytes != nil && sum != int64(*a.DeviceBytes) {
		s.violated("the parts %v do not add up to %d", parts, *a.DeviceBytes)
	}
	return parts, a
}

func TestSpaceAccountAddsUp(t *testing.T) {
	const mib = 1 << 20
	p := threeServers()
	p.TLS = true
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(time.Hour)
		s.put("live", content(1, 0, mib))
		s.put("saved", content(2, 0, 2*mib))
		s.succeeds(s.Admin.CreateSnapshot(ctx, "/", "-old one"))
		s.put("retained", content(3, 0, 3*mib))
		r.must(s.backUp(ctx, r.rng))
		s.remove("saved")
		s.remove("retained")
		time.Sleep(10 * time.Second)
		parts, a := s.spaceParts()
		if parts["files"] != mib || parts["snapshots"] != 2*mib || parts["backups"] != 3*mib || parts["parity"] < 3*mib ||
			parts["headers"] == 0 || parts["remainder"] != 0 {
			r.violated("the parts are %v", parts)
		}
		if len(a.Actions) != 2 || a.Actions[0].FreesBytes != 3*mib || a.Actions[1].FreesBytes != 0 ||
			!strings.Contains(a.Actions[1].Step, `"cfs admin snapshot delete / -- '-old one'"`) {
			r.violated("the actions are %+v", a.Actions)
		}
		backups, err := s.Admin.Backups(ctx)
		r.must(err)
		if _, err := s.Admin.RemoveOlderBackups(ctx, backups[0].ID); cfs.KindOf(err) != cfs.Conflict {
			r.violated("removing the only backup returns %v", err)
		}

		leader, _ := s.leader()
		leader.Kill()
		parts, a = s.spaceParts()
		if _, known := parts["remainder"]; known || a.DeviceBytes != nil || parts["snapshots"] != 2*mib {
			r.violated("without a server, the parts are %v", parts)
		}
	})
}

func TestSpaceAccountOfTwoSites(t *testing.T) {
	const mib = 1 << 20
	p := threeServers()
	p.Sites = []layout{{1, 1}, {1, 1}}
	simulate(t, p, func(r *run) {
		s, standby := r.sites[0], r.sites[1]
		standby.demote()
		s.put("copied", content(1, 0, mib))
		r.drain()
		s.ok(s.Admin.PauseReplication(within(callTimeout)))
		s.put("unsent", content(2, 0, 2*mib))
		s.remove("unsent")
		if parts, _ := s.spaceParts(); parts["files"] != mib || parts["replication"] != 2*mib {
			r.violated("the parts of the first site are %v", parts)
		}
		if parts, _ := standby.spaceParts(); parts["files"] != mib || parts["replication"] != 0 {
			r.violated("the parts of the read-only site are %v", parts)
		}
	})
}

// Five devices cannot hold a 4+2 stripe, so the drain rewrites the data. The backup retains the old
// stripes.
func TestAdviceEndsStalledDrain(t *testing.T) {
	p := threeServers()
	p.Sites, p.Restripe = []layout{{3, 2}}, true
	simulate(t, p, func(r *run) {
		s, ctx, data := r.sites[0], within(time.Hour), content(1, 0, 4<<20)
		s.put("large", data)
		r.must(s.backUp(ctx, r.rng))
		backups, err := s.Admin.Backups(ctx)
		r.must(err)
		s.succeeds(s.Admin.RemoveDevice(ctx, firstDevice(s.Servers[0]), admin.Options{Force: true}))
		want := fmt.Sprintf(`"cfs admin backup --out FILE", then run "cfs admin backup remove %d --older"`, backups[0].ID)
		s.awaitAdvice(admin.Degraded, want)
		r.must(s.backUp(ctx, r.rng))
		s.succeeds(s.Admin.RemoveOlderBackups(ctx, backups[0].ID))
		s.awaitHealthy()
		s.newMount().wantContent("large", data)
	})
}

// scheduleBackups restarts the servers with a schedule of metadata backups.
func (s *site) scheduleBackups(giveWay bool) {
	for _, v := range s.Servers {
		s.must(v.Stop())
		v.Config.Backups = node.BackupSchedule{Dir: v.Machine.Dir + "/backups", Every: time.Hour, GiveWay: giveWay}
		s.must(hostfs.MkdirAll(v.Config.Backups.Dir, 0o700))
		v.Start()
		s.awaitHealthy()
	}
}

// fillBehindBackup fills nine tenths of a site with a file that only a scheduled backup retains.
func fillBehindBackup(t *testing.T, giveWay bool, beforeDelete func(*site), check func(s *site, retains func() bool)) {
	p := threeServers()
	p.Sites, p.Encrypt, p.DeviceBytes = []layout{{3, 2}}, true, layout{3, 2}.smallDeviceBytes()
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		_, a := s.spaceParts()
		s.put("large", content(1, 0, int(a.TotalBytes/10*9)))
		s.scheduleBackups(giveWay)
		s.awaitStatus(func(status *admin.Status) bool { return status.Backups.Count == 1 })
		beforeDelete(s)
		s.remove("large")
		check(s, func() bool {
			time.Sleep(70 * time.Second) // Each server has had two rounds.
			status, err := s.Admin.Status(within(callTimeout))
			if s.must(err); status.Backups.Count == 0 {
				r.violated("no backup is left")
			}
			return status.Backups.HeldBytes > 0
		})
	})
}

func TestBackupScheduleGivesWay(t *testing.T) {
	t.Run("unless it is off", func(t *testing.T) {
		fillBehindBackup(t, false, func(*site) {}, func(s *site, retains func() bool) {
			if !retains() {
				s.violated("the schedule gave way")
			}
			s.awaitAdvice(admin.Healthy, "cfs admin backup remove")
		})
	})
	t.Run("when the manual backup is gone", func(t *testing.T) {
		backUp := func(s *site) { s.must(s.backUp(within(callTimeout), s.rng)) }
		fillBehindBackup(t, true, backUp, func(s *site, retains func() bool) {
			kept := retains()
			backups, err := s.Admin.Backups(within(callTimeout))
			if s.must(err); !kept || len(backups) != 2 || backups[1].Scheduled {
				s.violated("the backups are %+v", backups)
			}
			if s.must(s.Admin.RemoveBackup(within(callTimeout), backups[1].ID)); retains() {
				s.violated("the schedule did not give way")
			}
		})
	})
	t.Run("when no data is lost", func(t *testing.T) {
		var plug func()
		fillBehindBackup(t, true, func(s *site) { plug = s.unplug(s.Servers, 1) }, func(s *site, retains func() bool) {
			if !retains() {
				s.violated("the schedule gave way while data was lost")
			}
			if plug(); retains() {
				s.violated("the schedule did not give way")
			}
			s.put("new", content(2, 0, 4<<20))
		})
	})
}

// The next checkpoint needs the space of the previous one, which only a scheduled backup retains.
func TestWriterWaitsForBackupsToGiveWay(t *testing.T) {
	p := threeServers()
	p.Sites, p.Encrypt, p.DeviceBytes = []layout{{3, 2}}, true, layout{3, 2}.smallDeviceBytes()
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		size := int(s.status().Space.Total / 100 * 55)
		s.put("first", content(1, 0, size))
		s.scheduleBackups(true)
		s.awaitStatus(func(status *admin.Status) bool { return status.Backups.Count == 1 })
		s.remove("first")
		s.put("second", content(2, 0, size))
		if status := s.status(); status.Backups.Count == 0 || slices.Contains(status.Health.Failing, "write-refused") {
			r.violated("there are %d backups, and the warnings %q", status.Backups.Count, status.Health.Warnings)
		}
	})
}

// While a server is down, statfs counts its devices, but new stripes cannot use them.
func TestStatusAndStatfsAgreeWithWriters(t *testing.T) {
	p := threeServers()
	p.Sites, p.DeviceBytes = []layout{{3, 2}}, layout{3, 2}.smallDeviceBytes()
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		m, files := s.steady[0], 0
		_, followers := s.leader()
		followers[0].Kill()
		time.Sleep(noticeTime)
		var err error
		for ; err == nil; files++ {
			err = m.writeFile(within(callTimeout), cfs.RootIno, fmt.Sprint(files), 0, content(1, 0, 2<<20))
		}
		fs, statErr := m.client.Statfs(within(callTimeout))
		r.must(statErr)
		status := s.status()
		if cfs.KindOf(err) != cfs.NoSpace || fs.FreeBytes > 0 || status.Space.Free > 0 || !slices.Contains(status.Health.Failing, "cluster-full") {
			r.violated("after %v, statfs has %d bytes free and status %d, with the problems %q", err, fs.FreeBytes, status.Space.Free, status.Health.Problems)
		}

		for i := range files / 2 {
			s.remove(fmt.Sprint(i))
		}
		s.put("next", content(2, 0, 2<<20))
		if h := s.status().Health; slices.Contains(h.Failing, "cluster-full") || !slices.Contains(h.Failing, "write-refused") {
			r.violated("after deletes, the failing checks are %q", h.Failing)
		}
	})
}

// A device that has no room for its part of the next write must leave the layout. The first file
// varies how much room that is.
func TestSmallDeviceDoesNotFillTheCluster(t *testing.T) {
	testkit.Bulk(t)
	const writeBytes, writes = 1 << 20, 48 // The small device holds its part of 44 writes.
	for _, firstBytes := range []int{writeBytes / 2, writeBytes} {
		t.Run(fmt.Sprint(firstBytes), func(t *testing.T) {
			p := threeServers()
			p.Sites, p.DeviceBytes = []layout{{3, 2}}, 50<<20
			p.Ballast = func(id cfs.DeviceID) (capacity, used uint64) {
				if id == cfs.MakeDeviceID(2, 0) {
					return 0, 0
				}
				return 100 << 20, 0
			}
			simulate(t, p, func(r *run) {
				s := r.sites[0]
				s.put("first", content(1, 0, firstBytes))
				for i := range writes {
					s.put(fmt.Sprint(i), content(1, 0, writeBytes))
				}
				if !slices.Contains(s.status().Health.Failing, "device-full") {
					r.violated("the small device is not full")
				}
			})
		})
	}
}
