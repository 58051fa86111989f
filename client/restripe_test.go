package client_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

const testWindow = 4 << 20

// restripe rewrites the window that off is in.
func restripe(t testing.TB, c *client.Client, i cfs.Ino, off uint64) (uint64, error) {
	t.Helper()
	off -= off % testWindow
	return client.RestripeWindow(t.Context(), c, cfs.Window{Ino: i, Off: off, End: off + testWindow})
}

func mustRestripe(t testing.TB, c *client.Client, i cfs.Ino, off, want uint64) {
	t.Helper()
	if n, err := restripe(t, c, i, off); err != nil || n != want {
		t.Fatalf("the window at %d: %d bytes, %v; want %d", off, n, err, want)
	}
}

// overwritten is a file of one stripe with n blocks written over it.
func overwritten(t testing.TB, c *client.Client, name string, n int) (cfs.Ino, []byte) {
	t.Helper()
	data := randomBytes(uint64(n), testWindow)
	f := create(t, c, name)
	writeIn(t, f, data, 0, 1<<20)
	must(t, f.Sync(t.Context()))
	for i := range n {
		at := (1 + 2*rand.IntN(testWindow/cfs.BlockSize/2)) * cfs.BlockSize // what corruptShard changes, the middle of a shard, stays
		copy(data[at:], randomBytes(uint64(i), cfs.BlockSize))
		write(t, f, data[at:at+cfs.BlockSize], uint64(at))
	}
	must(t, f.Sync(t.Context()))
	must(t, f.Close(t.Context()))
	return inoOf(f), data
}

// inlineRows makes an inline row of each n bytes of a file, gap bytes apart.
func (cl *cluster) inlineRows(i cfs.Ino, rows, n, gap int) (data []byte) {
	cl.t.Helper()
	data = make([]byte, rows*(n+gap)-gap)
	for first := 0; first < rows; first += 256 {
		op := cfs.Op{Kind: cfs.OpWrite, Ino: i}
		for r := first; r < min(first+256, rows); r++ {
			at := r * (n + gap)
			copy(data[at:], randomBytes(uint64(r), n))
			op.Extents = append(op.Extents, cfs.Extent{Off: uint64(at), Len: uint64(n), Kind: cfs.ExtentInline, Inline: data[at : at+n]})
		}
		cl.apply(op)
	}
	return data
}

// inStripe finds the rows of a window in one stripe of a geometry that holds n bytes.
func (cl *cluster) inStripe(i cfs.Ino, off uint64, g cfs.Geometry, n, rows int) {
	cl.t.Helper()
	var met []cfs.Extent
	for _, x := range cl.extents(i) {
		if x.Off < off-off%testWindow+testWindow && x.End() > off-off%testWindow && x.Kind != cfs.ExtentUnwritten {
			met = append(met, x)
		}
	}
	if len(met) != rows {
		cl.t.Fatalf("%d rows, want %d", len(met), rows)
	}
	for _, x := range met {
		if x.Kind != cfs.ExtentStripe || x.Stripe != met[0].Stripe || cl.group(x.PG).Geometry != g || x.StripeLen != uint32(n) {
			cl.t.Fatalf("%+v is not in one stripe of %v with %d bytes", x, g, n)
		}
	}
}

// swaps calls fn, the first time, before a swap is applied.
func (cl *cluster) swaps(fn func(cmd *cfs.Command)) {
	var once atomic.Bool
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpSwap && once.CompareAndSwap(false, true) {
			fn(cmd)
		}
	})
}

func TestRestripeOverwrites(t *testing.T) { inBubble(t, testRestripeOverwrites) }

func testRestripeOverwrites(t *testing.T) {
	testkit.Bulk(t)
	cl := newCluster(t, sixDevices).withoutHooks()
	c, r := cl.mount(t), cl.mount(t)
	ino, data := overwritten(t, c, "f", 1000)
	if n := len(cl.extents(ino)); n < 400 {
		t.Fatalf("%d rows after 1000 overwrites", n)
	}
	before := cl.attr(ino)
	mustRestripe(t, r, ino, 0, testWindow)
	cl.inStripe(ino, 0, cfs.Geo4p2, testWindow, 1)
	after := cl.attr(ino)
	if after.Gen <= before.Gen {
		t.Errorf("generation %d after %d: nobody learns of the new extents", after.Gen, before.Gen)
	}
	after.Owner = before.Owner // which was asked to let go
	if after.ContentVersion() != before.ContentVersion() {
		t.Errorf("content version %d after %d: every mount drops its pages", after.ContentVersion(), before.ContentVersion())
	}
	if after.Gen, after.ContentGen = before.Gen, before.ContentGen; after != before {
		t.Errorf("the attributes are\n%+v, before\n%+v", after, before)
	}
	mustRestripe(t, r, ino, 0, 0) // what is good stays
	check(t, c, "f", data)
	cl.checkStripes(t, r)
}

// TestRestripeManyRows: more rows than one command can name.
func TestRestripeManyRows(t *testing.T) {
	testkit.Bulk(t)
	testkit.Slow(t)
	for _, c := range []struct{ rows, bytes, gap, after int }{
		{2500, 100, 0, 1},   // one run: each command replaces what the one before it has made, too
		{600, 150, 40, 600}, // one row for each run, all in the same stripe
		{1200, 2000, 0, 1},
	} {
		runInBubble(t, fmt.Sprint(c.rows, "x", c.bytes, "+", c.gap), func(t *testing.T) {
			cl := newCluster(t, sixDevices)
			m := cl.mount(t)
			ino := put(t, m, "f", nil)
			data := cl.inlineRows(ino, c.rows, c.bytes, c.gap)
			var commands atomic.Int64
			cl.beforeCommand.set(func(cmd *cfs.Command) {
				if cmd.Ops[0].Kind == cfs.OpSwap {
					commands.Add(1)
				}
			})
			mustRestripe(t, m, ino, 0, uint64(c.rows*c.bytes))
			if n := commands.Load(); n < 2 || n > 4 {
				t.Errorf("%d commands", n)
			}
			cl.inStripe(ino, 0, cfs.Geo4p2, c.rows*c.bytes, c.after)
			mustRestripe(t, m, ino, 0, 0)
			check(t, m, "f", data)
			cl.checkStripes(t, m)
		})
	}
}

// TestRestripeRowBound: what lies beyond the bound on rows comes again.
func TestRestripeRowBound(t *testing.T) { inBubble(t, testRestripeRowBound) }

func testRestripeRowBound(t *testing.T) {
	testkit.Bulk(t)
	cl := newCluster(t, sixDevices).withoutHooks()
	c := cl.mount(t)
	ino := put(t, c, "f", nil)
	data := cl.inlineRows(ino, client.MaxWindowRows+2000, 5, 0)
	var sum uint64
	for range 3 {
		n, err := restripe(t, c, ino, 0)
		must(t, err)
		sum += n
		if sum >= uint64(len(data)) {
			break
		}
	}
	check(t, c, "f", data)
	if rows := len(cl.extents(ino)); rows > 2 {
		t.Errorf("%d rows are left", rows)
	}
	cl.checkStripes(t, c)
}

func TestRestripeHoles(t *testing.T) { inBubble(t, testRestripeHoles) }

func testRestripeHoles(t *testing.T) {
	cl := newCluster(t, sixDevices).withoutHooks()
	c := cl.mount(t)
	f := create(t, c, "f")
	for i := range 40 { // data, hole, data after data, unwritten
		at := uint64(i) * 60_000
		write(t, f, randomBytes(uint64(i), 7000), at)
		write(t, f, randomBytes(uint64(i)+1, 3333), at+10_000)
		must(t, f.Sync(t.Context()))
		must(t, f.Allocate(t.Context(), unix.FALLOC_FL_KEEP_SIZE, at+20_000, 5000))
	}
	must(t, f.Allocate(t.Context(), unix.FALLOC_FL_KEEP_SIZE, 3<<20, 1<<20))
	data := readAll(t, f, 1<<20)
	kinds := func() (s []string) {
		for _, x := range cl.extents(inoOf(f)) {
			s = append(s, fmt.Sprint(x.Off, "+", x.Len, x.Kind == cfs.ExtentUnwritten))
		}
		return s
	}
	before := kinds()
	mustRestripe(t, c, inoOf(f), 0, 40*(7000+3333))
	if after := kinds(); strings.Join(before, " ") != strings.Join(after, " ") {
		t.Errorf("the rows are\n%v, before\n%v", after, before)
	}
	cl.inStripe(inoOf(f), 0, cfs.Geo4p2, 40*(7000+3333), 80)
	mustRestripe(t, c, inoOf(f), 0, 0)
	must(t, f.Close(t.Context()))
	check(t, c, "f", data)
	cl.checkStripes(t, c)
	// Nothing but holes, nothing but what is allocated.
	mustRestripe(t, c, inoOf(f), 100<<20, 0)
	g := create(t, c, "g")
	must(t, g.Allocate(t.Context(), 0, 0, 1<<20))
	mustRestripe(t, c, inoOf(g), 0, 0)
	must(t, g.Close(t.Context()))
}

// TestRestripeEdges: rows that reach over the edges of a window are replaced in part.
func TestRestripeEdges(t *testing.T) { inBubble(t, testRestripeEdges) }

func testRestripeEdges(t *testing.T) {
	testkit.Bulk(t)
	cl := newCluster(t, sixDevices).withoutHooks()
	c := cl.mount(t)
	data := randomBytes(1, 3*testWindow)
	f := create(t, c, "f")
	for _, s := range []struct{ off, end uint64 }{{0, 1 << 20}, {1 << 20, testWindow - 5000}, {testWindow - 5000, testWindow + 5000}, {testWindow + 5000, 2*testWindow - 1<<20},
		{2*testWindow - 1<<20, 2*testWindow + 3<<20 - 77}, {2*testWindow + 3<<20 - 77, 3 * testWindow}} {
		write(t, f, data[s.off:s.end], s.off)
		must(t, f.Sync(t.Context()))
	}
	must(t, f.Close(t.Context()))
	for _, at := range []uint64{testWindow, 0, 2 * testWindow} {
		mustRestripe(t, c, inoOf(f), at, testWindow)
		cl.inStripe(inoOf(f), at, cfs.Geo4p2, testWindow, 1)
		check(t, c, "f", data)
	}
	if n := len(cl.extents(inoOf(f))); n != 3 {
		t.Errorf("%d rows", n)
	}
	cl.checkStripes(t, c)
	// A window that was asked for is refused when it cannot be one.
	for _, w := range []cfs.Window{{Ino: inoOf(f)}, {Ino: inoOf(f), Off: 5, End: 4}, {Ino: inoOf(f), End: 2 * testWindow}} {
		_, err := client.RestripeWindow(t.Context(), c, w)
		wantKind(t, err, cfs.BadRequest)
	}
}

func TestRestripeInline(t *testing.T) { inBubble(t, testRestripeInline) }

func testRestripeInline(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	files := map[string]int{"few": cfs.ManyExtents, "many": 3 * cfs.ManyExtents, "apart": 3 * cfs.ManyExtents, "more": 24}
	sizes := map[string]int{"few": 1000, "many": 300, "apart": 300, "more": 1024}
	data, inos := map[string][]byte{}, map[string]cfs.Ino{}
	for name, rows := range files {
		inos[name] = put(t, c, name, nil)
		gap := 0
		if name == "apart" {
			gap = 100
		}
		data[name] = cl.inlineRows(inos[name], rows, sizes[name], gap)
	}
	inos["pairs"] = put(t, c, "pairs", nil)
	pairs := cfs.Op{Kind: cfs.OpWrite, Ino: inos["pairs"]}
	data["pairs"] = make([]byte, 16*1000-700)
	for i := range 16 {
		at := i * 1000
		if i < 8 {
			at -= i % 2 * 700
		}
		x := cfs.Extent{Off: uint64(at), Len: 300, Kind: cfs.ExtentInline, Inline: randomBytes(uint64(i), 300)}
		copy(data["pairs"][at:], x.Inline)
		pairs.Extents = append(pairs.Extents, x)
	}
	cl.apply(pairs)
	// Few rows are listed because the namespace is to be rid of them.
	mustRestripe(t, c, inos["few"], 0, 8000)
	cl.inStripe(inos["few"], 0, cfs.Geo1p2, 8000, 1)
	mustRestripe(t, c, inos["few"], 0, 0)
	mustRestripe(t, c, inos["many"], 0, 24*300)
	if x := cl.extents(inos["many"]); len(x) != 1 || x[0].Kind != cfs.ExtentInline {
		t.Errorf("many small rows became %+v", x)
	}
	mustRestripe(t, c, inos["apart"], 0, 24*300)
	cl.inStripe(inos["apart"], 0, cfs.Geo1p2, 24*300, 24)
	mustRestripe(t, c, inos["pairs"], 0, 4*600) // what has no neighbour stays
	if x := cl.extents(inos["pairs"]); len(x) != 4+8 || x[0].Len != 600 || x[0].Kind != cfs.ExtentInline {
		t.Errorf("four pairs and eight alone became %+v", x)
	}
	mustRestripe(t, c, inos["more"], 0, 24*1024) // more than may be inline
	cl.inStripe(inos["more"], 0, cfs.Geo1p2, 24*1024, 1)
	cl.inlineFull.Store(true)
	time.Sleep(2 * client.HeartbeatEvery)
	mustRestripe(t, c, inos["many"], 0, 24*300)
	cl.inStripe(inos["many"], 0, cfs.Geo1p2, 24*300, 1)
	for name := range data {
		check(t, c, name, data[name])
	}
	cl.checkStripes(t, c)
}

// A window that was listed for 4+2 would grow by a third in 2+2.
func TestRestripeSkipsWindowsOfAWiderLayout(t *testing.T) {
	inBubble(t, testRestripeSkipsWindowsOfAWiderLayout)
}

func testRestripeSkipsWindowsOfAWiderLayout(t *testing.T) {
	cl := newCluster(t, threeNodes)
	c := cl.mount(t)
	ino, _ := overwritten(t, c, "f", 10)
	before := len(cl.extents(ino))
	cl.markDown(3)
	must(t, client.RefreshMap(t.Context(), c))
	if n, err := restripe(t, c, ino, 0); n != 0 || !client.IsRestripeConflict(err) {
		t.Errorf("rewrote %d bytes (%v), want a conflict", n, err)
	}
	if after := len(cl.extents(ino)); after != before {
		t.Errorf("%d extents, want %d", after, before)
	}
}

// TestRestripeDegraded: what was written with a node missing becomes whole, though
// another is missing when it is read.
func TestRestripeDegraded(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeDegraded)
}

func testRestripeDegraded(t *testing.T) {
	cl := newCluster(t, threeNodes)
	c := cl.mount(t)
	markUp := cl.markDown(3)
	must(t, client.RefreshMap(t.Context(), c))
	data := randomBytes(1, testWindow)
	ino := put(t, c, "f", data)
	if x := cl.extents(ino); cl.group(x[0].PG).Geometry != cfs.Geo2p2 {
		t.Fatalf("%+v", x)
	}
	for _, half := range []cfs.Window{{Ino: ino, End: testWindow / 2}, {Ino: ino, Off: testWindow / 2, End: testWindow}} {
		if n, err := client.RestripeWindow(t.Context(), c, half); n != 0 || err != nil {
			t.Errorf("%d bytes rewritten (%v) that cannot lie better now", n, err)
		}
	}
	markUp()
	must(t, client.RefreshMap(t.Context(), c))
	for _, id := range cl.dataShards(ino) {
		cl.loseShard(id) // one of each stripe
		break
	}
	mustRestripe(t, c, ino, 0, testWindow)
	if c.Stats().ShardsReconstructed()+c.Stats().HedgeWins() == 0 {
		t.Error("the lost shard was not reconstructed")
	}
	cl.inStripe(ino, 0, cfs.Geo4p2, testWindow, 1)
	check(t, c, "f", data)
	mustRestripe(t, c, ino, 0, 0)
	// A small file is three copies before and after.
	small := put(t, c, "small", data[:40_000])
	mustRestripe(t, c, small, 0, 0)
	cl.checkStripes(t, c)
}

// TestRestripeHurt: shards that are lost or corrupt while a window is rewritten.
func TestRestripeHurt(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeHurt)
}

func testRestripeHurt(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	ino, data := overwritten(t, c, "f", 20)
	shards := cl.dataShards(ino)
	cl.corruptShard(shards[0])
	cl.loseShard(shards[len(shards)-1])
	client.Stripeio(c).SetHedgeDelay(time.Hour) // a hedge that wins does not see what is wrong
	mustRestripe(t, c, ino, 0, testWindow)
	if s := c.Stats(); s.ShardsReconstructed() < 2 || s.CRCFailures() == 0 {
		t.Errorf("%d shards reconstructed, %d checksums wrong", s.ShardsReconstructed(), s.CRCFailures())
	}
	cl.inStripe(ino, 0, cfs.Geo4p2, testWindow, 1)
	check(t, c, "f", data)
	cl.checkStripes(t, c)
}

// TestRestripeMeets: something happens between the reading and the swap.
func TestRestripeMeets(t *testing.T) {
	testkit.Slow(t)
	for _, c := range []struct {
		name  string
		meets func(cl *cluster, other *client.Client, r *client.Client, ino cfs.Ino, data []byte) // what the file holds then is in data
		kind  cfs.Kind
	}{
		{"write", func(cl *cluster, other, _ *client.Client, ino cfs.Ino, data []byte) {
			copy(data[123_456:], "new")
			f, err := other.Open(cl.t.Context(), ino, unix.O_RDWR)
			must(cl.t, err)
			write(cl.t, f, []byte("new"), 123_456)
			must(cl.t, f.Close(cl.t.Context()))
		}, cfs.KindOK},
		{"hole", func(cl *cluster, other, _ *client.Client, ino cfs.Ino, data []byte) {
			clear(data[1<<20 : 2<<20])
			f, err := other.Open(cl.t.Context(), ino, unix.O_RDWR)
			must(cl.t, err)
			must(cl.t, f.Allocate(cl.t.Context(), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 1<<20, 1<<20))
			must(cl.t, f.Close(cl.t.Context()))
		}, cfs.KindOK},
		{"session", func(cl *cluster, _, r *client.Client, _ cfs.Ino, _ []byte) { cl.expire(r.Session()) }, cfs.NoSession},
		{"epoch", func(cl *cluster, _, r *client.Client, _ cfs.Ino, _ []byte) { cl.bumpEpochs() }, cfs.StaleEpoch},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			cl := newCluster(t, sixDevices)
			other, r := cl.mount(t), cl.mount(t)
			ino, data := overwritten(t, other, "f", 50)
			var rows int
			cl.swaps(func(*cfs.Command) {
				c.meets(cl, other, r, ino, data)
				rows = len(cl.extents(ino))
			})
			_, err := restripe(t, r, ino, 0)
			if cfs.KindOf(err) != c.kind {
				t.Fatalf("error %v, want %v", err, c.kind)
			}
			// The swap leaves only the new bytes or the hole between two parts of the new stripe.
			if n := len(cl.extents(ino)); err != nil && n != rows || err == nil && n > 3 {
				t.Errorf("%d rows became %d; error %v", rows, n, err)
			}
			check(t, other, "f", data)
			must(t, client.RefreshMap(t.Context(), r))
			if n, err := restripe(t, r, ino, 0); err != nil || n == 0 {
				t.Fatalf("once more: %d bytes, %v", n, err)
			}
			check(t, other, "f", data)
			cl.checkStripes(t, r)
		})
	}
}

// TestRestripeFreed: the stripes that a window consisted of are deleted before they are read.
func TestRestripeFreed(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeFreed)
}

func testRestripeFreed(t *testing.T) {
	cl := newCluster(t, sixDevices)
	other, r := cl.mount(t), cl.mount(t)
	ino, _ := overwritten(t, other, "f", 20)
	data := randomBytes(9, testWindow)
	var once atomic.Bool
	cl.afterQuery.set(func(q *cfs.Query) {
		if q.Kind != cfs.QueryExtents || !once.CompareAndSwap(false, true) {
			return
		}
		f, err := other.Open(t.Context(), ino, unix.O_RDWR)
		must(t, err)
		writeIn(t, f, data, 0, 400_000)
		must(t, f.Sync(t.Context()))
		write(t, f, data[:99], 0)
		must(t, f.Close(t.Context()))
		_, err = other.SetAttr(t.Context(), me, ino, cfs.SetAtimeNow, cfs.Attr{}) // carries the floor
		must(t, err)
		if cl.reclaim() == 0 {
			t.Error("nothing was freed")
		}
	})
	mustRestripe(t, r, ino, 0, testWindow)
	cl.inStripe(ino, 0, cfs.Geo4p2, testWindow, 1)
	check(t, other, "f", data)
	cl.checkStripes(t, r)
}

func TestRestripeNoSpace(t *testing.T) { inBubble(t, testRestripeNoSpace) }

func testRestripeNoSpace(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	ino, data := overwritten(t, c, "f", 20)
	cl.setFull(true)
	_, err := restripe(t, c, ino, 0)
	wantKind(t, err, cfs.NoSpace)
	cl.setFull(false)
	testkit.Eventually(t, "the devices are tried again", func() bool { return !client.Stripeio(c).AnyFull() })
	mustRestripe(t, c, ino, 0, testWindow)
	check(t, c, "f", data)
	cl.checkStripes(t, c)
}

// TestRestripeUnlinked: a file without a name is rewritten while it is open.
func TestRestripeUnlinked(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeUnlinked)
}

func testRestripeUnlinked(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c, r := cl.mount(t), cl.mount(t)
	ino, data := overwritten(t, c, "f", 20)
	f := open(t, c, "f", unix.O_RDONLY)
	must(t, c.Unlink(t.Context(), me, cfs.RootIno, "f"))
	mustRestripe(t, r, ino, 0, testWindow)
	client.EvictExtents(f)
	same(t, "the open file", readAll(t, f, 1<<20), data)
	cl.swaps(func(*cfs.Command) { t.Error("a swap for a file that is as good as new") })
	mustRestripe(t, r, ino, 0, 0)
	must(t, f.Close(t.Context()))
	client.AwaitReleases(t.Context(), c)
	_, err := restripe(t, r, ino, 0)
	wantKind(t, err, cfs.Stale)
	cl.checkStripes(t, r)
}

// serveWindows responds to the restriper's scans in place of the leader.
func (cl *cluster) serveWindows(serve func(*cfs.Query) *cfs.Answer) {
	cl.beforeQuery.set(func(q *cfs.Query) *cfs.Answer {
		if q.Kind != cfs.QueryWindows {
			return nil
		}
		return serve(q)
	})
}

// windowsOf lists the windows of files, as often as it is asked.
func windowsOf(n int, inos ...cfs.Ino) func(*cfs.Query) *cfs.Answer {
	return func(*cfs.Query) *cfs.Answer {
		a := &cfs.Answer{}
		for _, i := range inos {
			for w := range n {
				a.Windows = append(a.Windows, cfs.Window{Ino: i, Off: uint64(w) * testWindow, End: uint64(w+1) * testWindow})
			}
		}
		return a
	}
}

// running runs Restripe until the test ends.
func running(t testing.TB, c *client.Client, cfg client.RestripeConfig) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Restripe(ctx, cfg) }()
	var once sync.Once
	stop = func() {
		once.Do(func() {
			cancel()
			if err := <-done; err != nil {
				t.Errorf("restripe: %v", err)
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

func TestRestripeLoop(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeLoop)
}

func testRestripeLoop(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c, r := cl.mount(t), cl.mount(t)
	one, first := overwritten(t, c, "one", 20)
	two, second := overwritten(t, c, "two", 20)
	var asked atomic.Int64
	all := windowsOf(1, one, 12345, two) // one that is gone is only counted
	cl.serveWindows(func(q *cfs.Query) *cfs.Answer {
		asked.Add(1)
		if age := time.Now().UnixNano() - q.BeforeNS; age < int64(time.Minute) || age > int64(2*time.Minute) || q.Limit != client.RestripePage {
			t.Errorf("%+v, %v ago", q, time.Duration(age))
		}
		if q.Ino == 0 { // a page with nothing on it
			return &cfs.Answer{More: true, Next: cfs.Window{Ino: one}}
		}
		return all(q)
	})
	stop := running(t, r, client.RestripeConfig{MinAge: time.Minute, Idle: time.Hour})
	testkit.Eventually(t, "both are rewritten, and the pass after that has found nothing", func() bool {
		return r.Stats().RestripedWindows() == 2 && asked.Load() == 4 && r.Stats().RestripeConflicts() == 2
	})
	stop()
	if s := r.Stats(); s.RestripedBytes() != 2*testWindow || s.RestripeConflicts() != 2 || s.RestripeFailures() != 0 {
		t.Errorf("%d bytes, %d conflicts, %d failures", s.RestripedBytes(), s.RestripeConflicts(), s.RestripeFailures())
	}
	if n := asked.Load(); n != 4 {
		t.Errorf("asked %d times while it rests", n)
	}
	check(t, c, "one", first)
	check(t, c, "two", second)
	cl.checkStripes(t, r)
}

// A restriper that has found nothing asks only whether something has changed, and finds what does.
func TestRestripeRests(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeRests)
}

func testRestripeRests(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c, r := cl.mount(t), cl.mount(t)
	overwritten(t, c, "one", 20)
	var rests atomic.Int64
	cl.afterQuery.set(func(q *cfs.Query) {
		if q.Kind == cfs.QueryWindows && q.Queued {
			rests.Add(1)
		} else if q.Kind == cfs.QueryWindows { // A sweep is no rest.
			rests.Store(0)
		}
	})
	stop := running(t, r, client.RestripeConfig{MinAge: time.Millisecond, Idle: time.Millisecond})
	for i := range 3 {
		testkit.Eventually(t, "it rests", func() bool { return r.Stats().RestripedWindows() == uint64(i+1) && rests.Load() > 10 })
		overwritten(t, c, fmt.Sprint("more", i), 20)
		rests.Store(0)
	}
	testkit.Eventually(t, "it has found the last", func() bool { return r.Stats().RestripedWindows() == 4 })
	stop()
}

// TestRestripeGoesOn: failures are logged once and end nothing; the end of the client does.
func TestRestripeGoesOn(t *testing.T) { inBubble(t, testRestripeGoesOn) }

func testRestripeGoesOn(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	ino, data := overwritten(t, c, "f", 20)
	var log bytes.Buffer
	var mode, asked atomic.Int64
	cl.serveWindows(func(q *cfs.Query) *cfs.Answer {
		asked.Add(1)
		switch mode.Load() {
		case 0:
			return &cfs.Answer{Kind: cfs.IO}
		case 1:
			return &cfs.Answer{More: true} // does not get on
		case 2:
			return &cfs.Answer{Windows: []cfs.Window{{Ino: ino, End: 1 << 40}}}
		}
		return windowsOf(1, ino)(q)
	})
	done := make(chan error, 1)
	go func() {
		done <- c.Restripe(t.Context(), client.RestripeConfig{Idle: time.Millisecond, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	}()
	for m := range int64(3) {
		mode.Store(m)
		from := c.Stats().RestripeFailures()
		testkit.Eventually(t, fmt.Sprint("failures of mode ", m), func() bool { return c.Stats().RestripeFailures() > from+3 })
	}
	cl.setFull(true)
	mode.Store(3)
	failures := c.Stats().RestripeFailures()
	testkit.Eventually(t, "no space", func() bool { return c.Stats().RestripeFailures() > failures+2 })
	cl.setFull(false)
	testkit.Eventually(t, "a window is rewritten", func() bool { return c.Stats().RestripedWindows() == 1 })
	check(t, c, "f", data)
	mode.Store(0) // and nothing is in flight
	from := c.Stats().RestripeFailures()
	testkit.Eventually(t, "failures again", func() bool { return c.Stats().RestripeFailures() > from })
	cl.checkStripes(t, c)
	must(t, c.Close(t.Context()))
	wantKind(t, <-done, cfs.Closed)
	for _, kind := range []cfs.Kind{cfs.IO, cfs.BadRequest, cfs.NoSpace} {
		if n := strings.Count(log.String(), fmt.Sprintf("kind=%q", kind.Error())) + strings.Count(log.String(), fmt.Sprintf("kind=%s ", kind.Error())); n != 1 {
			t.Errorf("%v is logged %d times:\n%s", kind, n, log.String())
		}
	}
}

// TestRestripeModel: readers and a writer see each block in a state that it has
// been in, never an older one than was acknowledged, while windows are rewritten.
func TestRestripeModel(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeModel)
}

func testRestripeModel(t *testing.T) {
	const blocks, windows = 512, 2
	cl := newCluster(t, sixDevices)
	w, r := cl.mount(t), cl.mount(t)
	ino := put(t, w, "f", nil)
	cl.serveWindows(windowsOf(windows, ino))
	at := func(i int) uint64 { return uint64(i) * (windows * testWindow / blocks) }
	var acked, issued [blocks]atomic.Uint64
	content := func(i int, version uint64) []byte {
		p := make([]byte, cfs.BlockSize)
		for o := 0; o < len(p); o += 16 {
			binary.LittleEndian.PutUint64(p[o:], uint64(i))
			binary.LittleEndian.PutUint64(p[o+8:], version)
		}
		return p
	}
	stop := running(t, r, client.RestripeConfig{Idle: time.Millisecond})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range 2 {
		reader := cl.mount(t)
		wg.Go(func() {
			for ctx.Err() == nil {
				i := rand.IntN(blocks)
				least := acked[i].Load()
				f, err := reader.Open(t.Context(), ino, unix.O_RDONLY)
				if err != nil {
					t.Errorf("open: %v", err)
					return
				}
				p := make([]byte, cfs.BlockSize)
				n, err := f.Read(t.Context(), p, at(i))
				f.Close(t.Context())
				if n < len(p) {
					clear(p[n:])
				}
				version := binary.LittleEndian.Uint64(p[8:])
				if err != nil || version < least || version > issued[i].Load() || version > 0 && !bytes.Equal(p, content(i, version)) {
					t.Errorf("block %d: version %d (at least %d, at most %d), %v", i, version, least, issued[i].Load(), err)
					return
				}
			}
		})
	}
	f := open(t, w, "f", unix.O_RDWR)
	for round := 0; r.Stats().RestripedWindows() < 6 || round < 40; round++ {
		if round == 5000 || t.Failed() {
			t.Errorf("%d windows rewritten in %d rounds", r.Stats().RestripedWindows(), round)
			break
		}
		var mine []int
		for range 1 + rand.IntN(20) { // the other half comes to rest
			i := round/10%2*(blocks/2) + rand.IntN(blocks/2)
			v := issued[i].Add(1)
			write(t, f, content(i, v), at(i))
			mine = append(mine, i)
		}
		must(t, f.Sync(t.Context()))
		for _, i := range mine {
			acked[i].Store(issued[i].Load())
		}
		if round%10 == 0 {
			w.SetAttr(t.Context(), me, ino, cfs.SetAtimeNow, cfs.Attr{}) // carries the floor
			cl.reclaim()
		}
	}
	cancel()
	wg.Wait()
	stop()
	must(t, f.Close(t.Context()))
	last := open(t, w, "f", unix.O_RDONLY)
	for i := range blocks {
		p := make([]byte, cfs.BlockSize)
		if v := acked[i].Load(); v > 0 {
			_, err := last.Read(t.Context(), p, at(i))
			must(t, err)
			same(t, fmt.Sprint("block ", i), p, content(i, v))
		}
	}
	must(t, last.Close(t.Context()))
	cl.checkStripes(t, r)
	t.Logf("%d windows rewritten, %d conflicts", r.Stats().RestripedWindows(), r.Stats().RestripeConflicts())
}

// TestRestripeSettles: whatever files are like, in the end nothing is worth writing
// anew, each range was written a few times at most, and no byte has changed.
func TestRestripeSettles(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestripeSettles)
}

func testRestripeSettles(t *testing.T) {
	cl := newCluster(t, threeNodes).withoutHooks()
	c, r := cl.mount(t), cl.mount(t)
	data, inos := map[string][]byte{}, map[string]cfs.Ino{}
	inos["over"], data["over"] = overwritten(t, c, "over", 300)
	for _, rows := range []struct{ n, bytes, gap int }{{3000, 100, 0}, {600, 150, 40}, {24, 300, 0}, {24, 300, 100}, {5, 16 << 10, 0}, {100, 16 << 10, 5000}, {40, 4096, 4096}} {
		name := fmt.Sprint(rows)
		inos[name] = put(t, c, name, nil)
		data[name] = cl.inlineRows(inos[name], rows.n, rows.bytes, rows.gap)
	}
	random := create(t, c, "random") // rows over all edges, and holes
	data["random"] = make([]byte, 2*testWindow)
	for i := range 100 {
		p := randomBytes(uint64(i), 1+rand.IntN(200_000))
		at := rand.IntN(len(data["random"]) - len(p))
		copy(data["random"][at:], p)
		write(t, random, p, uint64(at))
		if i%50 == 49 {
			must(t, random.Sync(t.Context()))
		}
	}
	copy(data["random"][len(data["random"])-5:], "the e")
	write(t, random, []byte("the e"), 2*testWindow-5)
	must(t, random.Close(t.Context()))
	markUp := cl.markDown(3)
	must(t, client.RefreshMap(t.Context(), c))
	data["degraded"] = randomBytes(7, testWindow+99)
	put(t, c, "degraded", data["degraded"])
	markUp()
	list := func() []cfs.Window {
		a := cl.query(&cfs.Query{Kind: cfs.QueryWindows, BeforeNS: time.Now().Add(time.Hour).UnixNano()})
		if a.Kind != cfs.KindOK || a.More {
			t.Fatalf("%+v", a)
		}
		return a.Windows
	}
	first := len(list())
	if first < 8 {
		t.Fatalf("%d windows are worth it", first)
	}
	stop := running(t, r, client.RestripeConfig{MinAge: time.Nanosecond, Idle: time.Millisecond})
	testkit.Eventually(t, "nothing is worth it", func() bool { return len(list()) == 0 })
	stop()
	if s := r.Stats(); s.RestripedWindows() > uint64(3*first) || s.RestripeFailures() > 0 {
		t.Errorf("%d windows were rewritten %d times, with %d failures", first, s.RestripedWindows(), s.RestripeFailures())
	}
	for name := range data {
		check(t, c, name, data[name])
	}
	cl.checkStripes(t, r)
	t.Logf("%d windows, %d rewritten, %d conflicts", first, r.Stats().RestripedWindows(), r.Stats().RestripeConflicts())
}
