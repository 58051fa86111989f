package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// The names of a sharedDir are numbers. The first ones are contested, and each burst of a step has
// some of the others to itself.
const (
	contestedNames = 48
	namesPerBurst  = 8
)

// sharedDir has several mounts create and remove names in bursts, so that the directory's lease
// rotates in time slices. The successes for each name must alternate.
type sharedDir struct {
	*site
	dir cfs.Ino

	balance []atomic.Int64 // by name: creates less removals
	unknown []atomic.Bool  // a change may have been lost, or may still take effect
}

func newSharedDir(s *site) *sharedDir {
	names := contestedNames + len(s.steady)*namesPerBurst
	return &sharedDir{
		site: s, dir: s.steady[0].mkdir(cfs.RootIno, "shared"),
		balance: make([]atomic.Int64, names), unknown: make([]atomic.Bool, names),
	}
}

func startSharedDir(ctx context.Context, r *run) func(*mount) {
	w := newSharedDir(r.sites[0])
	r.repeat(ctx, 8*time.Second, w.step)
	return w.check
}

func (w *sharedDir) step(ctx context.Context, rng *rand.Rand) {
	var bursts sync.WaitGroup
	for n, m := range append([]*mount{w.steady[0], w.steady[1], w.anyMount(rng)}, w.steady[3:][:rng.IntN(len(w.steady)-2)]...) {
		rng := rand.New(rand.NewPCG(rng.Uint64(), 0))
		bursts.Go(func() { w.burst(ctx, m, contestedNames+n*namesPerBurst, rng) })
	}
	bursts.Wait()
	w.check(w.steady[2])
}

// burst changes contested names and its own. It pauses after some changes that a time slice would
// have queued, so that the leader finds slices to be faster. That excludes the create of a
// contested name, which is a claim. A pause after each would end every slice at once.
func (w *sharedDir) burst(ctx context.Context, m *mount, firstOwn int, rng *rand.Rand) {
	var changed, removed []int
	before, start := m.contact(), time.Now()
	for time.Since(start) < 500*time.Millisecond {
		i := firstOwn + rng.IntN(namesPerBurst)
		if rng.IntN(2) == 0 {
			i = rng.IntN(contestedNames)
		}
		changed = append(changed, i)
		delta, queued := w.toggle(ctx, m, i)
		if queued && delta < 0 {
			removed = append(removed, i)
		}
		if queued && m != w.steady[0] { // which may have the lease from mkdir
			w.world.Log.Info(queuedInSharedDir)
		}
		if claim := i < contestedNames && delta >= 0; !queued && !claim && rng.IntN(3) == 0 {
			time.Sleep(36 * time.Millisecond)
		}
		time.Sleep(time.Millisecond)
	}
	err := m.SyncDir(ctx, w.dir)
	w.note(m, err, "sync the shared directory")
	var unknown []int
	if err != nil || m.crashed.Load() || m.client.Session() != before.session {
		unknown = changed
	} else if m.contact() != before { // Another mount may have removed the same files meanwhile.
		unknown = removed
	}
	for _, i := range unknown {
		w.unknown[i].Store(true)
	}
}

// toggle removes a name if it exists, and otherwise creates it.
func (w *sharedDir) toggle(ctx context.Context, m *mount, i int) (delta int64, queued bool) {
	name, delta := strconv.Itoa(i), -1
	_, err := m.Lookup(ctx, root, w.dir, name)
	start := time.Now()
	if err == nil {
		err = m.Unlink(ctx, root, w.dir, name)
	} else if cfs.KindOf(err) == cfs.NotFound {
		flags := os.O_WRONLY | os.O_CREATE
		if i < contestedNames {
			flags |= os.O_EXCL
		}
		delta, err = 1, m.withFile(ctx, w.dir, name, flags, func(openFile) error { return nil })
	}
	if kind := cfs.KindOf(err); kind == cfs.NotFound || kind == cfs.Exists {
		return 0, false // Another mount was first.
	}
	if w.note(m, err, "change shared name %s by %d", name, delta); err != nil {
		w.unknown[i].Store(true)
		return 0, false
	}
	w.balance[i].Add(delta)
	return delta, time.Since(start) == 0
}

func (w *sharedDir) check(m *mount) {
	names, err := m.list(within(settleTimeout), w.dir)
	if w.note(m, err, "list the shared directory"); err != nil {
		return
	}
	for i := range w.balance {
		var want int64
		if slices.Contains(names, strconv.Itoa(i)) {
			want = 1
		}
		if got := w.balance[i].Load(); got != want && !w.unknown[i].Load() {
			w.violated("%s: shared name %d has %d more creates than removals, want %d", m.name, i, got, want)
		}
	}
}

func TestSharedDirectoryRotates(t *testing.T) {
	p := threeServers()
	p.WriteBehind = true
	simulate(t, p, func(r *run) {
		w := newSharedDir(r.sites[0])
		for range 8 {
			w.step(within(callTimeout), r.rng)
		}
		r.wantReached(queuedInSharedDir)
	})
}

// dirPhase is a step of a job in which each mount handles its own files in one directory.
type dirPhase struct {
	name string
	do   func(ctx context.Context, m *mount, dir cfs.Ino, name string) error
}

var dirPhases = []dirPhase{
	{"create", func(ctx context.Context, m *mount, dir cfs.Ino, name string) error {
		return m.writeAndClose(ctx, dir, name, content(1, 0, 3901))
	}},
	{"rename", func(ctx context.Context, m *mount, dir cfs.Ino, name string) error {
		return m.Rename(ctx, root, dir, name, dir, name+".done", 0)
	}},
	{"remove", func(ctx context.Context, m *mount, dir cfs.Ino, name string) error {
		return m.Unlink(ctx, root, dir, name+".done")
	}},
}

// dirCost is the cost of a phase for each file, and the longest time that one file took.
type dirCost struct {
	entries, syncs, recalls, requests float64
	longest                           time.Duration
}

// measurePhase runs a phase for as many files on each mount.
func (s *site) measurePhase(mounts []*mount, dir cfs.Ino, files int, p dirPhase) dirCost {
	totals := func() map[string]float64 {
		time.Sleep(2 * time.Second) // The leader publishes its count of recalls periodically.
		sums := s.totals()
		for _, v := range s.Servers {
			sums["recalls"] += s.metricsOf(s.registryOf(v))("claudefs_raft_recalls_total", "")
		}
		return sums
	}
	before := totals()
	longest := make([]time.Duration, len(mounts))
	var ranks errgroup.Group
	for rank, m := range mounts {
		ranks.Go(func() error {
			ctx := within(settleTimeout)
			for i := range files {
				start := time.Now()
				if err := p.do(ctx, m, dir, fmt.Sprint(rank, "-", i)); err != nil {
					return err
				}
				longest[rank] = max(longest[rank], time.Since(start))
			}
			return m.SyncDir(ctx, dir)
		})
	}
	s.must(ranks.Wait())
	after := totals()
	each := func(name string) float64 { return (after[name] - before[name]) / float64(files*len(mounts)) }
	return dirCost{each("log_entries_per_op"), each("log_syncs_per_op") / float64(len(s.Servers)), each("recalls"), each("requests_per_op"), slices.Max(longest)}
}

// Time slices beat the direct changes of a few mounts. Those run in parallel, and a simulated
// leader is never short of CPU time, so with 32 mounts they are faster, and share the log's syncs.
// The limits allow for the direct changes of two measurements of the baseline, since late members
// start another. The mount that made the last change of a phase may load the listing in the next,
// which costs one recall for each file.
func TestSharedDirectoryCost(t *testing.T) {
	testkit.Slow(t)
	testkit.Bulk(t)
	for _, c := range []struct {
		mounts, files int
		limit         dirCost
	}{
		{2, 1000, dirCost{0.2, 0.2, 2, 1, 400 * time.Millisecond}},
		{5, 500, dirCost{0.4, 0.2, 2, 2.5, 500 * time.Millisecond}},
		{8, 400, dirCost{0.4, 0.2, 2, 2.5, 600 * time.Millisecond}},
		{32, 40, dirCost{2.05, 0.35, 2, 9, 400 * time.Millisecond}},
	} {
		t.Run(fmt.Sprint(c.mounts), func(t *testing.T) {
			simulate(t, sharedDirPlan(c.mounts), func(r *run) {
				s := r.sites[0]
				dir := s.mounts[0].mkdir(cfs.RootIno, "shared")
				for _, phase := range dirPhases {
					got, most := s.measurePhase(s.mounts[:c.mounts], dir, c.files, phase), c.limit
					r.t.Logf("%s: %+v", phase.name, got)
					if got.entries > most.entries || got.syncs > most.syncs || got.recalls > most.recalls || got.requests > most.requests || got.longest > most.longest {
						r.t.Errorf("%s costs %+v, want at most %+v", phase.name, got, most)
					}
				}
			})
		})
	}
}

// Direct removals would cost one log entry each while the baseline is measured.
func TestSharedRemovalStartsInSlices(t *testing.T) {
	const mounts, files = 5, 500
	simulate(t, sharedDirPlan(mounts), func(r *run) {
		s := r.sites[0]
		dir := s.mounts[0].mkdir(cfs.RootIno, "shared")
		var cost dirCost
		for _, phase := range dirPhases {
			cost = s.measurePhase(s.mounts[:mounts], dir, files, phase)
			r.t.Logf("%s: %+v", phase.name, cost)
		}
		if cost.entries > 0.1 {
			r.violated("a removal costs %.2f log entries, want at most 0.1", cost.entries)
		}
	})
}

func sharedDirPlan(mounts int) plan {
	p := threeServers()
	p.Mounts, p.RequestTime, p.DiskLatency = mounts, 20*time.Microsecond, time.Millisecond
	return p
}

// A mount with a few changes does not make the others wait for a whole slice.
func TestIdleHolderEndsItsSlice(t *testing.T) {
	const slow = 3
	simulate(t, sharedDirPlan(1+slow), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		dir := s.mounts[0].mkdir(cfs.RootIno, "shared")
		start := time.Now()
		var longest time.Duration
		var ranks errgroup.Group
		for rank, m := range s.mounts[:1+slow] {
			ranks.Go(func() (err error) {
				for i := 0; time.Since(start) < time.Second && err == nil; i++ {
					began := time.Now()
					err = m.writeAndClose(ctx, dir, fmt.Sprint(rank, "-", i), []byte("data"))
					if rank > 0 {
						time.Sleep(45 * time.Millisecond)
					} else if began.Sub(start) > 600*time.Millisecond {
						longest = max(longest, time.Since(began))
					}
				}
				return err
			})
		}
		s.must(ranks.Wait())
		if longest < 15*time.Millisecond || longest > slow*30*time.Millisecond {
			r.violated("the busy mount waits up to %v for the turns of %d others", longest, slow)
		}
	})
}

// The holder of a slice looks numbered names up in advance. Other mounts create those names in
// their own turns, and it must then open their files.
func TestMountsAgreeOnPrefetchedNames(t *testing.T) {
	const mounts, files = 3, 700
	p := sharedDirPlan(mounts)
	p.RequestTime = 50 * time.Microsecond
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		dir := s.mounts[0].mkdir(cfs.RootIno, "shared")
		var inos [mounts][files]cfs.Ino
		var queued atomic.Int64
		var ranks errgroup.Group
		for rank, m := range s.mounts[:mounts] {
			ranks.Go(func() (err error) {
				ctx := within(settleTimeout)
				for i := 0; i < files && err == nil; i++ {
					name, start := fmt.Sprint(rank, "-", i), time.Now()
					if i%10 == 0 {
						name = fmt.Sprint("0-", i)
					}
					err = m.withFile(ctx, dir, name, os.O_WRONLY|os.O_CREATE, func(f openFile) error {
						a, err := f.Attr(ctx)
						inos[rank][i] = a.Ino
						return err
					})
					if rank > 0 && time.Since(start) < 6*p.RequestTime {
						queued.Add(1)
					}
				}
				return errors.Join(err, m.SyncDir(ctx, dir))
			})
		}
		s.must(ranks.Wait())
		for i := 0; i < files; i += 10 {
			if inos[1][i] != inos[0][i] || inos[2][i] != inos[0][i] {
				r.violated("the mounts opened 0-%d as inodes %d, %d and %d", i, inos[0][i], inos[1][i], inos[2][i])
			}
		}
		if queued.Load() < files {
			r.violated("only %d creates needed no request", queued.Load())
		}
	})
}
