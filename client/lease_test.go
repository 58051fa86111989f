package client_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// leased asks until the answer is kept.
func leased(t testing.TB, c *client.Client, i cfs.Ino) {
	t.Helper()
	testkit.Eventually(t, "leased attributes", func() bool {
		_, err := c.GetAttr(t.Context(), i)
		must(t, err)
		return client.IsAttrCached(c, i)
	})
}

// TestLeasedAnswers: what is leased is not asked again, until another changes it; then at once.
func TestLeasedAnswers(t *testing.T) { inBubble(t, testLeasedAnswers) }

func testLeasedAnswers(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	asked := cl.countQueries()
	for range 10 {
		_, err := c.Lookup(ctx, cfs.RootIno, "f")
		must(t, err)
		_, err = c.GetAttr(ctx, i)
		must(t, err)
		_, err = c.Lookup(ctx, cfs.RootIno, "none")
		wantKind(t, err, cfs.NotFound)
		_, err = c.GetXattr(ctx, i, "user.none")
		wantKind(t, err, cfs.NoAttr)
	}
	if l, g, x := asked(cfs.QueryLookup), asked(cfs.QueryGetAttr), asked(cfs.QueryGetXattr); l > 4 || g > 2 || x > 2 {
		t.Errorf("%d lookups, %d getattrs, %d getxattrs", l, g, x)
	}
	cl.apply(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
	if a, err := c.GetAttr(ctx, i); err != nil || a.Mode&cfs.ModePerm != 0o600 {
		t.Errorf("after another's chmod: %+v, %v", a, err)
	}
	cl.apply(cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: "user.none", Value: []byte("1")})
	if v, err := c.GetXattr(ctx, i, "user.none"); err != nil || string(v) != "1" {
		t.Errorf("after another's setxattr: %q, %v", v, err)
	}
	cl.existing(t, "none", cfs.ModeRegular)
	if _, err := c.Lookup(ctx, cfs.RootIno, "none"); err != nil {
		t.Errorf("after another's create: %v", err)
	}
	cl.apply(cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"})
	_, err := c.Lookup(ctx, cfs.RootIno, "f")
	wantKind(t, err, cfs.NotFound)
	if n := cl.recalls.count(wire.RecallAttr); n == 0 {
		t.Error("nothing was recalled")
	}
}

// TestLeasesLapse: when their time has passed, suspended or not, nothing is answered from memory.
func TestLeasesLapse(t *testing.T) { inBubble(t, testLeasesLapse) }

func testLeasesLapse(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c, ahead := cl.mountWithClock(t)
	leased(t, c, i)
	ahead.Store(int64(time.Hour)) // as after a suspension
	if client.IsAttrCached(c, i) {
		t.Error("answered from memory after the lease has lapsed")
	}
	if _, l := c.LeasedAttr(i); l != (client.Lease{}) {
		t.Errorf("the layer above may keep answers: %+v", l)
	}
	a, err := c.GetAttr(t.Context(), i)
	must(t, err)
	if a.Ino != i {
		t.Errorf("attributes of %d", a.Ino)
	}
	leased(t, c, i)
	if _, l := c.LeasedAttr(i); l.TTL <= 0 || l.TTL > client.LeaseLeft(c) || l.Mark == 0 {
		t.Errorf("the layer above may keep answers: %+v", l)
	}
}

// TestRecallOvertakesAnswer: an answer whose key was recalled since it was asked is used once.
func TestRecallOvertakesAnswer(t *testing.T) { inBubble(t, testRecallOvertakesAnswer) }

func testRecallOvertakesAnswer(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	held, release := make(chan struct{}), make(chan struct{})
	var once sync.Once
	cl.afterQuery.set(func(q *cfs.Query) {
		if q.Kind == cfs.QueryGetAttr {
			once.Do(func() {
				close(held)
				<-release
			})
		}
	})
	got := make(chan cfs.Attr, 1)
	go func() {
		a, err := c.GetAttr(context.Background(), i)
		if err != nil {
			t.Error(err)
		}
		got <- a
	}()
	<-held
	cl.apply(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
	close(release)
	if a := <-got; a.Mode&cfs.ModePerm != 0o644 {
		t.Errorf("the answer is %+v", a)
	}
	if a, err := c.GetAttr(t.Context(), i); err != nil || a.Mode&cfs.ModePerm != 0o600 {
		t.Errorf("an answer that a recall has overtaken was kept: %+v, %v", a, err)
	}
}

// TestListingsAreLeased: a directory that was read to the end is listed from memory until a name changes.
func TestListingsAreLeased(t *testing.T) { inBubble(t, testListingsAreLeased) }

func testListingsAreLeased(t *testing.T) {
	cl := newCluster(t, oneDevice)
	for i := range 10 {
		cl.existing(t, fmt.Sprint(i), cfs.ModeRegular)
	}
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	count := func() (n int) {
		d, err := c.OpenDir(ctx, cfs.RootIno)
		must(t, err)
		for ; ; n++ {
			_, ok, err := d.At(ctx, uint64(n))
			must(t, err)
			if !ok {
				return n
			}
		}
	}
	if n := count(); n != 10 {
		t.Fatalf("%d entries", n)
	}
	asked := cl.countQueries()
	if n := count(); n != 10 || asked(cfs.QueryReadDir) != 0 {
		t.Errorf("%d entries, %d questions", n, asked(cfs.QueryReadDir))
	}
	_, err := c.Lookup(ctx, cfs.RootIno, "absent")
	wantKind(t, err, cfs.NotFound)
	if asked(cfs.QueryLookup) != 0 {
		t.Error("an absent name of a listed directory was asked for")
	}
	create(t, c, "mine").Close(ctx)
	if n := count(); n != 11 || asked(cfs.QueryReadDir) != 0 {
		t.Errorf("after our own create: %d entries, %d questions", n, asked(cfs.QueryReadDir))
	}
	cl.existing(t, "other", cfs.ModeRegular)
	if n := count(); n != 12 {
		t.Errorf("after another's create: %d entries", n)
	}
}

// TestNewEpoch: where the leader has forgotten the leases they are void, and it is told at once what is open.
func TestNewEpoch(t *testing.T) { inBubble(t, testNewEpoch) }

func testNewEpoch(t *testing.T) {
	cl := newCluster(t, threeVoters)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	other := cl.existing(t, "g", cfs.ModeRegular|0o644)
	leased(t, c, other)
	write(t, f, []byte("kept over the change"), 0)
	old := client.LeaseEpoch(c)
	var announced atomic.Bool
	cl.beforeCall.set(func(call *testcluster.Call) error {
		if call.Op == wire.OpHeartbeat {
			if m := decode(call, &wirepb.Heartbeat{}); m.Epoch != old && slices.Contains(m.Opens, uint64(inoOf(f))) {
				announced.Store(true)
			}
		}
		return nil
	})
	cl.restartLeader()
	testkit.Eventually(t, "the open file to be announced", announced.Load)
	testkit.Eventually(t, "leases of the new leader", func() bool { return client.LeaseLeft(c) > 0 })
	if client.IsAttrCached(c, other) {
		t.Error("a lease of the old leader is in force")
	}
	must(t, f.Sync(t.Context()))
	must(t, f.Close(t.Context()))
	d := cl.mount(t, exclusiveLeases)
	check(t, d, "f", []byte("kept over the change"))
}

// TestUnlinkedElsewhere: a file that is open here and unlinked by another stays until it is closed.
func TestUnlinkedElsewhere(t *testing.T) { inBubble(t, testUnlinkedElsewhere) }

func testUnlinkedElsewhere(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR)
	write(t, f, []byte("still there"), 0)
	must(t, f.Sync(ctx))
	must(t, other.Unlink(ctx, me, cfs.RootIno, "f"))
	same(t, "an unlinked file", readAll(t, f, 100), []byte("still there"))
	a, err := f.Attr(ctx)
	must(t, err)
	if a.Nlink != 0 {
		t.Errorf("%d links", a.Nlink)
	}
	must(t, f.Close(ctx))
	testkit.Eventually(t, "the inode to go", func() bool { return cl.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Kind == cfs.Stale })
	// One that is not open any more is not held.
	cl.existing(t, "g", cfs.ModeRegular|0o644)
	must(t, open(t, c, "g", unix.O_RDONLY).Close(ctx))
	must(t, other.Unlink(ctx, me, cfs.RootIno, "g"))
	if n := cl.query(&cfs.Query{Kind: cfs.QueryStatfs}).Statfs.Inodes; n != 1 {
		t.Errorf("%d inodes are left", n)
	}
}

// TestAllocLeased: an answer under a lease allocates nothing.
func TestAllocLeased(t *testing.T) { inBubble(t, testAllocLeased) }

func testAllocLeased(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	leased(t, c, i)
	ctx := t.Context()
	_, err := c.Lookup(ctx, cfs.RootIno, "f")
	must(t, err)
	hit := func() bool {
		i, known := client.CachedName(c, cfs.RootIno, "f")
		if !known {
			return false
		}
		return client.IsAttrCached(c, i)
	}
	// What else runs meanwhile allocates: one round without is enough.
	testkit.Eventually(t, "answers without an allocation", func() bool {
		return allocs(t, func() {
			if hit() {
				c.Lookup(ctx, cfs.RootIno, "f")
				c.GetAttr(ctx, i)
			}
		}) == 0 && hit()
	})
}
