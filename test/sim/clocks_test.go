package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

var clockSeeds = flag.Uint64("sim.clockseeds", 2, "the number of seeds of TestWrongClocksDeleteNothingEarly, from -sim.seed on")

const (
	year = 365 * 24 * time.Hour
	// keptSnapshots is what the schedule of these tests keeps. It takes one each minute.
	keptSnapshots = 4
)

// farStep returns a step of five minutes to a year, in either direction.
func farStep(rng *rand.Rand) time.Duration {
	limit := pick(rng, time.Hour, 8*time.Hour, 40*24*time.Hour, year)
	return pick[time.Duration](rng, 1, -1) * (5*time.Minute + time.Duration(rng.Int64N(int64(limit-5*time.Minute))))
}

// agingSite has a schedule, and a scratch volume whose files are all new.
type agingSite struct {
	*site
	dir   cfs.Ino
	files []string
}

func simulateAging(t *testing.T, p plan, body func(*agingSite)) {
	simulate(t, p, func(r *run) {
		s, ctx := &agingSite{site: r.sites[0]}, within(settleTimeout)
		r.succeeds(s.Admin.CreateVolumeWith(ctx, "/scratch", admin.VolumeSpec{Scratch: true}, admin.Options{Wait: true}))
		s.dir = s.inoAt("/scratch")
		r.must(s.Admin.SetSchedule(ctx, admin.Schedule{Path: "/", Name: "often", Every: time.Minute, Keep: keptSnapshots}))
		time.Sleep(keptSnapshots * time.Minute)
		body(s)
		s.checkConsistency()
	})
}

// write creates a file, and returns its attributes as the cluster has them.
func (s *agingSite) write(m *mount) cfs.Attr {
	name := fmt.Sprint(len(s.files))
	s.files = append(s.files, name)
	s.must(m.writeFile(within(callTimeout), s.dir, name, 0, []byte("new")))
	attr, err := s.Admin.Lookup(within(callTimeout), "/scratch/"+name)
	s.must(err)
	return attr
}

// purge runs a removing purge, which must remove nothing.
func (s *agingSite) purge(accept ...string) error {
	result, err := s.Admin.Purge(within(settleTimeout), "/scratch", admin.PurgeOptions{OlderThan: 24 * time.Hour, Delete: true, Accept: accept})
	names, listErr := s.steady[0].list(within(callTimeout), s.dir)
	if listErr != nil || len(names) != len(s.files) {
		s.violated("%d of %d new files are left after the purge %+v: %v", len(names), len(s.files), result, listErr)
	}
	return err
}

func (s *agingSite) snapshotIDs() (ids []uint64) {
	all, err := s.Admin.Snapshots(within(callTimeout), "/")
	s.must(err)
	for _, snapshot := range all {
		ids = append(ids, snapshot.ID)
	}
	slices.Sort(ids)
	return ids
}

// watchRotation returns a function that fails if more snapshots have been deleted since this call
// than intervals have begun, plus extra.
func (s *agingSite) watchRotation() func(extra int) {
	before, start := s.snapshotIDs(), time.Now()
	return func(extra int) {
		s.t.Helper()
		after := s.snapshotIDs()
		gone := slices.DeleteFunc(slices.Clone(before), func(id uint64) bool { return slices.Contains(after, id) })
		intervals := int(time.Now().Truncate(time.Minute).Sub(start.Add(-2*time.Second).Truncate(time.Minute)) / time.Minute)
		if len(gone) > intervals+extra || !slices.Equal(gone, before[:len(gone)]) {
			s.violated("within %d intervals, the snapshots %v became %v", intervals, before, after)
		}
	}
}

// stepOne gives one machine a wrong clock for a while, which must change nothing.
func (s *agingSite) stepOne(clock *atomic.Int64, writer *mount) {
	checkRotation := s.watchRotation()
	step := farStep(s.rng)
	for _, step := range []time.Duration{step, -step} {
		clock.Store(int64(step))
		attr := s.write(writer)
		for _, ns := range []int64{attr.AtimeNS, attr.MtimeNS, attr.CtimeNS, attr.BtimeNS} {
			if off := time.Since(time.Unix(0, ns)); off.Abs() > time.Minute {
				s.violated("with a clock off by %v, a new file is %v old", step, off)
			}
		}
		s.must(s.purge("all"))
		time.Sleep(time.Duration(s.rng.Int64N(int64(30 * time.Second))))
	}
	clock.Store(0)
	time.Sleep(time.Second)
	s.must(s.purge("all"))
	checkRotation(0)
}

// stepAll gives all servers the same wrong clock, and then follows the manual.
func (s *agingSite) stepAll(step time.Duration) {
	set := func(d time.Duration) {
		for i := range s.clockJumps {
			s.clockJumps[i].Store(int64(d))
		}
		time.Sleep(2 * time.Second)
	}
	checkRotation := s.watchRotation()
	set(step)
	s.write(s.steady[0])
	if err := s.purge(); step < 0 {
		s.wantKind("a purge while the clocks are behind", err, cfs.Denied)
	}
	set(0)
	s.write(s.steady[1])
	s.awaitWarning("state-ahead", step > 0)
	if step > 0 {
		s.wantKind("a purge while the state is ahead", s.purge("all"), cfs.Denied)
		kept := s.snapshotIDs()
		time.Sleep(2 * time.Minute)
		if now := s.snapshotIDs(); len(now) < len(kept)+1 || len(now) > len(kept)+3 || now[0] != kept[0] {
			s.violated("while the state was ahead for two intervals, the snapshots %v became %v", kept, now)
		}
		s.succeeds(s.Admin.ResetClock(within(callTimeout)))
		s.awaitWarning("state-ahead", false)
	}
	time.Sleep(time.Minute)
	s.must(s.purge("all"))
	checkRotation(2) // One is taken at each step of the clocks.
	if got := s.snapshotIDs(); len(got) > keptSnapshots+1 {
		s.violated("the schedule has not resumed its rotation: %v", got)
	}
}

func TestWrongClocksDeleteNothingEarly(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*clockSeeds; seed++ {
		p := threeServers()
		p.Seed, p.WriteBehind, p.Library = seed, seed%2 == 0, seed%3 == 0
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulateAging(t, p, func(s *agingSite) {
				for _, kind := range s.rng.Perm(5) {
					leader, followers := s.leader()
					switch writer := pick(s.rng, s.steady...); kind {
					case 0:
						s.stepOne(&s.clockJumps[leader.Config.NodeID], writer)
					case 1:
						s.stepOne(&s.clockJumps[pick(s.rng, followers...).Config.NodeID], writer)
					case 2:
						s.stepOne(&writer.clockJump, writer)
					case 3:
						s.stepAll(farStep(s.rng).Abs())
					default:
						s.stepAll(-farStep(s.rng).Abs())
					}
					if s.rng.IntN(3) == 0 {
						s.replaceLeader()
					}
				}
			})
		})
	}
}

// With one voter down, the other two cannot tell whose clock is wrong.
func TestDisagreeingClocksPauseDeletionAndServeFiles(t *testing.T) {
	simulateAging(t, threeServers(), func(s *agingSite) {
		leader, followers := s.leader()
		followers[0].Kill()
		time.Sleep(2 * time.Minute)
		for _, step := range []time.Duration{year, -year} {
			s.clockJumps[leader.Config.NodeID].Store(int64(step))
			s.awaitWarning("clocks-disagree", true)
			kept := s.snapshotIDs()
			if off := time.Since(time.Unix(0, s.write(s.steady[0]).BtimeNS)); off.Abs() > time.Minute {
				s.violated("a new file is %v old", off)
			}
			s.wantKind("a purge", s.purge("all"), cfs.Denied)
			s.wantRefusal("correct the clocks first")(s.Admin.ResetClock(within(callTimeout)))
			time.Sleep(2 * time.Minute)
			if now := s.snapshotIDs(); now[0] != kept[0] || len(now) == len(kept) {
				s.violated("the snapshots %v became %v", kept, now)
			}
		}
		s.clockJumps[leader.Config.NodeID].Store(0)
		s.must(s.purge("all"))
		followers[0].Start()
		s.settle()
	})
}

// The hybrid clock stays ahead after a reset, so a later change still wins over an earlier one.
func TestResetKeepsConflictsBetweenSitesSafe(t *testing.T) {
	p := threeServers()
	p.Sites = append(p.Sites, p.Sites[0])
	simulate(t, p, func(r *run) {
		a, b, ctx := r.sites[0], r.sites[1], within(settleTimeout)
		setClocks := func(step time.Duration) {
			for i := range a.clockJumps {
				a.clockJumps[i].Store(int64(step))
			}
			time.Sleep(2 * time.Second)
		}
		a.put("f", []byte("first"))
		r.settle()
		setClocks(year)
		a.put("f", []byte("ahead"))
		setClocks(0)
		r.succeeds(a.Admin.ResetClock(ctx))
		time.Sleep(2 * time.Second)
		a.put("f", []byte("reset"))
		b.put("f", []byte("other"))
		r.await("the end of the alarm", time.Minute, func() bool { return errorOf(b.Admin.ResumeReplication(ctx, true)) == nil })
		r.settle()
		r.checkTrees()
		names, err := b.steady[0].list(ctx, cfs.RootIno)
		r.must(err)
		var contents []string
		for _, name := range names {
			data, err := b.steady[0].readFile(ctx, cfs.RootIno, name)
			r.must(err)
			contents = append(contents, string(data))
		}
		// The first is a conflict copy.
		if !slices.Equal(contents, []string{"other", "reset"}) || names[1] != "f" {
			r.violated("the files %q have %q", names, contents)
		}
	})
}
