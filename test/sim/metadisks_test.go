package sim

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// overwrite damages the files of a server's data directory that have the suffix.
func (s *site) overwrite(v *testcluster.Server, suffix string, off int64) {
	paths := findFiles(v.Machine, v.Config.DataDir, suffix)
	for _, path := range paths {
		f, err := v.Machine.Files().OpenFile(path, os.O_WRONLY, 0)
		s.must(err)
		_, err = f.WriteAt([]byte("damage"), off)
		s.must(errors.Join(err, f.Sync(), f.Close()))
	}
	if len(paths) == 0 {
		s.violated("%s has no file *%s", v, suffix)
	}
}

func TestDamagedReplicaIsRebuilt(t *testing.T) {
	for name, test := range map[string]struct {
		suffix, logged            string
		running, leader, noQuorum bool
	}{
		"table of the leader":     {suffix: ".sst", logged: "rebuilt the metadata store", running: true, leader: true},
		"table of a follower":     {suffix: ".sst", logged: "rebuilt the metadata store", running: true},
		"table, without a quorum": {suffix: ".sst", logged: "rebuilt the metadata store", noQuorum: true},
		"name of the store":       {suffix: "CURRENT", logged: "rebuilt the metadata store"},
		"log":                     {suffix: ".seg", logged: "rejoined the voters"},
	} {
		t.Run(name, func(t *testing.T) {
			p := threeServers()
			p.TLS, p.Encrypt = true, true
			r := simulate(t, p, func(r *run) {
				s, data := r.sites[0], content(1, 0, 3000)
				for i := range 20 {
					r.must(s.steady[0].writeFile(within(callTimeout), cfs.RootIno, fmt.Sprint(i), 0, data))
				}
				time.Sleep(time.Second)
				weak := target{s, s.Servers[0], r.rng}
				start := weak.stop(weak.shutDown, s.Servers...)
				if !test.running {
					s.overwrite(weak.server, test.suffix, 40)
				}
				if start(); test.noQuorum {
					s.Servers[1].Kill()
				} else if test.running {
					leader, followers := s.leader()
					if weak.server = followers[0]; test.leader {
						weak.server = leader
					}
					s.overwrite(weak.server, test.suffix, 200)
				}
				m := s.newMount()
				for i := range 20 {
					m.wantContent(fmt.Sprint(i), data)
				}
				if time.Sleep(noticeTime); test.noQuorum {
					s.Servers[1].Start()
				}
				if r.settle(); !survivesNode(s.awaitHealthy()) || len(findFiles(weak.server.Machine, weak.server.Config.DataDir, ".damaged")) > 0 {
					r.violated("the repair is incomplete")
				}
				s.checkConsistency()
			})
			if !slices.Contains(r.reached.paths, test.logged) {
				t.Errorf("the log has %q, want %q", r.reached.paths, test.logged)
			}
		})
	}
}

// The server misses both changes of its membership, so its damaged replica is not the one that the
// voters expect.
func TestDamagedReplicaIsAddedAgain(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		_, followers := s.leader()
		weak := target{s, followers[1], r.rng}
		start := weak.stop(weak.shutDown, weak.server)
		s.overwrite(weak.server, "CURRENT", 40)
		// The pauses between its attempts grow, so that it is a learner before the next one.
		heal := r.world.Isolate(weak.server.Machine)
		start()
		time.Sleep(time.Minute)
		s.succeeds(s.Admin.RemoveVoter(ctx, weak.server.Config.NodeID, admin.Options{Force: true}))
		heal()
		r.await("the server is a learner", callTimeout, func() bool {
			return errorOf(s.Admin.AddVoter(ctx, weak.server.Config.NodeID, admin.Options{})) == nil
		})
		r.await("the server votes again", settleTimeout, func() bool { return survivesNode(s.awaitHealthy()) })
		s.checkConsistency()
	})
}

func TestAllMetadataDisksFull(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, m, data := r.sites[0], r.sites[0].steady[0], content(1, 0, 100<<10)
		fill := func(free int64) {
			for _, v := range s.Servers {
				v.Machine.Files().Fill(free)
			}
			time.Sleep(1500 * time.Millisecond)
		}
		for _, name := range []string{"kept", "deleted"} {
			r.must(m.writeFile(within(callTimeout), cfs.RootIno, name, 0, data))
		}
		accepted := m.leaveDirty("accepted", data)
		fill(1 << 20)
		if _, err := m.Mkdir(within(time.Second), root, cfs.RootIno, "new", 0o755); cfs.KindOf(err) != cfs.NoSpace {
			r.violated("mkdir returned %v", err)
		}
		s.newMount().wantContent("kept", data)
		err := m.Unlink(within(time.Second), root, cfs.RootIno, "deleted")
		r.must(err)
		s.wantHealth(admin.Critical, "the metadata disks are full")
		r.succeeds(s.Admin.Mute(within(callTimeout), "file-backup-old", 0, ""))

		fill(1 << 20) // Another program takes the reserve too.
		s.steady[1].wantContent("kept", data)
		if err := accepted.Sync(within(20 * time.Second)); cfs.KindOf(err) != cfs.Canceled {
			r.violated("fsync returned %v instead of waiting", err)
		}
		fill(math.MaxInt64)
		r.must(accepted.Sync(within(callTimeout)))
		s.steady[1].wantContent("accepted", data)
		r.settle()
		s.checkSessions()
	})
}

func TestStartWithFullMetadataDisks(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, data := r.sites[0], content(1, 0, 100<<10)
		r.must(s.steady[0].writeFile(within(callTimeout), cfs.RootIno, "file", 0, data))
		all := target{s, s.Servers[0], r.rng}
		start := all.stop(all.shutDown, s.Servers...)
		for _, v := range s.Servers {
			v.Machine.Files().Fill(0)
		}
		start()
		s.steady[1].wantContent("file", data)
		err := s.steady[1].Unlink(within(callTimeout), root, cfs.RootIno, "file")
		r.must(err)
	})
}

func TestStalledVoterCountsAsLost(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		time.Sleep(time.Second) // A server that stalls during its first writes counts as down.
		_, followers := s.leader()
		defer followers[0].Machine.Stall(followers[0].Dir, time.Hour)()
		r.must(probe(s.steady[0], s.steady[1]))
		time.Sleep(5 * time.Second)
		s.wantHealth(admin.Degraded, "is not storing the Raft log")
	})
}
