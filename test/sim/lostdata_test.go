package sim

import (
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// unplug restarts each server without one of its devices. It returns a function that undoes that.
func (s *site) unplug(servers []*testcluster.Server, slot int) (plug func()) {
	var plugs []func()
	restart := func(v *testcluster.Server, change func()) {
		s.must(v.Stop())
		change()
		v.Start()
		time.Sleep(noticeTime)
	}
	for _, v := range servers {
		path := v.Config.Devices[slot]
		disk := v.Machine.Device(path)
		restart(v, func() { v.Machine.RemoveDevice(path) })
		plugs = append(plugs, func() { restart(v, func() { v.Machine.ReturnDevice(path, disk) }) })
	}
	return func() {
		for _, plug := range plugs {
			plug()
		}
	}
}

func (s *site) lostFiles() (files []admin.LostFile) {
	for f, err := range s.Admin.Lost(within(callTimeout)) {
		s.must(err)
		files = append(files, f)
	}
	return files
}

// awaitAdvice waits for a state whose first reason has a text in its next step.
func (s *site) awaitAdvice(state admin.HealthState, text string) {
	s.t.Helper()
	s.awaitStatus(func(status *admin.Status) bool {
		h := &status.Health
		return h.State == state && strings.Contains(h.Reasons[0].NextStep, text)
	})
}

func TestLostFilesHaveNames(t *testing.T) {
	const size = 6 << 20
	p := threeServers()
	p.Sites, p.OutAfter = []layout{{3, 2}}, time.Minute
	simulate(t, p, func(r *run) {
		s, ctx, data := r.sites[0], within(time.Hour), content(1, 0, size)
		m := s.steady[0]
		dir := m.mkdir(cfs.RootIno, "dir")
		s.put("large", data)
		s.put("inline", data[:100])
		r.must(m.link(ctx, entry{cfs.RootIno, "large"}, entry{dir, "two\nlines"}))
		r.must(m.SyncDir(ctx, dir))
		s.succeeds(s.Admin.CreateSnapshot(ctx, "/dir", "old"))
		whole := []admin.ByteRange{{Length: size}}
		live := admin.LostFile{Paths: []string{"/dir/two\nlines", "/large"}, Size: size, Ranges: whole}
		saved := admin.LostFile{Paths: []string{"/dir/.snapshots/old/two\nlines"}, Snapshot: "/dir/.snapshots/old", Size: size, Ranges: whole}
		wantLost := func(want ...admin.LostFile) {
			if t.Helper(); !reflect.DeepEqual(s.lostFiles(), want) {
				r.violated("the lost files are %+v, want %+v", s.lostFiles(), want)
			}
		}

		plug := s.unplug(s.Servers, 1)
		for _, when := range []string{"failed", "out"} {
			s.awaitAdvice(admin.Critical, "cfs admin lost")
			wantLost(live, saved)
			reader, start := s.newMount(), time.Now()
			if _, err := reader.readFile(ctx, cfs.RootIno, "large"); cfs.KindOf(err) != cfs.IO || time.Since(start) > time.Second {
				r.violated("with %s devices, a read returns %v after %v", when, err, time.Since(start))
			}
			time.Sleep(p.OutAfter + 10*time.Second)
		}
		plug()
		s.awaitHealthy()
		wantLost()
		s.newMount().wantContent("large", data)
	})
}

func TestLossEndsWithItsFilesAndSnapshots(t *testing.T) {
	p := threeServers()
	p.Sites = []layout{{3, 2}}
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(time.Hour)
		s.put("large", content(1, 0, 4<<20))
		s.succeeds(s.Admin.CreateSnapshot(ctx, "/", "old"))
		r.must(s.backUp(ctx, r.rng))
		s.unplug(s.Servers, 1)
		s.awaitAdvice(admin.Critical, "cfs admin device replace")
		for _, v := range s.Servers {
			s.succeeds(s.Admin.ReplaceDevice(ctx, cfs.MakeDeviceID(v.Config.NodeID, 1), v.MustAddDevice(), admin.Options{}))
		}
		time.Sleep(10 * time.Second)
		s.awaitAdvice(admin.Critical, "cfs admin lost")
		// The rebuild cannot end, and neither waiting nor more space would change that.
		_, err := s.Admin.RemoveDevice(ctx, cfs.MakeDeviceID(1, 1), admin.Options{Wait: true})
		if cfs.KindOf(err) != cfs.IO || !strings.Contains(err.Error(), "cfs admin lost") {
			r.violated("the wait for the rebuild returns %v", err)
		}
		if reasons := fmt.Sprint(s.status().Health.Reasons); !strings.Contains(reasons, "The job rebuilds what it can") {
			r.violated("the status says %s", reasons)
		}

		s.put("large", content(2, 0, 4<<20))
		s.awaitAdvice(admin.Degraded, "delete the snapshots")
		if lost := s.lostFiles(); len(lost) != 1 || lost[0].Snapshot != "/.snapshots/old" {
			r.violated("the lost files are %+v", lost)
		}
		s.succeeds(s.Admin.DeleteSnapshot(ctx, "/", "old"))
		time.Sleep(10 * time.Second)
		s.awaitAdvice(admin.Degraded, "metadata backup")
		s.removeBackups(ctx)
		s.awaitHealthy()
	})
}

// A rebuild saves some stripes of a group before a third device fails.
func TestLossSparesRebuiltStripes(t *testing.T) {
	const files = 8
	p := threeServers()
	p.Sites = []layout{{3, 2}}
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(time.Hour)
		for i := range files {
			s.put(fmt.Sprint(i), content(uint64(i), 0, 4<<20))
		}
		s.unplug(s.Servers[:1], 1)
		first := cfs.MakeDeviceID(1, 1)
		s.succeeds(s.Admin.ReplaceDevice(ctx, first, s.Servers[0].MustAddDevice(), admin.Options{}))
		s.succeeds(s.Admin.SetJobRate(ctx, first, 1<<20))
		s.awaitStatus(func(status *admin.Status) bool { return len(status.Jobs) > 0 && status.Jobs[0].Done >= 2<<20 })
		s.succeeds(s.Admin.PauseJob(ctx, first))
		s.unplug(s.Servers[1:], 1)
		s.awaitAdvice(admin.Critical, "cfs admin lost")

		lost, m := map[string]bool{}, s.newMount()
		for _, f := range s.lostFiles() {
			lost[f.Paths[0]] = true
		}
		if len(lost) == 0 || len(lost) == files {
			r.violated("%d of %d files are lost", len(lost), files)
		}
		for i := range files {
			if _, err := m.readFile(ctx, cfs.RootIno, fmt.Sprint(i)); (err != nil) != lost[fmt.Sprint("/", i)] {
				r.violated("a read of file %d returns %v, but the lost files are %v", i, err, lost)
			}
		}
	})
}

// One device of the stripe has failed, and two are on a server that has stopped.
func TestDownIsNotLost(t *testing.T) {
	p := threeServers()
	p.Sites = []layout{{3, 2}}
	simulate(t, p, func(r *run) {
		s, data := r.sites[0], content(1, 0, 4<<20)
		s.put("large", data)
		m := s.newMount()
		s.unplug(s.Servers[:1], 1)
		s.Servers[2].Kill()
		s.awaitAdvice(admin.Critical, "Bring back")
		if lost := s.lostFiles(); lost != nil {
			r.violated("the lost files are %+v", lost)
		}
		time.AfterFunc(30*time.Second, s.Servers[2].Start)
		m.wantContent("large", data)
	})
}

// A server that restarts serves its devices only when it has the cluster's map. Until then, clients
// can reach it and the map shows them as down, which is also true of failed devices. It must then
// join with all of them.
func TestStartingIsNotLost(t *testing.T) {
	p := threeServers()
	p.Sites = []layout{{1, 1}}
	simulate(t, p, func(r *run) {
		s, data := r.sites[0], content(1, 0, 4<<20)
		for range 5 {
			s.succeeds(s.Join(within(callTimeout)))
		}
		s.awaitHealthy()
		s.put("large", data)
		voter, rack := s.Servers[:1], s.Servers[1:]
		for i := range 4 {
			reader := s.newMount()
			for _, v := range rack {
				v.Kill()
			}
			time.Sleep(noticeTime)
			heal := r.world.Partition(machines(voter...), machines(rack...))
			for _, v := range rack {
				v.Start()
			}
			// The link returns at different points of the servers' retries.
			time.AfterFunc(30*time.Second+time.Duration(i)*700*time.Millisecond, heal)
			var read sync.WaitGroup
			read.Go(func() { reader.wantContent("large", data) })
			s.awaitStatus(func(status *admin.Status) bool {
				for _, d := range status.Devices {
					if n := status.Nodes[d.Node-1]; n.State == "up" && d.State != "up" {
						r.violated("node %d has returned without device %v", n.ID, d.ID)
					}
				}
				return status.Health.State == admin.Healthy
			})
			read.Wait()
		}
	})
}
