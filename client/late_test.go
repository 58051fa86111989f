package client_test

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// What a client brings late takes the place of nothing that is newer, and whose it was is told.

// told is an observer that does something when all leases are void.
type told struct{ all func() }

func (o told) ForgetInode(cfs.Ino) {}
func (o told) ForgetNames(cfs.Ino) {}
func (o told) ForgetAll()          { o.all() }

// TestSyncWhileASessionIsReplaced: what was written in a session that has ended does not go into the next.
func TestSyncWhileASessionIsReplaced(t *testing.T) { inBubble(t, testSyncWhileASessionIsReplaced) }

func testSyncWhileASessionIsReplaced(t *testing.T) {
	cl := newCluster(t, oneDevice)
	cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR)
	write(t, f, []byte("older"), 0)
	cl.expire(c.Session())
	g := open(t, other, "f", unix.O_RDWR)
	write(t, g, []byte("newer"), 0)
	must(t, g.Sync(ctx))
	synced := make(chan error, 2)
	var once sync.Once
	c.Observe(told{func() { once.Do(func() { synced <- f.Sync(ctx) }) }})
	noticeExpiry(t, c)
	wantKind(t, <-synced, cfs.NoSession)
	must(t, f.Close(ctx))
	must(t, g.Close(ctx))
	check(t, other, "f", []byte("newer"))
}

// TestLateAppend: an append that was kept back goes to the end, wherever that is by then.
func TestLateAppend(t *testing.T) { inBubble(t, testLateAppend) }

func testLateAppend(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR|unix.O_APPEND)
	write(t, f, []byte("mine;"), 0)
	write(t, f, []byte("too;"), 0)
	cl.apply(cfs.Op{Kind: cfs.OpWrite, Ino: i, Attr: cfs.Attr{Size: 7},
		Extents: []cfs.Extent{{Len: 7, Kind: cfs.ExtentInline, Inline: []byte("theirs;")}}})
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
	other := cl.mount(t)
	check(t, other, "f", []byte("theirs;mine;too;"))
}

// TestAppendOfWhoLosesTheFile: an append of a file that is owned goes behind what others append while it waits for memory.
func TestAppendOfWhoLosesTheFile(t *testing.T) { inBubble(t, testAppendOfWhoLosesTheFile) }

func testAppendOfWhoLosesTheFile(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	must(t, create(t, c, "log").Close(ctx))
	f := open(t, c, "log", unix.O_WRONLY|unix.O_APPEND)
	write(t, f, []byte("first;"), 0)
	must(t, f.Sync(ctx))
	client.AddBufferedBytes(c, client.DefaultMemoryBytes)
	written := make(chan error, 1)
	go func() {
		_, err := f.Write(ctx, bytes.Repeat([]byte("mine;"), 100), 0)
		written <- err
	}()
	time.Sleep(10 * time.Millisecond) // it waits for memory
	if !client.HoldsExclusive(c, inoOf(f)) {
		t.Fatal("the file is not owned")
	}
	must(t, client.ReturnLease(ctx, c, inoOf(f)))
	cl.apply(cfs.Op{Kind: cfs.OpWrite, Ino: inoOf(f), Attr: cfs.Attr{Size: 13},
		Extents: []cfs.Extent{{Off: 6, Len: 7, Kind: cfs.ExtentInline, Inline: []byte("theirs;")}}})
	client.AddBufferedBytes(c, -client.DefaultMemoryBytes)
	must(t, <-written)
	must(t, f.Close(ctx))
	check(t, cl.mount(t), "log", append([]byte("first;theirs;"), bytes.Repeat([]byte("mine;"), 100)...))
}

// TestWriteBehindAnotherGivesUp: who waits for his turn at a file can be killed.
func TestWriteBehindAnotherGivesUp(t *testing.T) { inBubble(t, testWriteBehindAnotherGivesUp) }

func testWriteBehindAnotherGivesUp(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	f := create(t, c, "f")
	appender := open(t, c, "f", unix.O_WRONLY|unix.O_APPEND)
	unblock, err := client.BlockWrites(t.Context(), f)
	must(t, err)
	for _, handle := range []*client.File{f, appender} {
		_, err := handle.Write(withTimeout(t, 10*time.Millisecond), []byte("x"), 0)
		wantKind(t, err, cfs.Timeout)
	}
	unblock()
	must(t, appender.Close(t.Context()))
	must(t, f.Close(t.Context()))
}

// TestOpenWaitsForTheWriter: who is told that another opens a file says so when what it has written is committed, though that takes long.
func TestOpenWaitsForTheWriter(t *testing.T) { inBubble(t, testOpenWaitsForTheWriter) }

func testOpenWaitsForTheWriter(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR)
	write(t, f, []byte("older"), 0)
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpWrite {
			time.Sleep(4 * client.ForgetTimeout)
		}
	})
	g, err := cl.mount(t).Open(ctx, i, unix.O_RDWR)
	must(t, err)
	defer g.Close(ctx)
	if a := cl.attr(i); a.Size != 5 {
		t.Errorf("it is acknowledged when the file has %d bytes", a.Size)
	}
	must(t, f.Close(ctx))
}

// TestFailureAfterClose: who opens a file next is told what could not be committed after it was closed.
func TestFailureAfterClose(t *testing.T) { inBubble(t, testFailureAfterClose) }

func testFailureAfterClose(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	must(t, f.Sync(ctx))
	write(t, f, []byte("lost"), 0)
	must(t, f.Close(ctx))
	cl.expire(c.Session())
	noticeExpiry(t, c)
	f = open(t, c, "f", unix.O_RDWR)
	wantKind(t, f.Sync(ctx), cfs.NoSession)
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
	if n := client.InodesWithErrors(c); n != 0 || client.TrackedInodes(c) != 0 {
		t.Errorf("%d inodes are kept for what has been told, of %d", n, client.TrackedInodes(c))
	}
}

// TestFailureNobodyHeard: what the kernel asks when a process exits is heard by nobody, so the next is told.
func TestFailureNobodyHeard(t *testing.T) { inBubble(t, testFailureNobodyHeard) }

func testFailureNobodyHeard(t *testing.T) {
	cl := newCluster(t, oneDevice)
	cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_WRONLY)
	cl.refuseStripes.Store(true)
	write(t, f, randomBytes(1, 100_000), 0)
	unheard := context.WithValue(ctx, client.Unheard{}, true)
	wantKind(t, f.Flush(unheard), cfs.NoSpace)
	wantKind(t, c.WritesLost(inoOf(f), time.Time{}), cfs.NoSpace)
	time.Sleep(time.Nanosecond) // The clock has not advanced since the failure.
	must(t, c.WritesLost(inoOf(f), time.Now()))
	_, err := f.Write(unheard, []byte("x"), 0)
	wantKind(t, err, cfs.NoSpace)
	write(t, f, randomBytes(1, 100_000), 0)
	wantKind(t, f.Close(unheard), cfs.NoSpace)
	cl.refuseStripes.Store(false)
	f = open(t, c, "f", unix.O_WRONLY)
	write(t, f, []byte("this is not what failed"), 0)
	wantKind(t, c.Commit(ctx, inoOf(f)), cfs.NoSpace)
	wantKind(t, f.Sync(ctx), cfs.NoSpace)
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
}

// TestReplaceByAnUnknownName: the new version is there before it takes the old one's place, though its name is not known any more.
func TestReplaceByAnUnknownName(t *testing.T) { inBubble(t, testReplaceByAnUnknownName) }

func testReplaceByAnUnknownName(t *testing.T) {
	cl := newCluster(t, oneDevice)
	cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "new")
	write(t, f, []byte("content"), 0)
	must(t, f.Close(ctx))
	client.EvictAll(c)
	must(t, c.Rename(ctx, me, cfs.RootIno, "new", cfs.RootIno, "f", 0))
	if a := cl.attr(inoOf(f)); a.Size != 7 {
		t.Errorf("it has %d bytes", a.Size)
	}
}

// TestStaleOwnerReads: an owner that has slept past its lease does not answer from memory how long a file is.
func TestStaleOwnerReads(t *testing.T) { inBubble(t, testStaleOwnerReads) }

func testStaleOwnerReads(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, ahead := cl.mountWithClock(t)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	write(t, f, []byte("abc"), 0)
	must(t, f.Sync(ctx))
	cl.expire(c.Session())
	g := open(t, other, "f", unix.O_RDWR)
	write(t, g, []byte("abcdef"), 0)
	must(t, g.Sync(ctx))
	ahead.Store(int64(time.Minute))
	got := make([]byte, 10)
	if n, err := f.Read(ctx, got, 0); err == nil && string(got[:n]) != "abcdef" {
		t.Errorf("%q", got[:n])
	}
	_ = f.Close(ctx)
	must(t, g.Close(ctx))
}

// TestAnswerOfACommitIsLate: a change that the cluster has made, which its owner does not know yet, does not cover what others
// have changed since.
func TestAnswerOfACommitIsLate(t *testing.T) { inBubble(t, testAnswerOfACommitIsLate) }

func testAnswerOfACommitIsLate(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	must(t, f.Sync(ctx))
	i := inoOf(f)
	_, err := c.SetAttr(ctx, me, i, cfs.SetMtime, cfs.Attr{MtimeNS: 1})
	must(t, err)
	mine := c.Session()
	lost, answer := make(chan struct{}), make(chan struct{})
	var once sync.Once
	cl.afterCommand.set(func(cmd *cfs.Command) bool {
		if cmd.Session != mine || cmd.Ops[len(cmd.Ops)-1].Kind != cfs.OpSurrender {
			return false
		}
		cut := false
		once.Do(func() { cut = true; close(lost) })
		if !cut {
			<-answer
		}
		return cut
	})
	_, err = other.SetAttr(ctx, me, i, cfs.SetMtime, cfs.Attr{MtimeNS: 2})
	must(t, err)
	<-lost
	got := make(chan int64, 1)
	go func() {
		a, err := c.GetAttr(ctx, i)
		if err != nil {
			t.Error(err)
		}
		got <- a.MtimeNS
	}()
	select {
	case at := <-got:
		t.Errorf("the time is %d before the answer is there", at)
		close(answer)
	case <-time.After(200 * time.Millisecond):
		close(answer)
		if at := <-got; at != 2 {
			t.Errorf("the time is %d", at)
		}
	}
	must(t, f.Close(ctx))
}

// TestAppendAfterAGrowingTruncation: an append that is made while the file is given up goes behind the size that was set before.
func TestAppendAfterAGrowingTruncation(t *testing.T) { inBubble(t, testAppendAfterAGrowingTruncation) }

func testAppendAfterAGrowingTruncation(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	g := open(t, c, "f", unix.O_WRONLY|unix.O_APPEND)
	write(t, f, []byte("x"), 0)
	mine := c.Session()
	away, goOn := make(chan struct{}), make(chan struct{})
	var once sync.Once
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Session == mine && cmd.Ops[0].Kind == cfs.OpWrite {
			once.Do(func() { close(away); <-goOn })
		}
	})
	synced := make(chan error, 1)
	go func() { synced <- f.Sync(ctx) }()
	<-away
	_, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetSize, cfs.Attr{Size: 1000})
	must(t, err)
	seen := make(chan error, 1)
	go func() {
		_, err := other.SetAttr(ctx, me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: 0o600})
		seen <- err
	}()
	testkit.Eventually(t, "the file to be given up", func() bool { return !client.HoldsExclusive(c, inoOf(f)) })
	go func() { time.Sleep(300 * time.Millisecond); close(goOn) }() // the append is there before
	write(t, g, []byte("tail"), 0)
	must(t, <-synced)
	must(t, g.Sync(ctx))
	must(t, <-seen)
	must(t, g.Close(ctx))
	must(t, f.Close(ctx))
	if a := cl.attr(inoOf(f)); a.Size != 1004 {
		t.Errorf("%d bytes", a.Size)
	}
}
