package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/stripeio"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestWindow(t *testing.T) {
	w := newWindow(1)
	rng := rand.New(rand.NewPCG(1, 1))
	open := map[uint64]bool{}
	for range 10_000 {
		if rng.IntN(2) == 0 || len(open) == 0 {
			open[w.take()] = true
		} else {
			var all []uint64
			for n := range open {
				all = append(all, n)
			}
			slices.Sort(all)
			n := all[rng.IntN(len(all))]
			w.settle(n)
			w.settle(n) // twice is once
			delete(open, n)
		}
		want := w.next
		for n := range open {
			want = min(want, n)
		}
		if got := w.lowest(); got != want {
			t.Fatalf("lowest is %d, want %d", got, want)
		}
	}
	for n := range open {
		w.settle(n)
	}
	if w.lowest() != w.next || len(w.settled) != 0 {
		t.Errorf("lowest %d, next %d, %d remembered", w.lowest(), w.next, len(w.settled))
	}
}

func TestWindowBound(t *testing.T) { synctest.Test(t, testWindowBound) }

func testWindowBound(t *testing.T) {
	w := newWindow(1)
	for range 4 {
		if _, err := w.takeWithin(t.Context(), 4); err != nil {
			t.Fatal(err)
		}
	}
	w.settle(2)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := w.takeWithin(ctx, 4)
	wantKind(t, err, cfs.Timeout)
	got := make(chan uint64)
	go func() {
		n, _ := w.takeWithin(t.Context(), 4)
		got <- n
	}()
	w.settle(1)
	if n := <-got; n != 5 {
		t.Errorf("took %d, want 5", n)
	}
}

func TestCut(t *testing.T) {
	for _, c := range []struct {
		in       []span
		off, end uint64
		want     []span
	}{
		{[]span{{0, 10}}, 3, 5, []span{{0, 3}, {5, 10}}},
		{[]span{{0, 10}}, 0, 10, nil},
		{[]span{{0, 10}}, 0, 4, []span{{4, 10}}},
		{[]span{{0, 10}}, 6, 20, []span{{0, 6}}},
		{[]span{{0, 10}}, 10, 20, []span{{0, 10}}},
		{[]span{{5, 10}}, 0, 5, []span{{5, 10}}},
		{[]span{{0, 4}, {6, 10}}, 2, 8, []span{{0, 2}, {8, 10}}},
	} {
		if got := cut(c.in, c.off, c.end); !slices.Equal(got, c.want) {
			t.Errorf("%v without [%d, %d): %v, want %v", c.in, c.off, c.end, got, c.want)
		}
	}
}

func TestChunk(t *testing.T) {
	k := &chunk{off: 100, slab: &slab{0, make([]byte, slabSizes[0]+stripeio.Padding)}}
	k.fill([]byte("abcdef"), 100)
	k.fill([]byte("XY"), 104)
	k.fill([]byte("Z"), 106)
	if string(k.data()) != "abcdXYZ" || k.end() != 107 {
		t.Errorf("%q to %d", k.data(), k.end())
	}
	for _, c := range []struct {
		off   uint64
		limit int
		want  bool
	}{{99, 100, false}, {100, 100, true}, {107, 100, true}, {108, 100, false}, {107, 7, false}, {106, 7, true}} {
		if got := k.takes(c.off, c.limit); got != c.want {
			t.Errorf("takes %d within %d: %v", c.off, c.limit, got)
		}
	}
	if !k.overlaps(106, 200) || k.overlaps(107, 200) || k.overlaps(0, 100) || !k.overlaps(0, 101) {
		t.Error("overlaps")
	}
	if got := k.room(103); got != slabSizes[0]-3 {
		t.Errorf("room %d", got)
	}
	k.state = chunkSealed
	if k.takes(100, 100) {
		t.Error("a sealed chunk takes writes")
	}
	s := &session{stripes: newWindow(1)}
	both := &shared{sess: s, stripes: []uint64{s.stripes.take(), s.stripes.take(), s.stripes.take()}}
	both.chunks.Store(2)
	other := &chunk{shared: both}
	k.shared = both
	k.settle()
	k.settle()
	if s.stripes.lowest() != 1 {
		t.Errorf("floor %d while a chunk has its bytes in the stripes", s.stripes.lowest())
	}
	other.settle()
	if s.stripes.lowest() != 4 {
		t.Errorf("floor %d after all is settled", s.stripes.lowest())
	}
}

func TestCache(t *testing.T) {
	c := newCache()
	g := grant{era: 1}
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 10, Size: 1}, g)
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 9, Size: 2}, g)
	if got, ok := c.attr(5, 1); !ok || got.Size != 1 {
		t.Errorf("an older answer won: %+v", got)
	}
	if _, ok := c.attr(5, 2); ok {
		t.Error("attributes of another era")
	}
	c.putAttr(&cfs.Attr{}, g)
	c.putAttr(&cfs.Attr{Ino: 6, Gen: 1}, grant{})
	for _, i := range []cfs.Ino{0, 6} {
		if _, ok := c.attr(i, 0); ok {
			t.Errorf("attributes of %d without a lease", i)
		}
	}
	c.recallAttr(5)
	if _, ok := c.attr(5, 1); ok {
		t.Error("recalled attributes")
	}
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 11}, g)
	if _, ok := c.attr(5, 1); ok {
		t.Error("an answer that a recall has overtaken is kept")
	}
	g.asked = c.seq.Load()
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 11}, g)
	if _, ok := c.attr(5, 1); !ok {
		t.Error("an answer from after the recall is not kept")
	}
	c.putName(1, "a", 5, 10, g)
	c.putName(1, "a", 0, 9, g)
	if i, ok, _ := c.name(1, "a", 1); !ok || i != 5 {
		t.Errorf("name: %d, %v", i, ok)
	}
	c.putName(1, "a", 0, 11, g)
	if i, ok, _ := c.name(1, "a", 1); !ok || i != 0 {
		t.Errorf("negative: %d, %v", i, ok)
	}
	c.recallName(1, "a")
	c.putName(1, "a", 8, 12, g)
	if _, ok, _ := c.name(1, "a", 1); ok {
		t.Error("a late answer brought a recalled name back")
	}
}

// TestCacheDuringChanges: what a command of ours changes is no answer while it is on its way, nor is
// what was asked for meanwhile.
func TestCacheDuringChanges(t *testing.T) {
	c := newCache()
	g := grant{era: 1}
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 10}, g)
	c.putName(1, "a", 5, 10, g)
	ops := []cfs.Op{{Kind: cfs.OpUnlink, Dir: 1, Name: "a"}}
	ch := c.begin(g, ops, func(cfs.Ino, string) (cfs.Ino, bool) { return 5, true })
	if _, ok := c.attr(5, 1); ok {
		t.Error("attributes that are being changed")
	}
	if _, ok, _ := c.name(1, "a", 1); ok {
		t.Error("a name that is being changed")
	}
	late := grant{era: 1, asked: c.seq.Load()}
	ch.end([]cfs.Result{{Attr: cfs.Attr{Ino: 5, Gen: 12, Nlink: 1}, Dir: cfs.Attr{Ino: 1, Gen: 11}}}, false)
	if a, ok := c.attr(5, 1); !ok || a.Gen != 12 {
		t.Errorf("the lease of before does not stay through our own change: %+v, %v", a, ok)
	}
	if i, ok, _ := c.name(1, "a", 1); !ok || i != 0 {
		t.Errorf("after the unlink: %d, %v", i, ok)
	}
	c.putName(1, "b", 7, 11, late)
	c.putAttr(&cfs.Attr{Ino: 1, Gen: 10}, late)
	if _, ok := c.attr(1, 1); ok {
		t.Error("an answer from before the change is kept")
	}
	ch = c.begin(grant{era: 1, asked: c.seq.Load()}, ops, func(cfs.Ino, string) (cfs.Ino, bool) { return 0, false })
	if _, ok := c.attr(5, 1); ok {
		t.Error("an attribute is an answer while it is not known what is being unlinked")
	}
	ch.end(nil, false)
	if _, ok := c.attr(5, 1); !ok {
		t.Error("a refused command has changed something")
	}
	ch = c.begin(grant{era: 1, asked: c.seq.Load()}, ops, func(cfs.Ino, string) (cfs.Ino, bool) { return 5, true })
	ch.void()
	if _, ok := c.attr(5, 1); ok {
		t.Error("what may have been changed is an answer")
	}
	if c.blind.Load() != 0 {
		t.Error("a mark is left")
	}
}

func TestListings(t *testing.T) {
	c := newCache()
	c.keepListing(7, 1, map[string]listed{}, grant{})
	if _, ok := c.listed(7, "a", 1, false); ok {
		t.Error("a listing without a lease answers for a directory that is not owned")
	}
	if i, ok := c.listed(7, "a", 1, true); !ok || i != 0 {
		t.Error("a new directory is empty")
	}
	know := func(cfs.Ino, string) (cfs.Ino, bool) { return 0, true }
	create := c.begin(grant{}, []cfs.Op{{Kind: cfs.OpCreate, Dir: 7, Name: "a"}}, know)
	unlink := c.begin(grant{}, []cfs.Op{{Kind: cfs.OpUnlink, Dir: 7, Name: "a"}}, know)
	unlink.end([]cfs.Result{{Attr: cfs.Attr{Ino: 9, Gen: 6}, Dir: cfs.Attr{Ino: 7, Gen: 6}}}, false) // overtakes the reply to the create
	create.end([]cfs.Result{{Attr: cfs.Attr{Ino: 9, Gen: 5}, Dir: cfs.Attr{Ino: 7, Gen: 5}}}, false)
	if i, ok := c.listed(7, "a", 1, true); !ok || i != 0 {
		t.Errorf("a reply that came late won: %d, %v", i, ok)
	}
	if n := c.names.Load(); n != 0 {
		t.Errorf("%d names are counted", n)
	}
	c.begin(grant{}, []cfs.Op{{Kind: cfs.OpCreate, Dir: 7, Name: "b"}}, know).
		end([]cfs.Result{{Attr: cfs.Attr{Ino: 10, Gen: 7, Mode: cfs.ModeRegular}, Dir: cfs.Attr{Ino: 7, Gen: 7}}}, false)
	if p, _ := c.entries(7, 1, true, maxMade); p == nil || len(p.entries) != 1 || p.entries[0].Name != "b" || p.entries[0].Ino != 10 {
		t.Errorf("entries %+v", p)
	}
	g := grant{era: 1, asked: c.seq.Load()}
	c.keepListing(8, 1, map[string]listed{"x": {ino: 3}}, g)
	if i, ok := c.listed(8, "x", 1, false); !ok || i != 3 {
		t.Errorf("a leased listing: %d, %v", i, ok)
	}
	c.recallList(8)
	c.keepListing(8, 1, map[string]listed{}, g)
	if _, ok := c.listed(8, "x", 1, false); ok {
		t.Error("a listing from before its recall is kept")
	}
	for i := range cfs.Ino(3 * cacheShards * maxListings) {
		c.keepListing(1000+i, 1, map[string]listed{"x": {}}, grant{asked: c.seq.Load()})
	}
	kept := 0
	for i := range c.shard {
		kept += len(c.shard[i].listings)
	}
	if kept > cacheShards*maxListings || c.names.Load() > int64(kept) {
		t.Errorf("%d listings with %d names", kept, c.names.Load())
	}
	long := map[string]listed{}
	for i := range 10_000 {
		long[fmt.Sprint(i)] = listed{ino: 3}
	}
	for i := range cfs.Ino(3 * maxListedAll / 10_000) {
		c.keepListing(1_000_000+i, 1, long, grant{era: 1, asked: c.seq.Load()})
	}
	if n := c.names.Load(); n > maxListedAll || n < maxListedAll/2 {
		t.Errorf("%d names are kept, at most %d may be", n, maxListedAll)
	}
	c.keepListing(9, 1, map[string]listed{}, grant{asked: c.seq.Load()})
	if _, ok := c.listed(9, "a", 1, true); !ok {
		t.Error("a new directory is not known where many others are")
	}
}

func TestCacheIsBounded(t *testing.T) {
	testkit.Bulk(t)
	c := newCache()
	for i := range cfs.Ino(4 * maxCached * cacheShards) {
		c.putAttr(&cfs.Attr{Ino: i + 1, Gen: 1}, grant{era: 1})
		if i%1000 != 0 {
			continue
		}
		if _, ok := c.attr(1, 1); !ok { // in use: it stays
			t.Fatalf("the attributes in use went after %d others", i)
		}
	}
	for i := range c.shard {
		if n := len(c.shard[i].attrs.young) + len(c.shard[i].attrs.old); n > 2*maxCached {
			t.Errorf("%d entries", n)
		}
	}
	if _, ok := c.attr(2, 1); ok {
		t.Error("the oldest is still there")
	}
}

func TestMemoryWaits(t *testing.T) { synctest.Test(t, testMemoryWaits) }

func testMemoryWaits(t *testing.T) {
	m := newMemory(MinMemoryBytes)
	var all []*slab
	for range 8 {
		s, err := m.get(t.Context(), 4<<20)
		must(t, err)
		all = append(all, s)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := m.get(ctx, 1)
	wantKind(t, err, cfs.Timeout)
	select {
	case <-m.pressure:
	default:
		t.Error("no pressure was signalled")
	}
	go m.put(all[0])
	s, err := m.get(t.Context(), 17<<10)
	must(t, err)
	if s.size() != 128<<10 || len(s.b) != s.size()+stripeio.Padding {
		t.Errorf("slab of %d, %d", s.size(), len(s.b))
	}
	m.put(s)
	m.put(nil)
	for _, s := range all[1:] {
		m.put(s)
	}
	if m.used != 0 {
		t.Errorf("%d in use", m.used)
	}
}

func TestStatsRegister(t *testing.T) {
	reg := prometheus.NewRegistry()
	var s Stats
	s.Register(reg)
	s.stripes.CRCFailures.Add(3)
	got, err := reg.Gather()
	must(t, err)
	for _, f := range got {
		if f.GetName() == "claudefs_client_crc_failures_total" && f.Metric[0].Counter.GetValue() == 3 {
			return
		}
	}
	t.Errorf("not among %d metrics", len(got))
}

// allocs counts what fn allocates, once warm.
func allocs(t *testing.T, fn func()) float64 {
	t.Helper()
	if invariants.Race {
		t.Skip("the race detector allocates on its own")
	}
	return testing.AllocsPerRun(200, fn)
}

func TestAllocCache(t *testing.T) {
	c := newCache()
	g := grant{era: 1}
	a := cfs.Attr{Ino: 5, Gen: 1}
	c.putAttr(&a, g)
	c.putName(1, "a", 5, 1, g)
	if n := allocs(t, func() { c.attr(5, 1); c.name(1, "a", 1); c.putAttr(&a, g) }); n != 0 {
		t.Errorf("a hit of the cache allocates %v times", n)
	}
}

// Opens that follow no order ask for nothing but what is opened.
func TestOpensAtRandom(t *testing.T) { synctest.Test(t, testOpensAtRandom) }

func testOpensAtRandom(t *testing.T) {
	var f followers
	var entries []cfs.Dirent
	for i := range cfs.Ino(1000) {
		entries = append(entries, cfs.Dirent{Ino: 1 + i, Mode: cfs.ModeRegular})
	}
	f.listed(entries)
	for i := range cfs.Ino(100) {
		if next := f.after(1 + i*509%1000); len(next) > 0 {
			t.Fatalf("after open %d of a file elsewhere %d are opened ahead", i, len(next))
		}
	}
	if next := f.after(5000); next != nil {
		t.Errorf("%d come after a file that was never listed", len(next))
	}
}

// A recall ends that the leader believes an inode to be open here, though its attributes are leased again.
func TestRecallEndsOpened(t *testing.T) { synctest.Test(t, testRecallEndsOpened) }

func testRecallEndsOpened(t *testing.T) {
	c := newCache()
	ask := func() grant { return grant{era: 1, asked: c.seq.Load()} }
	late := ask()
	c.putOpened(5, cachedOpen{gen: 7, grant: ask()})
	if o, ok := c.openedAt(5, 1); !ok || o.gen != 7 {
		t.Fatalf("%+v, %v", o, ok)
	}
	if _, ok := c.openedAt(5, 2); ok {
		t.Error("it is known in another era")
	}
	c.recallAttr(5)
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 7}, ask())
	if _, ok := c.openedAt(5, 1); ok {
		t.Error("it is known after its recall")
	}
	c.putOpened(5, cachedOpen{gen: 7, grant: late})
	if _, ok := c.openedAt(5, 1); ok {
		t.Error("an answer from before the recall is kept")
	}
	rows := []cfs.Extent{{Kind: cfs.ExtentInline, Inline: make([]byte, cfs.MaxInline)}}
	for i := range cfs.Ino(10_000) {
		c.putOpened(i+1, cachedOpen{rows: rows, grant: ask()})
	}
	for i := range c.shard {
		n := uint64(0)
		for _, o := range c.shard[i].opened.young {
			n += inlineOf(o.rows)
		}
		if n > maxOpenedBytes {
			t.Errorf("%d bytes of files in a shard", n)
		}
	}
}

func TestAllocationIsBounded(t *testing.T) {
	a := allocation{known: true}
	for i := range uint64(maxAllocatedRanges) {
		a.add(2*i, 2*i+1)
	}
	if !a.known || a.bytes != maxAllocatedRanges {
		t.Fatalf("at the limit: known %v, %d bytes", a.known, a.bytes)
	}
	if a.add(1<<20, 1<<21); a.known || a.ranges != nil {
		t.Errorf("above the limit: known %v, %d ranges", a.known, len(a.ranges))
	}
}

// Who waits for names often comes again: the next command waits a little for those whom the last one has let go, and for nobody else.
func TestWaitersComeAgain(t *testing.T) { synctest.Test(t, testWaitersComeAgain) }

func testWaitersComeAgain(t *testing.T) {
	b := newBehind(true)
	push := func(wait bool) {
		b.next++
		b.queue = append(b.queue, &pending{num: b.next})
		if wait {
			b.expedite(b.next)
		}
	}
	waits := func() bool { return b.growFor(time.Now()) > 0 }
	push(true)
	if waits() {
		t.Fatal("a command waits though nobody has been let go")
	}
	if len(b.take()) != 1 {
		t.Fatal("nothing is sent")
	}
	push(true) // while that is on its way
	push(true)
	b.began = b.began.Add(-time.Hour) // it took long
	b.ended(1)
	if !waits() {
		t.Error("the third is not waited for")
	}
	push(true)
	if waits() {
		t.Error("a command waits though all are there")
	}
	if len(b.take()) != 3 {
		t.Fatal("not all are sent")
	}
	b.ended(3)
	push(true)
	b.rejoin = time.Now()
	if waits() {
		t.Error("who does not come is waited for")
	}
	if len(b.take()) != 1 {
		t.Fatal("nothing is sent")
	}
	b.ended(1)
	push(false)
	if b.growFor(time.Now().Add(gatherFor)) < gatherFor/2 {
		t.Error("what nobody waits for does not wait for more")
	}
}

func TestExtentRunsAreBounded(t *testing.T) {
	var runs extentRuns
	n := new(inode)
	for i := range uint64(2 * maxRuns) {
		runs.add(n, extentCache{valid: true, era: 1, lo: i, hi: i + 1})
	}
	latest := extentCache{valid: true, era: 1}
	if _, ok := runs.find(n, &latest, maxRuns-1); ok {
		t.Error("an old run was not evicted")
	}
	if _, ok := runs.find(n, &latest, maxRuns); !ok {
		t.Error("a recent run was evicted")
	}
	for _, other := range []extentCache{{era: 1}, {valid: true, era: 2}, {valid: true, era: 1, version: 1}} {
		if _, ok := runs.find(n, &other, maxRuns); ok {
			t.Errorf("a run was used although the latest is %+v", other)
		}
	}
}

// TestAcknowledgementsWithoutRoom are made again when they are asked for again.
func TestAcknowledgementsWithoutRoom(t *testing.T) {
	l := newLeases(nil)
	l.begin(1, 1)
	l.acks = make([]*wirepb.Ack, maxAcks)
	for range 2 {
		if !l.claim(1, 7) {
			t.Fatal("not served again")
		}
		l.acknowledge(1, &wirepb.Ack{Id: 7})
	}
}

func TestRestripePace(t *testing.T) { synctest.Test(t, testRestripePace) }

func testRestripePace(t *testing.T) {
	p := newPace(1000, nil)
	must(t, p.take(t.Context(), 10_000_000))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantKind(t, p.take(ctx, 1), cfs.Timeout) // ten thousand seconds are not over
	start := time.Now()
	p = newPace(1<<20, nil)
	for range 5 {
		must(t, p.take(t.Context(), 64<<10))
	}
	if took := time.Since(start); took < 200*time.Millisecond {
		t.Errorf("256 KiB before the last at 1 MiB/s took %v", took)
	}
	free := &pace{}
	for range 1000 {
		must(t, free.take(t.Context(), 1<<40))
	}
}

func FuzzSavedSession(f *testing.F) {
	f.Add([]byte(`{"Version":1,"Session":2,"NextSeq":3,"NextStripe":4,"Inos":[[5,6]],"Inodes":[{"Ino":7,"Open":true}],` +
		`"Locks":[{"Ino":7,"Ranges":[{"Start":1}]}],"LostNames":{"7":{"Kind":3,"Text":"lost"}}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		st, err := decodeSavedSession(b)
		if err != nil {
			return
		}
		encoded, err := st.encode()
		must(t, err)
		again, err := decodeSavedSession(encoded)
		must(t, err)
		if twice, _ := again.encode(); !bytes.Equal(twice, encoded) {
			t.Errorf("%s became %s", encoded, twice)
		}
	})
}

// dirents are directories as a listing has them.
func dirents(inos ...cfs.Ino) (all []cfs.Dirent) {
	for _, i := range inos {
		all = append(all, cfs.Dirent{Name: fmt.Sprint(i), Ino: i, Mode: cfs.ModeDir})
	}
	return append(all, cfs.Dirent{Name: "file", Ino: 1 << 40, Mode: cfs.ModeRegular})
}

func TestWalkOrder(t *testing.T) {
	tree := map[cfs.Ino][]cfs.Dirent{
		1: dirents(2, 3, 4), 2: dirents(5, 6), 3: dirents(), 4: dirents(7), 5: dirents(), 6: dirents(8), 7: dirents(), 8: dirents(),
	}
	order := []cfs.Ino{1, 2, 5, 6, 8, 3, 4, 7}
	var w walks
	ahead := map[cfs.Ino]bool{}
	for at, dir := range order {
		first, turn := w.listed(dir, tree[dir])
		if turn != 0 != (at > 0) {
			t.Fatalf("directory %d: its turn: %v", dir, turn)
		}
		if at == 0 {
			continue
		}
		for next := w.next(turn, dir, first); next != 0; next = w.next(turn, dir, first) {
			if ahead[next] {
				t.Errorf("directory %d is listed ahead twice", next)
			}
			ahead[next] = true
			w.end(next, tree[next])
		}
		for _, i := range order[at+1 : min(at+1+maxStride, len(order))] {
			if !ahead[i] {
				t.Errorf("after directory %d directory %d is not listed ahead", dir, i)
			}
		}
	}
	for _, dir := range []cfs.Ino{7, 3, 6, 2} {
		if _, turn := w.listed(dir, tree[dir]); turn != 0 {
			t.Errorf("directory %d is listed in no order, and it was its turn", dir)
		}
	}
	if len(w.listing) != 0 {
		t.Errorf("%v are left", w.listing)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t testing.TB, err error, k cfs.Kind) {
	t.Helper()
	if !errors.Is(err, k) {
		t.Fatalf("error %v, want %v", err, k)
	}
}
