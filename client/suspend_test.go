package client

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func suspend(t *testing.T, c *Client) []byte {
	t.Helper()
	state, err := c.Suspend(t.Context())
	must(t, err)
	return state
}

// resume continues a session and its handles, without FinishResume.
func (b *bed) resume(t *testing.T, state []byte, files ...**File) *Client {
	t.Helper()
	c := b.mount(t, func(cfg *Config) { cfg.Resume, cfg.WriteBehind = state, true })
	c.shares.Store(false)
	for _, f := range files {
		reopened, err := c.Reopen(t.Context(), (*f).State())
		must(t, err)
		*f = reopened
	}
	return c
}

func (b *bed) exists(i cfs.Ino) bool {
	return b.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Kind == cfs.KindOK
}

func TestResumeKeepsFilesAndLocks(t *testing.T) { inBubble(t, testResumeKeepsFilesAndLocks) }

func testResumeKeepsFilesAndLocks(t *testing.T) {
	b, ctx := newBed(t, 3), t.Context()
	c, _ := b.mountLeased(t)
	other, session := b.mount(t), c.Session()
	log, unlinked, dropped := create(t, c, "log", os.O_RDWR|os.O_APPEND), create(t, c, "unlinked"), create(t, c, "dropped")
	must(t, c.Unlink(ctx, cfs.Cred{}, cfs.RootIno, "unlinked"))
	must(t, c.Unlink(ctx, cfs.Cred{}, cfs.RootIno, "dropped"))
	must(t, c.SetLock(ctx, log.n.ino, posix(7, cfs.LockWrite, 0, 9), false))

	// More rounds than a session can have grants of inode numbers.
	var want []byte
	for round := range uint64(8) {
		data := randomBytes(round, 100<<10)
		write(t, log, data, 0)
		write(t, unlinked, data, uint64(len(want)))
		want = append(want, data...)
		c = b.resume(t, suspend(t, c), &log, &unlinked)
		wantKind(t, other.SetLock(ctx, log.n.ino, posix(1, cfs.LockWrite, 0, 0), false), cfs.Locked)
		if round == 0 && !b.exists(dropped.n.ino) {
			t.Error("an open file was deleted before FinishResume")
		}
		c.FinishResume()
		eventually(t, "inode numbers", func() bool { return c.peekIno(c.session.Load()) != 0 })
	}
	if c.Session() != session {
		t.Errorf("session = %d, want %d", c.Session(), session)
	}
	check(t, other, "log", want)
	same(t, "the unlinked file", readAll(t, unlinked, 1<<20), want)

	must(t, c.ReleaseOwner(ctx, log.n.ino, cfs.LockPosix, 7))
	must(t, other.SetLock(ctx, log.n.ino, posix(1, cfs.LockWrite, 0, 0), false))
	must(t, unlinked.Close(ctx))
	b.eventually("the unlinked files are deleted", func() bool { return !b.exists(unlinked.n.ino) && !b.exists(dropped.n.ino) })
}

// The old process takes its session back if the new one fails. It must not get the saved replies of
// the commands that the new one has sent.
func TestResumeTwice(t *testing.T) { inBubble(t, testResumeTwice) }

func testResumeTwice(t *testing.T) {
	b := newBed(t, 3)
	c := b.mount(t)
	f := create(t, c, "f")
	state := suspend(t, c)
	first := b.resume(t, state, &f)
	suspend(t, first)
	second := b.resume(t, state, &f)
	second.FinishResume()
	if used, next := first.session.Load().stripes.lowest(), second.session.Load().stripes.lowest(); next < used {
		t.Errorf("stripe IDs start at %d, below %d", next, used)
	}
	data := randomBytes(1, 100<<10)
	write(t, f, data, 0)
	must(t, f.Sync(t.Context()))
	check(t, b.mount(t), "f", data)
}

type countingDrainer struct{ drains int }

func (*countingDrainer) ForgetInode(cfs.Ino)           {}
func (*countingDrainer) ForgetNames(cfs.Ino)           {}
func (*countingDrainer) ForgetAll()                    {}
func (d *countingDrainer) Drain(context.Context) error { d.drains++; return nil }

// A snapshot that starts during a takeover must include the data that the new mount inherits.
func TestSyncRecallWaitsForResume(t *testing.T) { inBubble(t, testSyncRecallWaitsForResume) }

func testSyncRecallWaitsForResume(t *testing.T) {
	b := newBed(t, 3)
	c := b.resume(t, suspend(t, b.mount(t)))
	ack, done := &wirepb.Ack{}, make(chan struct{})
	go func() {
		defer close(done)
		c.syncFor(^uint64(0), 0, ack) // No epoch has this number, so the answer is not sent.
	}()
	must(t, create(t, c, "f").Close(t.Context())) // Round trips give the recall time to overtake.
	observer := &countingDrainer{}
	c.Observe(observer)
	c.FinishResume()
	<-done
	if observer.drains != 1 || ack.Kind != uint32(wire.AckSynced) {
		t.Errorf("%d drains and answer %d, want 1 and AckSynced", observer.drains, ack.Kind)
	}
}

func TestResumeAfterExpiryFencesLockedFiles(t *testing.T) {
	inBubble(t, testResumeAfterExpiryFencesLockedFiles)
}

func testResumeAfterExpiryFencesLockedFiles(t *testing.T) {
	b, ctx := newBed(t, 3), t.Context()
	c := b.mount(t)
	locked, plain := create(t, c, "locked"), create(t, c, "plain")
	must(t, c.SetLock(ctx, locked.n.ino, flock(7, cfs.LockWrite), false))
	state := suspend(t, c)
	b.expire(c.Session())
	c = b.resume(t, state, &locked, &plain)
	c.FinishResume()

	// The fence and the unreported error survive another hand-over.
	c = b.resume(t, suspend(t, c), &locked, &plain)
	c.FinishResume()
	wantKind(t, locked.Sync(ctx), cfs.NoSession)
	must(t, locked.Sync(ctx))
	_, err := locked.Write(ctx, []byte("x"), 0)
	wantKind(t, err, cfs.NoSession)
	wantKind(t, c.SetLock(ctx, locked.n.ino, flock(7, cfs.LockWrite), false), cfs.NoSession)
	write(t, plain, []byte("x"), 0)
	must(t, plain.Sync(ctx))
}

func TestFailedSuspendLeavesTheClientWorking(t *testing.T) {
	inBubble(t, testFailedSuspendLeavesTheClientWorking)
}

func testFailedSuspendLeavesTheClientWorking(t *testing.T) {
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	write(t, f, []byte("one"), 0)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := c.Suspend(canceled)
	wantKind(t, err, cfs.Canceled)
	write(t, f, []byte("two"), 3)
	must(t, f.Close(t.Context()))
	check(t, b.mount(t), "f", []byte("onetwo"))
}

func TestResumeRejectsBadState(t *testing.T) { inBubble(t, testResumeRejectsBadState) }

func testResumeRejectsBadState(t *testing.T) {
	b := newBed(t, 3)
	c := b.mount(t)
	state := suspend(t, c)
	for _, bad := range []struct {
		old, new string
		want     cfs.Kind
	}{
		{`"Version":1`, `"Version":2`, cfs.Unsupported},
		{`"Cluster":"`, `"Cluster":"other`, cfs.WrongCluster},
		{`"BootNS":`, `"BootNS":9000000000000000000,"x":`, cfs.Invalid},
		{`"NextSeq":`, `"NextSeq":0,"x":`, cfs.Invalid},
		{`{`, `[`, cfs.Invalid},
	} {
		changed := bytes.Replace(state, []byte(bad.old), []byte(bad.new), 1)
		_, err := New(t.Context(), Config{Network: testNetwork, Boot: testBoot, Servers: c.cfg.Servers, Resume: changed, Logger: slog.New(slog.DiscardHandler)})
		wantKind(t, err, bad.want)
	}
	_, err := b.resume(t, state).Reopen(t.Context(), HandleState{Ino: 99})
	wantKind(t, err, cfs.Invalid)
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
