package client_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// The writes and attribute changes of a new file are committed together, when the lease is
// recalled.
func TestExclusiveLeaseCoalescesChanges(t *testing.T) {
	inBubble(t, testExclusiveLeaseCoalescesChanges)
}

func testExclusiveLeaseCoalescesChanges(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	ops, _ := cl.countCommands()
	i := untar(t, c, cfs.RootIno, "f", []byte("content"))
	if n := ops(cfs.OpSetAttr) + ops(cfs.OpWrite); n != 0 {
		t.Errorf("%d operations were sent", n)
	}
	a, err := c.GetAttr(ctx, i)
	must(t, err)
	wantUntarred(t, "lease holder", a, 7)
	// The lease holder reports the attributes without a commit.
	a, err = other.GetAttr(ctx, i)
	must(t, err)
	wantUntarred(t, "other client", a, 7)
	if n := ops(cfs.OpSetAttr) + ops(cfs.OpWrite); n != 0 {
		t.Errorf("%d operations were sent for a report", n)
	}
	check(t, other, "f", []byte("content"))
	if cl.attr(i).Owner != 0 {
		t.Error("the exclusive lease was not returned")
	}
	wantUntarred(t, "committed", cl.attr(i), 7)
	// A repeated recall returns the lease again.
	if w, s := ops(cfs.OpWrite), ops(cfs.OpSurrender); w != 1 || s < 1 {
		t.Errorf("%d writes, %d lease returns", w, s)
	}
	if a, err := c.GetAttr(ctx, i); err != nil || a.CtimeNS != cl.attr(i).CtimeNS {
		t.Errorf("the change time moved at the commit: %+v, %v", a, err)
	}
}

func TestSyncCommitsUnderExclusiveLease(t *testing.T) {
	inBubble(t, testSyncCommitsUnderExclusiveLease)
}

func testSyncCommitsUnderExclusiveLease(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	write(t, f, []byte("x"), 0)
	_, err := c.SetAttr(t.Context(), me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: 0o600})
	must(t, err)
	_, err = c.SetAttr(t.Context(), me, inoOf(f), cfs.SetSize, cfs.Attr{Size: 100})
	must(t, err)
	must(t, f.Sync(t.Context()))
	if a := cl.attr(inoOf(f)); a.Size != 100 || a.Mode&cfs.ModePerm != 0o600 || a.Owner != c.Session() {
		t.Errorf("after fsync: %+v", a)
	}
	_, err = c.SetAttr(t.Context(), me, inoOf(f), cfs.SetSize, cfs.Attr{Size: 10}) // not deferred
	must(t, err)
	if a := cl.attr(inoOf(f)); a.Size != 10 {
		t.Errorf("after the truncation: %+v", a)
	}
	must(t, f.Close(t.Context()))
}

// The timer commits closed files and returns their leases in few commands.
func TestTimerReturnsLeasesInBatches(t *testing.T) { inBubble(t, testTimerReturnsLeasesInBatches) }

func testTimerReturnsLeasesInBatches(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ops, commands := cl.countCommands()
	var inos []cfs.Ino
	const files = 100
	for k := range files {
		inos = append(inos, untar(t, c, cfs.RootIno, fmt.Sprint(k), []byte("x")))
	}
	made := commands()
	client.RunTimers(c, time.Now().Add(2*client.CommitAfter))
	testkit.Eventually(t, "all leases to be returned", func() bool { return client.ExclusiveLeases(c) == 0 })
	for _, i := range inos {
		a := cl.attr(i)
		wantUntarred(t, "committed", a, 1)
		if a.Owner != 0 {
			t.Error("the exclusive lease was not returned")
		}
	}
	if w, s := ops(cfs.OpWrite), ops(cfs.OpSurrender); w != files || s != files {
		t.Errorf("%d writes, %d lease returns", w, s)
	}
	if n := commands() - made; n > files/2 {
		t.Errorf("%d commands for %d files", n, files)
	}
	testkit.Eventually(t, "the inodes to be evicted", func() bool { return client.TrackedInodes(c) == 0 })
}

// If the leader rejects one file of a batch, only its writer gets an error.
func TestBatchIsolatesRejectedCommit(t *testing.T) { inBubble(t, testBatchIsolatesRejectedCommit) }

func testBatchIsolatesRejectedCommit(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	var files []*client.File
	for k := range 10 {
		f := create(t, c, fmt.Sprint(k))
		write(t, f, []byte("x"), 0)
		files = append(files, f)
	}
	// End one lease without the client's knowledge.
	submit(t, c, cfs.Op{Kind: cfs.OpSurrender, Ino: inoOf(files[3])})
	client.RunTimers(c, time.Now().Add(2*client.CommitAfter))
	for k, f := range files {
		testkit.Eventually(t, "the commit", func() bool { return !client.IsDirty(f) })
		_, err := f.Write(ctx, []byte("y"), 1)
		if want := map[bool]cfs.Kind{true: cfs.NoLease}[k == 3]; cfs.KindOf(err) != want {
			t.Errorf("file %d: the next write says %v, want %v", k, err, want)
		}
		if a := cl.attr(inoOf(f)); (a.Size == 0) != (k == 3) {
			t.Errorf("file %d: %+v", k, a)
		}
		if again := f.Sync(ctx); cfs.KindOf(again) != cfs.KindOf(err) {
			t.Errorf("file %d: the write said %v, the sync says %v", k, err, again)
		}
		must(t, f.Close(ctx))
	}
}

// The creator of a directory serves it from the cache, until another client lists it.
func TestLeasedDirectoryNeedsNoQueries(t *testing.T) { inBubble(t, testLeasedDirectoryNeedsNoQueries) }

func testLeasedDirectoryNeedsNoQueries(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	dir, err := c.Create(ctx, me, cfs.RootIno, "dir", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	queries := cl.countQueries()
	for k := range 20 {
		name := fmt.Sprint(k)
		_, err := c.Lookup(ctx, dir.Ino, name)
		wantKind(t, err, cfs.NotFound)
		untar(t, c, dir.Ino, name, []byte("x"))
		_, err = c.Lookup(ctx, dir.Ino, name)
		must(t, err)
	}
	must(t, c.Unlink(ctx, me, dir.Ino, "0"))
	must(t, c.Rename(ctx, me, dir.Ino, "1", dir.Ino, "one", 0))
	mine := names(t, c, dir.Ino)
	if n := queries(cfs.QueryLookup) + queries(cfs.QueryReadDir) + queries(cfs.QueryGetAttr); n != 0 || len(mine) != 19 {
		t.Errorf("%d queries, %d names", n, len(mine))
	}
	if theirs := names(t, other, dir.Ino); fmt.Sprint(theirs) != fmt.Sprint(mine) {
		t.Errorf("another client lists %v, want %v", theirs, mine)
	}
	if cl.attr(dir.Ino).Owner != 0 {
		t.Error("the exclusive lease was not returned")
	}
	put(t, other, "f", []byte("some"))
	check(t, other, "f", []byte("some"))
	must(t, other.Unlink(ctx, me, dir.Ino, "2"))
	_, err = c.Lookup(ctx, dir.Ino, "2")
	wantKind(t, err, cfs.NotFound)
	if a, err := other.Lookup(ctx, dir.Ino, "3"); err != nil {
		t.Error(err)
	} else {
		wantUntarred(t, "other client", a, 1)
	}
}

// The writer gets an error, and does not overwrite another client's newer data.
func TestSessionExpiryDiscardsDirtyState(t *testing.T) {
	inBubble(t, testSessionExpiryDiscardsDirtyState)
}

func testSessionExpiryDiscardsDirtyState(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	write(t, f, []byte("lost"), 0)
	_, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: 0o600})
	must(t, err)
	cl.expire(c.Session())
	other := cl.mount(t, exclusiveLeases)
	g := open(t, other, "f", unix.O_RDWR)
	write(t, g, []byte("theirs"), 0)
	must(t, g.Sync(ctx))
	wantKind(t, f.Sync(ctx), cfs.NoSession)
	must(t, f.Close(ctx))
	must(t, g.Close(ctx))
	check(t, other, "f", []byte("theirs"))
	if a := cl.attr(inoOf(f)); a.Mode&cfs.ModePerm != 0o644 {
		t.Errorf("the mode is %o", a.Mode)
	}
}

func TestUnlinkDiscardsDirtyData(t *testing.T) { inBubble(t, testUnlinkDiscardsDirtyData) }

func testUnlinkDiscardsDirtyData(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ops, _ := cl.countCommands()
	untar(t, c, cfs.RootIno, "f", randomBytes(1, 100<<10))
	must(t, c.Unlink(t.Context(), me, cfs.RootIno, "f"))
	if n := ops(cfs.OpWrite) + ops(cfs.OpSetAttr); n != 0 {
		t.Errorf("%d operations", n)
	}
	if n := client.ExclusiveLeases(c); n != 0 {
		t.Errorf("%d exclusive leases", n)
	}
	if n := counter(t, c, "shards_put"); n != 0 {
		t.Errorf("%d shards were put", n)
	}
}

// A commit that fails because the file was just deleted has lost nothing.
func TestCommitOfUnlinkedFileIsNotAnError(t *testing.T) {
	inBubble(t, testCommitOfUnlinkedFileIsNotAnError)
}

func testCommitOfUnlinkedFileIsNotAnError(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	i := untar(t, c, cfs.RootIno, "f", []byte("hello"))
	// This acts like an unlink whose reply is still in flight.
	submit(t, c, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"})
	client.StartLeaseReturn(c, i)
	if err := c.SyncAll(t.Context()); err != nil {
		t.Errorf("a loss is reported: %v", err)
	}
	testkit.Eventually(t, "the inode to be evicted", func() bool { return client.TrackedInodes(c) == 0 })
}

// The same holds for a commit in parts, if a part is refused before the unlink's reply arrives.
func TestSplitCommitOfUnlinkedFileIsNotAnError(t *testing.T) {
	inBubble(t, testSplitCommitOfUnlinkedFileIsNotAnError)
}

func testSplitCommitOfUnlinkedFileIsNotAnError(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, writeBehind)
	ctx := withTimeout(t, time.Minute)
	f := create(t, c, "f")
	const extents = fsm.MaxReplaced + 1
	for i := range uint64(extents) {
		write(t, f, []byte("x"), 2*i)
	}
	must(t, f.Sync(ctx))

	splitting, signalSplit := newGate(t)
	unlinked, signalUnlink := newGate(t)
	var commits atomic.Int32
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpWrite && commits.Add(1) == 2 { // The first was too big.
			signalSplit()
			<-unlinked
		}
	})
	cl.afterCommand.set(func(cmd *cfs.Command) (dropReply bool) {
		if len(cmd.Ops) > 0 && cmd.Ops[0].Kind == cfs.OpUnlink {
			signalUnlink()
			time.Sleep(100 * time.Millisecond)
		}
		return false
	})
	write(t, f, randomBytes(1, 2*extents), 0)
	must(t, f.Close(ctx))
	select {
	case <-splitting:
	case <-ctx.Done():
		t.Fatal("the commit was not split")
	}
	must(t, c.Unlink(ctx, me, cfs.RootIno, "f"))
	must(t, c.SyncAll(ctx))
	if entries := c.Losses().Entries(); len(entries) > 0 {
		t.Errorf("a loss is recorded, which would stop the writer: %+v", entries)
	}
}

// A write after a chmod determines the ctime, even if both are committed together.
func TestCoalescedCommitKeepsCtimeOfWrite(t *testing.T) {
	inBubble(t, testCoalescedCommitKeepsCtimeOfWrite)
}

func testCoalescedCommitKeepsCtimeOfWrite(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	write(t, f, []byte("x"), 0)
	_, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: 0o600})
	must(t, err)
	time.Sleep(time.Millisecond)
	write(t, f, []byte("y"), 1)
	before, err := c.GetAttr(ctx, inoOf(f))
	must(t, err)
	must(t, f.Sync(ctx))
	if now := cl.attr(inoOf(f)).CtimeNS; now != before.CtimeNS {
		t.Errorf("the change time moved by %d ns at the commit", now-before.CtimeNS)
	}
	must(t, f.Close(ctx))
}

// Attributes that are due are committed with the writes before them, even if those are not due.
func TestDueAttributesFlushEarlierWrites(t *testing.T) {
	inBubble(t, testDueAttributesFlushEarlierWrites)
}

func testDueAttributesFlushEarlierWrites(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	chmod := func(m uint32) {
		_, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: m})
		must(t, err)
	}
	chmod(0o600)
	due := time.Now().Add(client.CommitAfter + time.Microsecond) // The write is not due by then.
	time.Sleep(time.Millisecond)
	write(t, f, []byte("x"), 0)
	chmod(0o601)
	client.RunTimers(c, due)
	testkit.EventuallyWithin(t, client.CommitAfter/10, "the commit", func() bool { return cl.attr(inoOf(f)).Mode&cfs.ModePerm == 0o601 })
	must(t, f.Close(ctx))
}

func TestRemovedEntryIsListedWithoutAttributes(t *testing.T) {
	inBubble(t, testRemovedEntryIsListedWithoutAttributes)
}

func testRemovedEntryIsListedWithoutAttributes(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	dir, err := c.Create(ctx, me, cfs.RootIno, "dir", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	a, err := c.Create(ctx, me, dir.Ino, "f", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	f := c.OpenNew(a, unix.O_RDWR)
	d, err := c.OpenDir(ctx, dir.Ino)
	must(t, err)
	e, ok, err := d.At(ctx, 0)
	if err != nil || !ok || e.Attr == nil {
		t.Fatalf("%+v, %v, %v", e, ok, err)
	}
	must(t, c.Rename(ctx, me, dir.Ino, "f", dir.Ino, "g", 0))
	e, ok, err = d.At(ctx, 0)
	if err != nil || !ok || e.Attr != nil {
		t.Errorf("%+v, %v, %v", e, ok, err)
	}
	must(t, f.Close(ctx))
}

// A reply grants no lease if it arrives after the lease was returned or the session has expired.
func TestStaleCreateReplyGrantsNoLease(t *testing.T) { inBubble(t, testStaleCreateReplyGrantsNoLease) }

func testStaleCreateReplyGrantsNoLease(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	deliver := client.LateCreateReply(c)
	a, err := c.Create(ctx, me, cfs.RootIno, "f", cfs.ModeRegular|0o644, 0, "", false)
	must(t, err)
	if !client.HoldsExclusive(c, a.Ino) {
		t.Fatal("no exclusive lease")
	}
	must(t, client.ReturnLease(ctx, c, a.Ino))
	if deliver(&a, false); client.HoldsExclusive(c, a.Ino) {
		t.Error("the reply restored a returned lease")
	}
	cl.expire(c.Session())
	_, err = c.Create(ctx, me, cfs.RootIno, "g", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	a.Ino = 1 << 40
	if deliver(&a, true); client.HoldsExclusive(c, a.Ino) {
		t.Error("the reply granted a lease of an expired session")
	}
}

// A new leader knows only of the leases that the client has listed, and of those that it grants.
func TestLeaseThatMissedTheListIsReturned(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c := cl.mount(t, exclusiveLeases)
		deliver := client.LateCreateReply(c)
		create := cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "late", Lease: true, Attr: cfs.Attr{Mode: cfs.ModeRegular}}
		late := submit(t, c, create).Results[0].Attr
		cl.restartLeader()
		time.Sleep(5 * time.Second)
		deliver(&late, true)
		if client.HoldsExclusive(c, late.Ino) {
			t.Error("the client uses a lease that the leader has not indexed")
		}
		a, err := c.Create(t.Context(), me, cfs.RootIno, "new", cfs.ModeRegular|0o644, 0, "", true)
		must(t, err)
		if !client.HoldsExclusive(c, a.Ino) {
			t.Error("the client has returned a lease of the new leader")
		}
	})
}
