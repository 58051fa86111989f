package sim

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// awaitStatus fails the run unless ok soon accepts the status.
func (s *site) awaitStatus(ok func(*admin.Status) bool) {
	s.t.Helper()
	_, err := s.Await(within(testkit.Timeout), ok)
	s.must(err)
}

// storedAs accepts a status whose stripes have exactly the given geometries, which are sorted.
func storedAs(want ...string) func(*admin.Status) bool {
	return func(status *admin.Status) bool {
		used := map[string]bool{}
		for _, g := range status.Groups {
			if g.Stripes > 0 {
				used[g.Geometry] = true
			}
		}
		return slices.Equal(names(used), want)
	}
}

// TestThreeNodesOfOneDevice writes with a node down, and then replaces a failed drive.
func TestThreeNodesOfOneDevice(t *testing.T) {
	testkit.Smoke(t)
	p := threeServers()
	p.Restripe = true
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		files := map[string][]byte{"before": content(1, 0, 24<<20), "during": content(2, 0, 8<<20)}
		write := func(name string) { r.must(s.steady[0].writeFile(ctx, cfs.RootIno, name, 0, files[name])) }
		readBoth := func(when string) {
			m := s.newMount()
			for name, want := range files {
				if got, err := m.readFile(ctx, cfs.RootIno, name); err != nil || !bytes.Equal(got, want) {
					r.violated("%s: file %s has the wrong content, error %v", when, name, err)
				}
			}
		}
		write("before")
		s.Servers[2].Kill()
		write("during")
		readBoth("with node 3 down")
		s.awaitStatus(storedAs("2+2", "4+2"))
		s.Servers[2].Start()
		s.awaitStatus(storedAs("4+2"))

		// Both shards of each stripe are rebuilt on the new drive.
		v := s.Servers[1]
		r.must(v.Stop())
		v.Machine.RemoveDevice(v.Config.Devices[0])
		v.Start()
		time.Sleep(noticeTime) // Until its first heartbeat, the map describes its last run.
		s.awaitStatus(func(status *admin.Status) bool {
			return len(status.Devices) == 3 && status.Devices[1].State == cfs.StateDown.String() && status.Nodes[1].State == cfs.StateUp.String()
		})
		_, err := s.Admin.ReplaceDevice(ctx, firstDevice(v), v.MustAddDevice(), admin.Options{})
		r.must(err)
		s.awaitStatus(func(status *admin.Status) bool {
			return slices.ContainsFunc(status.Jobs, func(j admin.Job) bool {
				return j.Device == firstDevice(v).String() && j.Kind == cfs.JobRebuild.String() && j.State == cfs.JobDone.String()
			})
		})
		s.awaitStatus(storedAs("4+2"))
		s.checkConsistency()
		s.Servers[0].Kill()
		readBoth("with the new drive and node 1 down")
	})
}

func TestDevicesOpenInParallel(t *testing.T) {
	p := threeServers()
	p.Sites = []layout{{3, 4}}
	simulate(t, p, func(r *run) {
		_, followers := r.sites[0].leader()
		v := followers[0]
		restart := func(slow []string) time.Duration {
			r.must(v.Stop())
			for _, path := range slow {
				defer v.Machine.Stall(path, time.Second)()
			}
			began := time.Now()
			v.Start()
			_, err := v.Node(within(time.Hour))
			r.must(err)
			return time.Since(began)
		}
		one, four := restart(v.Config.Devices[:1]), restart(v.Config.Devices)
		if r.t.Logf("a start takes %v with one slow device, and %v with four", one, four); four > one*5/2 {
			r.violated("the devices were opened one after another")
		}
	})
}
