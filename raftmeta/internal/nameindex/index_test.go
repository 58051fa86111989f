package nameindex

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/casefold"
	"github.com/claudefs/claudefs/internal/testkit"
)

// namespace is a set of directories with an index. It lists three names at a time.
type namespace struct {
	*Index
	t *testing.T

	mu        sync.Mutex
	entries   map[cfs.Ino]map[string]bool
	listings  int
	afterPage func() error // if set, runs between reading a page and returning it
}

func newNamespace(t *testing.T, maxBytes int) *namespace {
	n := &namespace{t: t, entries: map[cfs.Ino]map[string]bool{}}
	n.Index = New(Config{MaxBytes: maxBytes, List: n.page})
	return n
}

func (n *namespace) page(dir cfs.Ino, after string) (names []string, more bool, err error) {
	n.mu.Lock()
	if after == "" {
		n.listings++
	}
	names = slices.DeleteFunc(slices.Sorted(maps.Keys(n.entries[dir])), func(s string) bool { return s <= after })
	n.mu.Unlock()
	if n.afterPage != nil {
		err = n.afterPage()
	}
	return names[:min(len(names), 3)], len(names) > 3, err
}

func (n *namespace) change(dir cfs.Ino, name string, removed bool) {
	err := n.Commit([]Change{{dir, name, removed}}, func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.entries[dir] == nil {
			n.entries[dir] = map[string]bool{}
		}
		if n.entries[dir][name] = true; removed {
			delete(n.entries[dir], name)
		}
		return nil
	})
	if err != nil {
		n.t.Error(err)
	}
}

func (n *namespace) fill(dir cfs.Ino, count int) {
	for i := range count {
		n.change(dir, fmt.Sprintf("File%04d", i), false)
	}
}

// check compares a lookup with a search of the directory.
func (n *namespace) check(dir Dir, name string) {
	n.t.Helper()
	got, err := n.Lookup(n.t.Context(), dir, name)
	n.mu.Lock()
	defer n.mu.Unlock()
	want := slices.DeleteFunc(slices.Sorted(maps.Keys(n.entries[dir.Ino])), func(s string) bool { return !casefold.Equal(s, name) })
	if err != nil || !slices.Equal(got, want) {
		n.t.Errorf("lookup of %q in %v: %q, error %v; want %q", name, dir, got, err, want)
	}
}

func (n *namespace) wantListings(want int) {
	n.t.Helper()
	if n.listings != want {
		n.t.Errorf("%d listings, want %d", n.listings, want)
	}
}

// checkBytes recomputes the memory accounting.
func (n *namespace) checkBytes() {
	n.t.Helper()
	want := len(n.dirs) * dirOverhead
	for _, d := range n.dirs {
		for _, joined := range d.names {
			for _, name := range split(joined) {
				want += nameOverhead + len(name)
			}
		}
	}
	if n.bytes != want || want > n.cfg.MaxBytes {
		n.t.Errorf("%d bytes are accounted and %d are used; the limit is %d", n.bytes, want, n.cfg.MaxBytes)
	}
}

func TestRandomChangesDuringListingsAndEvictions(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		n := newNamespace(t, 8000)
		dir := func() cfs.Ino { return cfs.Ino(1 + r.IntN(4)) }
		name := func() string { return string("aAbBcC"[r.IntN(6)]) + string("aAbBcC"[r.IntN(6)]) }
		n.afterPage = func() error {
			for range r.IntN(8) {
				n.change(dir(), name(), r.IntN(3) == 0)
			}
			return nil
		}
		for range 200 {
			n.change(dir(), name(), r.IntN(3) == 0)
			n.check(Dir{Ino: dir()}, name())
			n.checkBytes()
		}
	}
}

func TestDirectoryIsListedOnce(t *testing.T) {
	n := newNamespace(t, 1<<20)
	n.fill(1, 20)
	for i := range 20 {
		n.check(Dir{Ino: 1}, fmt.Sprint("NEW", i))
		n.change(1, fmt.Sprint("new", i), false)
		n.change(1, fmt.Sprintf("File%04d", i), true)
		n.check(Dir{Ino: 1}, fmt.Sprint("NEW", i))
	}
	n.wantListings(1)
}

func TestFailedCommitChangesNothing(t *testing.T) {
	n := newNamespace(t, 1<<20)
	n.check(Dir{Ino: 1}, "a")
	if err := n.Commit([]Change{{Dir: 1, Name: "a"}}, func() error { return cfs.IO }); !errors.Is(err, cfs.IO) {
		t.Errorf("got %v, want the commit's error", err)
	}
	n.check(Dir{Ino: 1}, "a")
}

func TestLeastRecentlyUsedIsEvicted(t *testing.T) {
	n := newNamespace(t, 2*(dirOverhead+10*(nameOverhead+8)))
	for _, dir := range []cfs.Ino{1, 2, 1, 3} {
		n.fill(dir, 10)
		n.check(Dir{Ino: dir}, "file0007")
	}
	if !n.Has(1) || n.Has(2) || !n.Has(3) {
		t.Errorf("indexed: %v, want directories 1 and 3", slices.Collect(maps.Keys(n.dirs)))
	}
}

func TestEmptiedDirectoryIsDropped(t *testing.T) {
	n := newNamespace(t, 1<<20)
	n.fill(1, 10)
	n.check(Dir{Ino: 1}, "x")
	for name := range maps.Clone(n.entries[1]) {
		n.change(1, name, true)
	}
	if n.Has(1) || n.bytes != 0 {
		t.Errorf("the index still holds %d bytes", n.bytes)
	}
}

func TestNewerVersionIsListedAgain(t *testing.T) {
	n := newNamespace(t, 1<<20)
	n.check(Dir{1, 5}, "a")
	n.entries[1] = map[string]bool{"A": true}
	n.check(Dir{1, 6}, "a")
	n.check(Dir{1, 5}, "a")
	n.wantListings(2)
}

func TestDirectoryOverALimitIsRefused(t *testing.T) {
	for cause, fill := range map[string]func(*namespace){
		"needs more than": func(n *namespace) { n.fill(1, 400) },
		"differ only in case": func(n *namespace) {
			for i := range maxSpellings + 1 {
				n.change(1, strings.NewReplacer("0", "a", "1", "A").Replace(fmt.Sprintf("%09b", i)), false)
			}
		},
	} {
		for _, indexedFirst := range []bool{false, true} {
			n := newNamespace(t, 20000)
			if indexedFirst {
				n.check(Dir{Ino: 1}, "x")
			}
			fill(n)
			for range 2 {
				if _, err := n.Lookup(t.Context(), Dir{Ino: 1}, "x"); !errors.Is(err, cfs.Unsupported) || !strings.Contains(err.Error(), cause) {
					t.Errorf("got %v, want %q", err, cause)
				}
			}
			n.wantListings(1)
			n.checkBytes()

			clear(n.entries[1])
			n.dirs[1].failed = n.dirs[1].failed.Add(-retryRefused)
			n.check(Dir{Ino: 1}, "x")
		}
	}
}

func TestFailedListingIsRepeated(t *testing.T) {
	n := newNamespace(t, 1<<20)
	n.fill(1, 10)
	n.afterPage = func() error { return cfs.Stale }
	if _, err := n.Lookup(t.Context(), Dir{Ino: 1}, "x"); !errors.Is(err, cfs.Stale) {
		t.Errorf("got %v, want the listing's error", err)
	}
	n.afterPage = nil
	n.check(Dir{Ino: 1}, "file0009")
	n.checkBytes()
}

func TestLookupsShareAListingThatOutlivesItsCaller(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := newNamespace(t, 1<<20)
		n.fill(1, 10)
		resume := make(chan struct{})
		n.afterPage = func() error {
			<-resume
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := n.Lookup(ctx, Dir{Ino: 1}, "x"); !errors.Is(err, context.Canceled) {
				t.Errorf("the canceled lookup returns %v", err)
			}
		})
		synctest.Wait()
		wg.Go(func() { n.check(Dir{Ino: 1}, "file0009") })
		synctest.Wait()
		cancel()
		close(resume)
		wg.Wait()
		n.wantListings(1)
	})
}
