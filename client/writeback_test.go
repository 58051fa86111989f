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

// Dirty data of an expired session must not be committed in the next one.
func TestSyncDuringSessionReplacement(t *testing.T) { inBubble(t, testSyncDuringSessionReplacement) }

func testSyncDuringSessionReplacement(t *testing.T) {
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
	c.Observe(&watcher{all: func() { once.Do(func() { synced <- f.Sync(ctx) }) }})
	noticeExpiry(t, c)
	wantKind(t, <-synced, cfs.NoSession)
	must(t, f.Close(ctx))
	must(t, g.Close(ctx))
	check(t, other, "f", []byte("newer"))
}

func TestBufferedAppendGoesToCurrentEnd(t *testing.T) {
	inBubble(t, testBufferedAppendGoesToCurrentEnd)
}

func testBufferedAppendGoesToCurrentEnd(t *testing.T) {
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

// Until its commit, an append to a shared file may lie over one that the client has not seen.
func TestTentativeAppendIsInvisible(t *testing.T) { inBubble(t, testTentativeAppendIsInvisible) }

func testTentativeAppendIsInvisible(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c, ctx := cl.mount(t, func(cfg *client.Config) { cfg.Strict = true }), t.Context()
	f := open(t, c, "f", unix.O_RDWR|unix.O_APPEND)
	var once sync.Once
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind != cfs.OpWrite {
			return
		}
		once.Do(func() {
			if n, err := f.Read(ctx, make([]byte, 5), 0); n != 0 || err != nil {
				t.Errorf("read %d bytes before the commit: %v", n, err)
			}
			if a, err := c.GetAttr(ctx, i); a.Size != 0 || err != nil {
				t.Errorf("the size is %d before the commit: %v", a.Size, err)
			}
			cl.apply(cfs.Op{Kind: cfs.OpWrite, Ino: i, Attr: cfs.Attr{Size: 7},
				Extents: []cfs.Extent{{Len: 7, Kind: cfs.ExtentInline, Inline: []byte("theirs;")}}})
		})
	})
	write(t, f, []byte("mine;"), 0)
	check(t, c, "f", []byte("theirs;mine;"))
	must(t, f.Close(ctx))
}

// An append waits for memory and loses the exclusive lease meanwhile. It must follow the data that
// another client has appended.
func TestAppendAfterLeaseReturn(t *testing.T) { inBubble(t, testAppendAfterLeaseReturn) }

func testAppendAfterLeaseReturn(t *testing.T) {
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
	time.Sleep(10 * time.Millisecond) // The write now waits for memory.
	if !client.HoldsExclusive(c, inoOf(f)) {
		t.Fatal("no exclusive lease")
	}
	must(t, client.ReturnLease(ctx, c, inoOf(f)))
	cl.apply(cfs.Op{Kind: cfs.OpWrite, Ino: inoOf(f), Attr: cfs.Attr{Size: 13},
		Extents: []cfs.Extent{{Off: 6, Len: 7, Kind: cfs.ExtentInline, Inline: []byte("theirs;")}}})
	client.AddBufferedBytes(c, -client.DefaultMemoryBytes)
	must(t, <-written)
	must(t, f.Close(ctx))
	check(t, cl.mount(t), "log", append([]byte("first;theirs;"), bytes.Repeat([]byte("mine;"), 100)...))
}

// A write that waits for another write to the file ends with its context.
func TestBlockedWriteTimesOut(t *testing.T) { inBubble(t, testBlockedWriteTimesOut) }

func testBlockedWriteTimesOut(t *testing.T) {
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

// A writer acknowledges another client's open only after its commit, even if that is slow.
func TestOpenWaitsForOtherClientsCommit(t *testing.T) {
	inBubble(t, testOpenWaitsForOtherClientsCommit)
}

func testOpenWaitsForOtherClientsCommit(t *testing.T) {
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
		t.Errorf("the open returned when the file had %d bytes", a.Size)
	}
	must(t, f.Close(ctx))
}

func TestNextOpenReportsWriteBackError(t *testing.T) { inBubble(t, testNextOpenReportsWriteBackError) }

func testNextOpenReportsWriteBackError(t *testing.T) {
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
		t.Errorf("%d inodes are retained for reported errors, of %d", n, client.TrackedInodes(c))
	}
}

// No application sees the result of the kernel's flush at exit, so the next handle reports it
// again.
func TestErrorAtProcessExitStaysPending(t *testing.T) {
	inBubble(t, testErrorAtProcessExitStaysPending)
}

func testErrorAtProcessExitStaysPending(t *testing.T) {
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

func TestRenameOfUncachedNameCommitsDataFirst(t *testing.T) {
	inBubble(t, testRenameOfUncachedNameCommitsDataFirst)
}

func testRenameOfUncachedNameCommitsDataFirst(t *testing.T) {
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

func TestExpiredLeaseHolderRefetchesSize(t *testing.T) {
	inBubble(t, testExpiredLeaseHolderRefetchesSize)
}

func testExpiredLeaseHolderRefetchesSize(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, clockOffset := cl.mountWithClock(t)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	f := create(t, c, "f")
	write(t, f, []byte("abc"), 0)
	must(t, f.Sync(ctx))
	cl.expire(c.Session())
	g := open(t, other, "f", unix.O_RDWR)
	write(t, g, []byte("abcdef"), 0)
	must(t, g.Sync(ctx))
	clockOffset.Store(int64(time.Minute))
	got := make([]byte, 10)
	if n, err := f.Read(ctx, got, 0); err == nil && string(got[:n]) != "abcdef" {
		t.Errorf("%q", got[:n])
	}
	_ = f.Close(ctx)
	must(t, g.Close(ctx))
}

// A committed change whose reply is lost must not hide another client's later change.
func TestLateCommitReplyKeepsNewerAttributes(t *testing.T) {
	inBubble(t, testLateCommitReplyKeepsNewerAttributes)
}

func testLateCommitReplyKeepsNewerAttributes(t *testing.T) {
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
		t.Errorf("the time is %d before the reply has arrived", at)
		close(answer)
	case <-time.After(200 * time.Millisecond):
		close(answer)
		if at := <-got; at != 2 {
			t.Errorf("the time is %d", at)
		}
	}
	must(t, f.Close(ctx))
}

// An append during the return of the lease starts at the size that a deferred truncate has set.
func TestAppendFollowsPendingTruncate(t *testing.T) { inBubble(t, testAppendFollowsPendingTruncate) }

func testAppendFollowsPendingTruncate(t *testing.T) {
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
	testkit.Eventually(t, "the lease to be returned", func() bool { return !client.HoldsExclusive(c, inoOf(f)) })
	go func() { time.Sleep(300 * time.Millisecond); close(goOn) }() // The append starts first.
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

// The session expires with one attribute change in flight and another one pending.
func TestFlushEndsAfterSessionExpiry(t *testing.T) { inBubble(t, testFlushEndsAfterSessionExpiry) }

func testFlushEndsAfterSessionExpiry(t *testing.T) {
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
	// finds the expiry
	_, err := c.Create(ctx, me, cfs.RootIno, "g", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	release()
	must(t, within(t, "the first flush", func() error { return <-first }))
	wantKind(t, within(t, "the sync", func() error { return f.Sync(ctx) }), cfs.NoSession)
	must(t, f.Close(ctx))
}

// Once the outcome of a canceled command is known, the client agrees with the leader.
func TestCanceledCommandArrivesLate(t *testing.T) { inBubble(t, testCanceledCommandArrivesLate) }

func testCanceledCommandArrivesLate(t *testing.T) {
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
		t.Error("the canceled command succeeded")
	}
	release()
	testkit.Eventually(t, "the outcome to be known", func() bool { return !client.OutcomeUnknown(f) })
	a, err := c.GetAttr(ctx, inoOf(f))
	must(t, err)
	if want := cl.attr(inoOf(f)); a.Size != want.Size {
		t.Errorf("the size is %d in the client and %d in the cluster", a.Size, want.Size)
	}
	must(t, f.Close(ctx))
}
