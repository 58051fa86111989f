package client

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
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
	b := newBed(t, 3)
	b.existing(t, "f", cfs.ModeRegular|0o644)
	c, _ := b.mountLeased(t)
	other, _ := b.mountLeased(t)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR)
	write(t, f, []byte("older"), 0)
	s := c.session.Load()
	b.expire(s.id)
	g := open(t, other, "f", unix.O_RDWR)
	write(t, g, []byte("newer"), 0)
	must(t, g.Sync(ctx))
	synced := make(chan error, 2)
	var once sync.Once
	c.Observe(told{func() { once.Do(func() { synced <- f.Sync(ctx) }) }})
	must(t, c.sessionLost(ctx, s))
	wantKind(t, <-synced, cfs.NoSession)
	must(t, f.Close(ctx))
	must(t, g.Close(ctx))
	check(t, other, "f", []byte("newer"))
}

// TestLateAppend: an append that was kept back goes to the end, wherever that is by then.
func TestLateAppend(t *testing.T) { inBubble(t, testLateAppend) }

func testLateAppend(t *testing.T) {
	b := newBed(t, 3)
	i := b.existing(t, "f", cfs.ModeRegular|0o644)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR|unix.O_APPEND)
	write(t, f, []byte("mine;"), 0)
	write(t, f, []byte("too;"), 0)
	b.apply(b.sess, cfs.Op{Kind: cfs.OpWrite, Ino: i, Attr: cfs.Attr{Size: 7},
		Extents: []cfs.Extent{{Len: 7, Kind: cfs.ExtentInline, Inline: []byte("theirs;")}}})
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
	other := b.mount(t)
	check(t, other, "f", []byte("theirs;mine;too;"))
}

// TestAppendOfWhoLosesTheFile: an append of a file that is owned goes behind what others append while it waits for memory.
func TestAppendOfWhoLosesTheFile(t *testing.T) { inBubble(t, testAppendOfWhoLosesTheFile) }

func testAppendOfWhoLosesTheFile(t *testing.T) {
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	must(t, create(t, c, "log").Close(ctx))
	f := open(t, c, "log", unix.O_WRONLY|unix.O_APPEND)
	write(t, f, []byte("first;"), 0)
	must(t, f.Sync(ctx))
	m := c.memory
	fill := func(by int64) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.used += by
		close(m.freed)
		m.freed = make(chan struct{})
	}
	fill(m.limit)
	written := make(chan error, 1)
	go func() {
		_, err := f.Write(ctx, bytes.Repeat([]byte("mine;"), 100), 0)
		written <- err
	}()
	for f.n.order.TryAcquire(orderAlone) {
		f.n.order.Release(orderAlone)
		time.Sleep(time.Millisecond)
	}
	time.Sleep(10 * time.Millisecond) // it waits for memory
	if !f.n.isOwned() {
		t.Fatal("the file is not owned")
	}
	must(t, c.surrender(ctx, f.n.ino))
	b.apply(b.sess, cfs.Op{Kind: cfs.OpWrite, Ino: f.n.ino, Attr: cfs.Attr{Size: 13},
		Extents: []cfs.Extent{{Off: 6, Len: 7, Kind: cfs.ExtentInline, Inline: []byte("theirs;")}}})
	fill(-m.limit)
	must(t, <-written)
	must(t, f.Close(ctx))
	check(t, b.mount(t), "log", append([]byte("first;theirs;"), bytes.Repeat([]byte("mine;"), 100)...))
}

// TestWriteBehindAnotherGivesUp: who waits for his turn at a file can be killed.
func TestWriteBehindAnotherGivesUp(t *testing.T) { inBubble(t, testWriteBehindAnotherGivesUp) }

func testWriteBehindAnotherGivesUp(t *testing.T) {
	b := newBed(t, 3)
	f := create(t, b.mount(t), "f")
	must(t, f.n.order.take(t.Context(), orderAlone))
	for _, appends := range []bool{false, true} {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err := f.n.write(ctx, []byte("x"), 0, appends, Origin{})
		cancel()
		wantKind(t, err, cfs.Timeout)
	}
	f.n.order.Release(orderAlone)
	must(t, f.Close(t.Context()))
}

// TestOpenWaitsForTheWriter: who is told that another opens a file says so when what it has written is committed, though that takes long.
func TestOpenWaitsForTheWriter(t *testing.T) { inBubble(t, testOpenWaitsForTheWriter) }

func testOpenWaitsForTheWriter(t *testing.T) {
	b := newBed(t, 3)
	i := b.existing(t, "f", cfs.ModeRegular|0o644)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_RDWR)
	write(t, f, []byte("older"), 0)
	hook(&b.before, func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpWrite {
			time.Sleep(4 * ForgetTimeout)
		}
	})
	l := b.leases
	l.mu.Lock()
	r := l.recallLocked(l.sessionLocked(c.session.Load().id), &wirepb.Recall{Kind: uint32(wire.RecallShare), Ino: uint64(i)})
	l.waitLocked(ctx, time.Minute, func() bool { return len(r.acks) > 0 })
	l.mu.Unlock()
	if a := b.attr(i); a.Size != 5 {
		t.Errorf("it is acknowledged when the file has %d bytes", a.Size)
	}
	must(t, f.Close(ctx))
}

// TestFailureAfterClose: who opens a file next is told what could not be committed after it was closed.
func TestFailureAfterClose(t *testing.T) { inBubble(t, testFailureAfterClose) }

func testFailureAfterClose(t *testing.T) {
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	f := create(t, c, "f")
	must(t, f.Sync(ctx))
	write(t, f, []byte("lost"), 0)
	must(t, f.Close(ctx))
	s := c.session.Load()
	b.expire(s.id)
	must(t, c.sessionLost(ctx, s))
	f = open(t, c, "f", unix.O_RDWR)
	wantKind(t, f.Sync(ctx), cfs.NoSession)
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
	if n := c.inodes.mourned.Load(); n != 0 || len(c.inodes.all()) != 0 {
		t.Errorf("%d inodes are kept for what has been told, of %d", n, len(c.inodes.all()))
	}
}

// TestFailureNobodyHeard: what the kernel asks when a process exits is heard by nobody, so the next is told.
func TestFailureNobodyHeard(t *testing.T) { inBubble(t, testFailureNobodyHeard) }

func testFailureNobodyHeard(t *testing.T) {
	b := newBed(t, 3)
	b.existing(t, "f", cfs.ModeRegular|0o644)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	f := open(t, c, "f", unix.O_WRONLY)
	b.refuseStripes.Store(true)
	write(t, f, randomBytes(1, 100_000), 0)
	unheard := context.WithValue(ctx, Unheard{}, true)
	wantKind(t, f.Flush(unheard), cfs.NoSpace)
	wantKind(t, c.WritesLost(f.n.ino, time.Time{}), cfs.NoSpace)
	time.Sleep(time.Nanosecond) // The clock has not advanced since the failure.
	must(t, c.WritesLost(f.n.ino, time.Now()))
	_, err := f.Write(unheard, []byte("x"), 0)
	wantKind(t, err, cfs.NoSpace)
	write(t, f, randomBytes(1, 100_000), 0)
	wantKind(t, f.Close(unheard), cfs.NoSpace)
	b.refuseStripes.Store(false)
	f = open(t, c, "f", unix.O_WRONLY)
	write(t, f, []byte("this is not what failed"), 0)
	wantKind(t, c.Commit(ctx, f.n.ino), cfs.NoSpace)
	wantKind(t, f.Sync(ctx), cfs.NoSpace)
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
}

// TestReplaceByAnUnknownName: the new version is there before it takes the old one's place, though its name is not known any more.
func TestReplaceByAnUnknownName(t *testing.T) { inBubble(t, testReplaceByAnUnknownName) }

func testReplaceByAnUnknownName(t *testing.T) {
	b := newBed(t, 3)
	b.existing(t, "f", cfs.ModeRegular|0o644)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	f := create(t, c, "new")
	write(t, f, []byte("content"), 0)
	must(t, f.Close(ctx))
	c.leases.forget()
	must(t, c.Rename(ctx, me, cfs.RootIno, "new", cfs.RootIno, "f", 0))
	if a := b.attr(f.n.ino); a.Size != 7 {
		t.Errorf("it has %d bytes", a.Size)
	}
}

// TestStaleOwnerReads: an owner that has slept past its lease does not answer from memory how long a file is.
func TestStaleOwnerReads(t *testing.T) { inBubble(t, testStaleOwnerReads) }

func testStaleOwnerReads(t *testing.T) {
	b := newBed(t, 3)
	c, ahead := b.mountLeased(t)
	other, _ := b.mountLeased(t)
	ctx := t.Context()
	f := create(t, c, "f")
	write(t, f, []byte("abc"), 0)
	must(t, f.Sync(ctx))
	b.expire(c.session.Load().id)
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
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	other, _ := b.mountLeased(t)
	ctx := t.Context()
	f := create(t, c, "f")
	must(t, f.Sync(ctx))
	i := f.n.ino
	_, err := c.SetAttr(ctx, me, i, cfs.SetMtime, cfs.Attr{MtimeNS: 1})
	must(t, err)
	mine := c.session.Load().id
	lost, answer := make(chan struct{}), make(chan struct{})
	var once sync.Once
	hook(&b.after, func(cmd *cfs.Command) bool {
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
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	other, _ := b.mountLeased(t)
	ctx := t.Context()
	f := create(t, c, "f")
	g := open(t, c, "f", unix.O_WRONLY|unix.O_APPEND)
	write(t, f, []byte("x"), 0)
	mine := c.session.Load().id
	away, goOn := make(chan struct{}), make(chan struct{})
	var once sync.Once
	hook(&b.before, func(cmd *cfs.Command) {
		if cmd.Session == mine && cmd.Ops[0].Kind == cfs.OpWrite {
			once.Do(func() { close(away); <-goOn })
		}
	})
	synced := make(chan error, 1)
	go func() { synced <- f.Sync(ctx) }()
	<-away
	_, err := c.SetAttr(ctx, me, f.n.ino, cfs.SetSize, cfs.Attr{Size: 1000})
	must(t, err)
	seen := make(chan error, 1)
	go func() {
		_, err := other.SetAttr(ctx, me, f.n.ino, cfs.SetMode, cfs.Attr{Mode: 0o600})
		seen <- err
	}()
	eventually(t, "the file to be given up", func() bool { return !f.n.isOwned() })
	go func() { time.Sleep(300 * time.Millisecond); close(goOn) }() // the append is there before
	write(t, g, []byte("tail"), 0)
	must(t, <-synced)
	must(t, g.Sync(ctx))
	must(t, <-seen)
	must(t, g.Close(ctx))
	must(t, f.Close(ctx))
	if a := b.attr(f.n.ino); a.Size != 1004 {
		t.Errorf("%d bytes", a.Size)
	}
}
