package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/use"
)

const (
	// filesAge is how long ago the old files were written, and purgeAge the limit of the purges.
	filesAge = 50 * time.Hour
	purgeAge = 24 * time.Hour
)

// scratch is the volume /scratch, whose directories /scratch/old/N have the old files "0", "1" and
// so on. /scratch/safe is outside the purged tree.
type scratch struct {
	*site
	old, safe cfs.Ino
	dirs      []cfs.Ino
}

func simulateScratch(t *testing.T, p plan, dirs, files int, body func(*scratch)) {
	p.ClockOffset = -filesAge
	simulate(t, p, func(r *run) {
		s, ctx := &scratch{site: r.sites[0]}, within(settleTimeout)
		r.succeeds(s.Admin.CreateVolumeWith(ctx, "/scratch", admin.VolumeSpec{Scratch: true}, admin.Options{Wait: true}))
		m := s.newMountWith(client.Config{NoExclusiveLeases: true}) // The leader sets the times.
		s.old, s.safe = m.mkdir(s.inoAt("/scratch"), "old"), m.mkdir(s.inoAt("/scratch"), "safe")
		for d := range dirs {
			s.dirs = append(s.dirs, m.mkdir(s.old, fmt.Sprint(d)))
			for i := range files {
				attr, err := m.client.Create(ctx, root, s.dirs[d], fmt.Sprint(i), cfs.ModeRegular|0o644, 0, "", true)
				r.must(err)
				r.succeeds(m.client.SetAttr(ctx, root, attr.Ino, cfs.SetSize, cfs.Attr{Size: 100}))
			}
		}
		r.must(m.client.Close(ctx))
		for i := range s.clockJumps {
			s.clockJumps[i].Store(int64(filesAge))
		}
		time.Sleep(time.Second) // The leader and the mounts learn the new time.
		body(s)
		s.checkConsistency()
	})
}

func (s *scratch) purge(opt admin.PurgeOptions) (paths []string, _ *admin.PurgeResult, _ error) {
	opt.OlderThan = purgeAge
	opt.Accept = append(opt.Accept, "downtime") // The files are old because the clocks have jumped.
	opt.Each = func(f admin.PurgedFile) error { paths = append(paths, f.Path); return nil }
	result, err := s.Admin.Purge(within(settleTimeout), "/scratch/old", opt)
	return paths, result, err
}

func (s *scratch) wantRisks(want ...string) {
	s.t.Helper()
	_, result, err := s.purge(admin.PurgeOptions{})
	s.must(err)
	var got []string
	for _, risk := range result.Risks {
		if risk.Reason != "downtime" {
			got = append(got, risk.Reason)
		}
	}
	if !slices.Equal(got, want) {
		s.violated("the risks are %+v, want %q", result.Risks, want)
	}
	if len(want) == 0 {
		return
	}
	removed, _, err := s.purge(admin.PurgeOptions{Delete: true, Accept: slices.Clone(want[1:])})
	s.wantKind("a purge with a risk", err, cfs.Denied)
	if len(removed) > 0 {
		s.violated("the refused purge has removed %q", removed)
	}
}

// useFile uses an old file in one of several ways. It returns the inode that must survive, or 0 if
// the purge has come first.
func (s *scratch) useFile(ctx context.Context, m *mount, e entry, rng *rand.Rand, purged <-chan struct{}) cfs.Ino {
	attr, err := m.Lookup(ctx, root, e.dir, e.name)
	if err == nil {
		switch rng.IntN(5) {
		case 0:
			_, err = m.readFile(ctx, e.dir, e.name)
		case 1:
			err = m.withFile(ctx, e.dir, e.name, pick(rng, os.O_RDONLY, os.O_WRONLY), func(openFile) error { <-purged; return nil })
		case 2:
			err = m.Rename(ctx, root, e.dir, e.name, s.safe, fmt.Sprint(attr.Ino), 0)
		case 3:
			err = m.Link(ctx, root, attr.Ino, s.safe, fmt.Sprint(attr.Ino))
		default:
			err = m.withFile(ctx, e.dir, e.name, os.O_WRONLY, func(f openFile) error { return errorOf(f.WriteAt(ctx, []byte("new"), 0)) })
		}
	}
	if kind := cfs.KindOf(err); kind == cfs.NotFound || kind == cfs.Stale {
		return 0
	}
	s.must(err)
	return attr.Ino
}

// Each even file is used at a random time of the purge, and the first directory moves out of the
// tree.
func TestPurgeRemovesNoFileInUse(t *testing.T) {
	const dirs, files = 4, 80
	for seed := range uint64(4) {
		p := threeServers()
		p.Seed, p.WriteBehind, p.Library = p.Seed+seed, seed%2 == 0, seed == 3
		simulateScratch(t, p, dirs, files, func(s *scratch) {
			ctx, purged := within(settleTimeout), make(chan struct{})
			start := time.Now()
			s.wantRisks()
			span := 8 * time.Since(start)
			var users sync.WaitGroup
			var mu sync.Mutex
			var used []cfs.Ino
			for n := files; n < dirs*files; n += 2 {
				rng := rand.New(rand.NewPCG(s.rng.Uint64(), 0))
				users.Go(func() {
					time.Sleep(time.Duration(rng.Int64N(int64(span))))
					if ino := s.useFile(ctx, pick(rng, s.steady...), entry{s.dirs[n/files], fmt.Sprint(n % files)}, rng, purged); ino != 0 {
						add(&mu, &used, ino)
					}
				})
			}
			var moved []string
			users.Go(func() {
				time.Sleep(time.Duration(s.rng.Int64N(int64(span / 16))))
				s.must(s.steady[1].Rename(ctx, root, s.old, "0", s.safe, "moved", 0))
				names, err := s.steady[1].list(ctx, s.dirs[0])
				moved = names
				s.must(err)
			})
			removed, result, err := s.purge(admin.PurgeOptions{Delete: true})
			s.must(err)
			close(purged)
			users.Wait()
			s.wantSurvivors(used, moved)
			if len(used) == 0 || len(removed) < (dirs-1)*files/2 {
				s.violated("%d files were used, and %d removed", len(used), len(removed))
			}
			s.t.Logf("used %d, removed %d, kept at the last check %d, moved %d", len(used), len(removed), result.Kept, len(moved))
		})
	}
}

func (s *scratch) wantSurvivors(used []cfs.Ino, moved []string) {
	ctx, m := within(callTimeout), s.newMount()
	for _, ino := range used {
		if attr, err := m.client.GetAttr(ctx, ino); err != nil || attr.Nlink == 0 {
			s.violated("the purge has removed inode %d, which was in use: %v", ino, err)
		}
	}
	if names, err := m.list(ctx, s.dirs[0]); err != nil || !slices.Equal(names, moved) {
		s.violated("the directory had %d files after it was moved away, and has %d now: %v", len(moved), len(names), err)
	}
}

func TestPurgeSelectsByAgeVolumeAndExclusion(t *testing.T) {
	simulateScratch(t, threeServers(), 3, 2, func(s *scratch) {
		ctx, m := within(settleTimeout), s.steady[0]
		s.succeeds(s.Admin.CreateVolume(ctx, "/scratch/old/2", cfs.Quota{}, admin.Options{Wait: true}))
		s.must(m.Symlink(ctx, root, s.old, "link", "2"))
		s.must(m.writeFile(ctx, s.old, "unpacked", 0, []byte("x")))
		s.must(m.SetAttr(ctx, root, s.inoAt("/scratch/old/unpacked"), cfs.SetAtime|cfs.SetMtime, cfs.Attr{AtimeNS: 1, MtimeNS: 1}))
		s.succeeds(m.readFile(ctx, s.dirs[0], "1"))
		opt := admin.PurgeOptions{Exclude: func(names []string) bool { return slices.Equal(names, []string{"1", "0"}) }}
		want := []string{"/scratch/old/0/0", "/scratch/old/1/1"}
		for _, opt.Delete = range []bool{false, true} {
			paths, result, err := s.purge(opt)
			s.must(err)
			if !slices.Equal(paths, want) || !slices.Equal(result.Volumes, []string{"/scratch/old/2"}) || result.Users[0].Files != 2 {
				s.violated("the purge has found %q: %+v", paths, result)
			}
		}
		if paths, _, err := s.purge(admin.PurgeOptions{}); err != nil || !slices.Equal(paths, []string{"/scratch/old/1/0"}) {
			s.violated("%q remain: %v", paths, err)
		}
	})
}

func TestPurgeNeedsConsentWhereUseIsUnknown(t *testing.T) {
	simulateScratch(t, threeServers(), 1, 2, func(s *scratch) {
		ctx := within(settleTimeout)
		s.wantRisks()
		_, err := s.Admin.Purge(ctx, "/", admin.PurgeOptions{OlderThan: purgeAge, Delete: true})
		s.wantKind("a purge outside scratch", err, cfs.Denied)

		mountSnapshot := func(dir string) {
			snap, err := s.Admin.CreateSnapshot(ctx, dir, "s")
			s.must(err)
			s.connect(s.NewClient, client.Config{}).client.DeclareRoot(snap.Root)
		}
		mountSnapshot("/") // It leaves the volume out.
		s.wantRisks()

		quiet := s.newMountWith(client.Config{NoAtime: true})
		time.Sleep(2 * time.Second)
		quiet.unmount()
		s.replaceLeader()
		s.wantRisks("noatime")

		dead := s.newMount()
		s.succeeds(dead.readFile(ctx, s.dirs[0], "0"))
		time.Sleep(2 * time.Second)
		dead.crash(dead.machine.Kill)
		s.wantRisks("suspended", "noatime")
		time.Sleep(sessionLimit + time.Minute)
		s.wantRisks("noatime") // A crash loses only the reads of its last seconds.
		mountSnapshot("/scratch")
		s.wantRisks("noatime", "snapshot-mount")

		removed, _, err := s.purge(admin.PurgeOptions{Delete: true, Accept: []string{"all"}})
		s.must(err)
		if len(removed) != 2 {
			s.violated("the accepted purge has removed %q", removed)
		}
	})
}

// Each tree has one kind of use, apart from the last, which has none.
func TestPurgeKeepsTreesInUseWhole(t *testing.T) {
	const dirs, files = 5, use.MaxPurged + 2
	simulateScratch(t, threeServers(), dirs, files, func(s *scratch) {
		ctx, m := within(settleTimeout), s.steady[0]
		const last = "99" // in the order of names, and so in the second batch
		s.succeeds(m.readFile(ctx, s.dirs[0], last))
		s.must(m.Symlink(ctx, root, s.dirs[1], "link", "0"))
		opt := admin.PurgeOptions{OlderThan: purgeAge, TreeDepth: 1, Delete: true, Accept: []string{"all"}}
		opt.Each = func(f admin.PurgedFile) error {
			if f.Path == "/scratch/old/3/0" { // The tree has been judged by now.
				s.succeeds(m.readFile(ctx, s.dirs[3], "98"))
			}
			return nil
		}
		s.must(m.withFile(ctx, s.dirs[2], last, os.O_WRONLY, func(openFile) error {
			result, err := s.Admin.Purge(ctx, "/scratch/old", opt)
			s.must(err)
			if result.KeptTrees != 3 || !slices.Equal(result.StoppedTrees, []string{"/scratch/old/3"}) {
				s.violated("the result is %+v", result)
			}
			return nil
		}))
		for d, want := range []int{files, files + 1, files, 1, 0} {
			if names, err := m.list(ctx, s.dirs[d]); err != nil || len(names) != want {
				s.violated("tree %d has %d names, want %d: %v", d, len(names), want, err)
			}
		}
	})
}

func TestRefusedPurgeWarnsUntilOneFinishes(t *testing.T) {
	simulateScratch(t, threeServers(), 1, 2, func(s *scratch) {
		ctx := within(settleTimeout)
		_, err := s.Admin.Purge(ctx, "/scratch/old", admin.PurgeOptions{OlderThan: 3 * time.Minute, Delete: true})
		s.wantKind("a purge with an age of minutes", err, cfs.Usage)
		s.replaceLeader()
		s.awaitWarning("purge-refused", true)
		_, _, err = s.purge(admin.PurgeOptions{})
		s.must(err)
		s.awaitWarning("purge-refused", true) // A listing changes nothing.
		_, _, err = s.purge(admin.PurgeOptions{Delete: true, Accept: []string{"all"}})
		s.must(err)
		s.awaitWarning("purge-refused", false)
		time.Sleep(5 * time.Second) // The voters copy each other's events.
		events, err := s.Admin.ListEvents(ctx, admin.EventFilter{})
		s.must(err)
		var stages []string
		for _, e := range events.Events {
			if stage, ok := strings.CutPrefix(e.Summary, "volume purge "); ok && e.Path == "/scratch/old" {
				stages = append(stages, stage)
			}
		}
		slices.Sort(stages)
		if !slices.Equal(stages, []string{"finished", "refused", "started"}) {
			s.violated("the events have the stages %q", stages)
		}
	})
}

// awaitWarning waits until a health check fails, or passes.
func (s *site) awaitWarning(code string, want bool) {
	s.t.Helper()
	s.await(fmt.Sprintf("%s to be %v", code, want), time.Minute, func() bool {
		status, err := s.Admin.Status(within(callTimeout))
		return err == nil && slices.Contains(status.Health.Failing, code) == want
	})
}

func TestDowntimeDoesNotAgeFiles(t *testing.T) {
	simulateScratch(t, threeServers(), 1, 2, func(s *scratch) {
		run := func(opt admin.PurgeOptions) *admin.PurgeResult {
			opt.OlderThan = purgeAge
			result, err := s.Admin.Purge(within(settleTimeout), "/scratch/old", opt)
			s.must(err)
			return result
		}
		for depth := range 2 {
			if r := run(admin.PurgeOptions{TreeDepth: depth}); r.Spared != 2 || len(r.Risks) != 1 || r.Risks[0].Reason != "downtime" {
				s.violated("the listing at depth %d is %+v", depth, r)
			}
		}
		s.replaceLeader()
		if r := run(admin.PurgeOptions{Delete: true}); len(r.Users) > 0 {
			s.violated("the purge has counted the downtime: %+v", r)
		}
		if r := run(admin.PurgeOptions{Delete: true, Accept: []string{"downtime"}}); len(r.Users) != 1 || r.Users[0].Files != 2 {
			s.violated("the purge has not counted the accepted downtime: %+v", r)
		}
	})
}
