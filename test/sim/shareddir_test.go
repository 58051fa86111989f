package sim

import (
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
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

// burst changes contested names and its own. It pauses after each change that a time slice would
// have queued, so that the leader finds slices to be faster. That excludes the create of a
// contested name, which is a claim.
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
		if claim := i < contestedNames && delta >= 0; !queued && !claim {
			time.Sleep(12 * time.Millisecond)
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
