package client_test

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// TestFailureWithoutName: what is written to an open file without a name may fail, and its writer is told.
func TestFailureWithoutName(t *testing.T) { inBubble(t, testFailureWithoutName) }

func testFailureWithoutName(t *testing.T) {
	cl := newCluster(t, oneDevice)
	cl.noReservations.Store(true)
	c := cl.mount(t)
	ctx := t.Context()
	tmp, _, err := c.Tmpfile(ctx, me, cfs.RootIno, 0o600, false, unix.O_RDWR)
	must(t, err)
	f := create(t, c, "f")
	must(t, c.Unlink(ctx, me, cfs.RootIno, "f"))
	cl.setFull(true)
	for _, f := range []*client.File{tmp, f} {
		write(t, f, randomBytes(1, 100_000), 0)
		wantKind(t, f.Sync(ctx), cfs.NoSpace)
		write(t, f, randomBytes(1, 100_000), 0) // what nobody waits for any more is nobody's failure
		client.StartWriteBack(c, inoOf(f))
	}
	cl.setFull(false)
	for _, f := range []*client.File{tmp, f} {
		if err := f.Close(ctx); err != nil && cfs.KindOf(err) != cfs.NoSpace {
			t.Error(err)
		}
		cl.awaitDeleted(inoOf(f))
	}
}

// TestFlushAfterLostSession: it ends, whatever was on its way and kept back when the session ended.
func TestFlushAfterLostSession(t *testing.T) { inBubble(t, testFlushAfterLostSession) }

func testFlushAfterLostSession(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	mode := func(m uint32) {
		_, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: m})
		must(t, err)
	}
	mode(0o600)
	arrived, release := cl.holdCommand(cfs.OpSetAttr)
	first := make(chan error, 1)
	go func() { first <- client.WriteBack(ctx, f) }()
	<-arrived
	mode(0o601)
	cl.expire(c.Session())
	_, err := c.Create(ctx, me, cfs.RootIno, "g", cfs.ModeRegular|0o644, 0, "", true) // which finds that out
	must(t, err)
	release()
	must(t, within(t, "the first flush", func() error { return <-first }))
	wantKind(t, within(t, "the sync", func() error { return f.Sync(ctx) }), cfs.NoSession)
	must(t, f.Close(ctx))
}

// TestLinkAgainstClose: a file without a name that is closed while it is given one stays.
func TestLinkAgainstClose(t *testing.T) { inBubble(t, testLinkAgainstClose) }

func testLinkAgainstClose(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	ctx := t.Context()
	f, a, err := c.Tmpfile(ctx, me, cfs.RootIno, 0o600, false, unix.O_RDWR)
	must(t, err)
	write(t, f, []byte("hello"), 0)
	arrived, release := cl.holdCommand(cfs.OpLink)
	linked := make(chan error, 1)
	go func() {
		_, err := c.Link(context.Background(), me, a.Ino, cfs.RootIno, "named")
		linked <- err
	}()
	<-arrived
	must(t, f.Close(ctx))
	release()
	must(t, <-linked)
	check(t, c, "named", []byte("hello"))
	if got := cl.attr(a.Ino); got.Nlink != 1 {
		t.Errorf("in the state: %+v", got)
	}
}

// TestOpenAgainstUnlink: an open that begins while the name of a closed file is taken is of a file that stays, or fails.
func TestOpenAgainstUnlink(t *testing.T) { inBubble(t, testOpenAgainstUnlink) }

func testOpenAgainstUnlink(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	ctx := t.Context()
	i := put(t, c, "f", []byte("hello"))
	arrived, release := cl.holdCommand(cfs.OpUnlink)
	removed := make(chan error, 1)
	go func() { removed <- c.Unlink(context.Background(), me, cfs.RootIno, "f") }()
	<-arrived
	type result struct {
		f   *client.File
		err error
	}
	opened := make(chan result, 1)
	go func() {
		f, err := c.Open(context.Background(), i, unix.O_RDONLY)
		opened <- result{f, err}
	}()
	testkit.Eventually(t, "the open to begin", func() bool { return client.OpenInodes(c) == 1 })
	var r result
	select {
	case r = <-opened: // before the name is gone: it must not go with the inode
	case <-time.After(100 * time.Millisecond):
	}
	early := r.f != nil
	release()
	must(t, <-removed)
	if !early {
		r = <-opened
	}
	if r.err == nil {
		p := make([]byte, 5)
		_, err := r.f.Read(ctx, p, 0)
		must(t, err)
		same(t, "read", p, []byte("hello"))
		if cl.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Kind != cfs.KindOK {
			t.Error("the handle is of an inode that is gone")
		}
		must(t, r.f.Close(ctx))
	}
	cl.awaitDeleted(i)
	if n := client.PendingRemovals(c); n != 0 {
		t.Errorf("%d removals are left", n)
	}
}

// TestRemovalIsOneCommand: nobody asks or releases anything for a closed file.
func TestRemovalIsOneCommand(t *testing.T) { inBubble(t, testRemovalIsOneCommand) }

func testRemovalIsOneCommand(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	dir, err := c.Create(ctx, me, cfs.RootIno, "dir", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	untar(t, c, dir.Ino, "f", []byte("x"))
	untar(t, c, dir.Ino, "g", []byte("x"))
	open := create(t, c, "open")
	ops, _ := cl.countCommands()
	asked := cl.countQueries()
	must(t, c.Unlink(ctx, me, dir.Ino, "f"))
	must(t, c.Unlink(ctx, me, dir.Ino, "g"))
	if u, r := ops(cfs.OpUnlink), ops(cfs.OpRelease); u != 2 || r != 0 {
		t.Errorf("%d unlinks, %d releases", u, r)
	}
	if n := asked(cfs.QueryLookup) + asked(cfs.QueryGetAttr); n != 0 {
		t.Errorf("%d questions", n)
	}
	must(t, open.Close(ctx))
}

// TestOpenNewIsKnown: the leader knows that a file which is not owned is open before its creator goes on.
func TestOpenNewIsKnown(t *testing.T) { inBubble(t, testOpenNewIsKnown) }

func testOpenNewIsKnown(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	f := create(t, c, "f")
	cl.apply(cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"})
	if !cl.exists(inoOf(f)) {
		t.Error("the leader does not know of it")
	}
	must(t, f.Close(t.Context()))
}

// TestChangeTimeOfBoth: a write after a change of attributes is the change time, also when both are committed together.
func TestChangeTimeOfBoth(t *testing.T) { inBubble(t, testChangeTimeOfBoth) }

func testChangeTimeOfBoth(t *testing.T) {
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

// TestKeptBackIsBounded: attributes that are due take the writes before them along, and no later change makes them wait.
func TestKeptBackIsBounded(t *testing.T) { inBubble(t, testKeptBackIsBounded) }

func testKeptBackIsBounded(t *testing.T) {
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

// TestRemovedSinceOpendir: a name that has gone is given without attributes, in an owned directory too.
func TestRemovedSinceOpendir(t *testing.T) { inBubble(t, testRemovedSinceOpendir) }

func testRemovedSinceOpendir(t *testing.T) {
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

// TestGivenUpCommandComesLate: what it changes is known here when it is certain that it has or never will.
func TestGivenUpCommandComesLate(t *testing.T) { inBubble(t, testGivenUpCommandComesLate) }

func testGivenUpCommandComesLate(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	write(t, f, []byte("0123456789"), 0)
	must(t, f.Sync(ctx))
	arrived, release := cl.holdCommand(cfs.OpSetAttr)
	given, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		_, err := c.SetAttr(given, me, inoOf(f), cfs.SetSize, cfs.Attr{Size: 3})
		done <- err
	}()
	<-arrived
	cancel()
	if err := <-done; err == nil {
		t.Error("a command that was given up is done")
	}
	release()
	testkit.Eventually(t, "certainty", func() bool { return !client.HasUnknownOutcomes(c) })
	a, err := c.GetAttr(ctx, inoOf(f))
	must(t, err)
	if want := cl.attr(inoOf(f)); a.Size != want.Size {
		t.Errorf("the size is %d here and %d in the state", a.Size, want.Size)
	}
	must(t, f.Close(ctx))
}

// TestLateAdoption: a reply that is older than the end of a lease, or of its session, makes nothing ours.
func TestLateAdoption(t *testing.T) { inBubble(t, testLateAdoption) }

func testLateAdoption(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	deliver := client.LateCreateReply(c)
	a, err := c.Create(ctx, me, cfs.RootIno, "f", cfs.ModeRegular|0o644, 0, "", false)
	must(t, err)
	if !client.HoldsExclusive(c, a.Ino) {
		t.Fatal("not owned")
	}
	must(t, client.ReturnLease(ctx, c, a.Ino))
	if deliver(&a, false); client.HoldsExclusive(c, a.Ino) {
		t.Error("owned after it was given up")
	}
	cl.expire(c.Session())
	_, err = c.Create(ctx, me, cfs.RootIno, "g", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	a.Ino = 1 << 40
	if deliver(&a, true); client.HoldsExclusive(c, a.Ino) {
		t.Error("owned in a session that has ended")
	}
}

// TestHeldWhileSilent: a hold that the leader made because this client did not answer is given up.
func TestHeldWhileSilent(t *testing.T) { inBubble(t, testHeldWhileSilent) }

func testHeldWhileSilent(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	i := cl.orphan(t, c)
	cl.editWatch.set(func(reply *wirepb.WatchReply) {
		cl.editWatch.set(nil)
		reply.Recalls = append(reply.Recalls, &wirepb.Recall{Id: 1 << 40, Kind: uint32(wire.RecallOpen), Ino: uint64(i), Held: true})
	})
	cl.awaitDeleted(i)
}

// TestOpenWithoutName: the last close of a file that had lost its name before it was opened gives it up.
func TestOpenWithoutName(t *testing.T) { inBubble(t, testOpenWithoutName) }

func testOpenWithoutName(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	i := cl.orphan(t, c)
	f, err := c.Open(t.Context(), i, unix.O_RDONLY)
	must(t, err)
	must(t, f.Close(t.Context()))
	cl.awaitDeleted(i)
}

// TestWriteAfterSentTimes: times that go again do not undo those of a later write.
func TestWriteAfterSentTimes(t *testing.T) { inBubble(t, testWriteAfterSentTimes) }

func testWriteAfterSentTimes(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	for _, written := range []int64{12, 13} {
		pending := client.RequeueAttrs(f, cfs.SetMtime|cfs.SetMode|cfs.SetCtime, cfs.Attr{MtimeNS: 12, Mode: 0o600, CtimeNS: 20}, written)
		if kept := pending&cfs.SetMtime != 0; kept != (written == 12) || pending&cfs.SetMode == 0 {
			t.Errorf("written at %d: the pending mask is %#x", written, pending)
		}
	}
	must(t, f.Close(t.Context()))
}

// A program that ends has thousands of files open without a name: few commands tell of them, and nobody waits for each.
func TestManyHoldsEndTogether(t *testing.T) { inBubble(t, testManyHoldsEndTogether) }

func testManyHoldsEndTogether(t *testing.T) {
	const files = 3000
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	all := make([]*client.File, files)
	for i := range all {
		var err error
		all[i], _, err = c.Tmpfile(t.Context(), me, cfs.RootIno, 0o600, false, unix.O_RDWR)
		must(t, err)
	}
	ops, commands := cl.countCommands()
	for _, f := range all {
		must(t, f.Close(t.Context()))
	}
	must(t, c.Close(t.Context()))
	if ops(cfs.OpRelease) != files || commands() > files/50 {
		t.Errorf("%d commands released %d files, want all %d in few", commands(), ops(cfs.OpRelease), files)
	}
	for _, f := range all {
		if cl.attr(inoOf(f)).Ino != 0 {
			t.Fatal("one is still there")
		}
	}
}

// orphan returns an unlinked inode that the cluster keeps for a client, without its knowledge.
func (cl *cluster) orphan(t *testing.T, c *client.Client) cfs.Ino {
	t.Helper()
	i := cl.existing(t, "held", cfs.ModeRegular|0o644)
	if submit(t, c, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "held", Hold: true}); !cl.exists(i) {
		t.Fatal("the orphan was deleted")
	}
	return i
}
