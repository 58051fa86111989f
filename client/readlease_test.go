package client_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// cacheAttr fetches the attributes of an inode until they are cached.
func cacheAttr(t testing.TB, c *client.Client, i cfs.Ino) {
	t.Helper()
	testkit.Eventually(t, "leased attributes", func() bool {
		_, err := c.GetAttr(t.Context(), i)
		must(t, err)
		return client.IsAttrCached(c, i)
	})
}

func TestReadLeasesServeCacheUntilRecall(t *testing.T) {
	inBubble(t, testReadLeasesServeCacheUntilRecall)
}

func testReadLeasesServeCacheUntilRecall(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	queries := cl.countQueries()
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
	if l, g, x := queries(cfs.QueryLookup), queries(cfs.QueryGetAttr), queries(cfs.QueryGetXattr); l > 4 || g > 2 || x > 2 {
		t.Errorf("%d lookups, %d getattrs, %d getxattrs", l, g, x)
	}
	cl.apply(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
	if a, err := c.GetAttr(ctx, i); err != nil || a.Mode&cfs.ModePerm != 0o600 {
		t.Errorf("after another client's chmod: %+v, %v", a, err)
	}
	cl.apply(cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: "user.none", Value: []byte("1")})
	if v, err := c.GetXattr(ctx, i, "user.none"); err != nil || string(v) != "1" {
		t.Errorf("after another client's setxattr: %q, %v", v, err)
	}
	cl.existing(t, "none", cfs.ModeRegular)
	if _, err := c.Lookup(ctx, cfs.RootIno, "none"); err != nil {
		t.Errorf("after another client's create: %v", err)
	}
	cl.apply(cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"})
	_, err := c.Lookup(ctx, cfs.RootIno, "f")
	wantKind(t, err, cfs.NotFound)
	if n := cl.recalls.count(wire.RecallAttr); n == 0 {
		t.Error("nothing was recalled")
	}
}

// Leases expire by the boot clock, which also counts the time that the machine was suspended.
func TestReadLeasesExpire(t *testing.T) { inBubble(t, testReadLeasesExpire) }

func testReadLeasesExpire(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c, clockOffset := cl.mountWithClock(t)
	cacheAttr(t, c, i)
	clockOffset.Store(int64(time.Hour)) // as after a suspension
	if client.IsAttrCached(c, i) {
		t.Error("cache hit after the lease has expired")
	}
	if _, l := c.LeasedAttr(i); l != (client.Lease{}) {
		t.Errorf("the front end's lease is: %+v", l)
	}
	a, err := c.GetAttr(t.Context(), i)
	must(t, err)
	if a.Ino != i {
		t.Errorf("attributes of %d", a.Ino)
	}
	cacheAttr(t, c, i)
	if _, l := c.LeasedAttr(i); l.TTL <= 0 || l.TTL > client.LeaseLeft(c) || l.Mark == 0 {
		t.Errorf("the front end's lease is: %+v", l)
	}
}

// A response whose lease was recalled while it was in flight is used only once.
func TestRecalledResponseIsNotCached(t *testing.T) { inBubble(t, testRecalledResponseIsNotCached) }

func testRecalledResponseIsNotCached(t *testing.T) {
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
		t.Errorf("a recalled response was cached: %+v, %v", a, err)
	}
}

// A complete listing is served from the cache until another client changes an entry.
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
	queries := cl.countQueries()
	if n := count(); n != 10 || queries(cfs.QueryReadDir) != 0 {
		t.Errorf("%d entries, %d queries", n, queries(cfs.QueryReadDir))
	}
	_, err := c.Lookup(ctx, cfs.RootIno, "absent")
	wantKind(t, err, cfs.NotFound)
	if queries(cfs.QueryLookup) != 0 {
		t.Error("an absent name of a listed directory needed a query")
	}
	create(t, c, "mine").Close(ctx)
	if n := count(); n != 11 || queries(cfs.QueryReadDir) != 0 {
		t.Errorf("after our own create: %d entries, %d queries", n, queries(cfs.QueryReadDir))
	}
	cl.existing(t, "other", cfs.ModeRegular)
	if n := count(); n != 12 {
		t.Errorf("after another client's create: %d entries", n)
	}
}

// After a change of leader, the client drops its read leases and announces its open files.
func TestNewLeaderVoidsReadLeases(t *testing.T) { inBubble(t, testNewLeaderVoidsReadLeases) }

func testNewLeaderVoidsReadLeases(t *testing.T) {
	cl := newCluster(t, threeVoters)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	other := cl.existing(t, "g", cfs.ModeRegular|0o644)
	cacheAttr(t, c, other)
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

func TestCacheHitDoesNotAllocate(t *testing.T) { inBubble(t, testCacheHitDoesNotAllocate) }

func testCacheHitDoesNotAllocate(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	cacheAttr(t, c, i)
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
	// Background goroutines allocate too, so one clean round is enough.
	testkit.Eventually(t, "cache hits without an allocation", func() bool {
		return allocs(t, func() {
			if hit() {
				c.Lookup(ctx, cfs.RootIno, "f")
				c.GetAttr(ctx, i)
			}
		}) == 0 && hit()
	})
}
