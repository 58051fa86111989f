package client_test

import (
	"bytes"
	"context"
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

func suspend(t *testing.T, c *client.Client) []byte {
	t.Helper()
	state, err := c.Suspend(t.Context())
	must(t, err)
	return state
}

// resume continues a session and its handles, without FinishResume.
func (cl *cluster) resume(t *testing.T, state []byte, files ...**client.File) *client.Client {
	t.Helper()
	c := cl.mount(t, writeBehind, func(cfg *client.Config) { cfg.Resume = state })
	for _, f := range files {
		reopened, err := c.Reopen(t.Context(), (*f).State())
		must(t, err)
		*f = reopened
	}
	return c
}

func TestResumeKeepsFilesAndLocks(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testResumeKeepsFilesAndLocks)
}

func testResumeKeepsFilesAndLocks(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c := cl.mount(t, exclusiveLeases)
	other, session := cl.mount(t), c.Session()
	log, unlinked, dropped := create(t, c, "log", os.O_RDWR|os.O_APPEND), create(t, c, "unlinked"), create(t, c, "dropped")
	must(t, c.Unlink(ctx, cfs.Cred{}, cfs.RootIno, "unlinked"))
	must(t, c.Unlink(ctx, cfs.Cred{}, cfs.RootIno, "dropped"))
	must(t, c.SetLock(ctx, inoOf(log), posix(7, cfs.LockWrite, 0, 9), false))

	// More rounds than a session can have grants of inode numbers.
	var want []byte
	for round := range uint64(8) {
		data := randomBytes(round, 100<<10)
		write(t, log, data, 0)
		write(t, unlinked, data, uint64(len(want)))
		want = append(want, data...)
		c = cl.resume(t, suspend(t, c), &log, &unlinked)
		wantKind(t, other.SetLock(ctx, inoOf(log), posix(1, cfs.LockWrite, 0, 0), false), cfs.Locked)
		if round == 0 && !cl.exists(inoOf(dropped)) {
			t.Error("an open file was deleted before FinishResume")
		}
		c.FinishResume()
		testkit.Eventually(t, "inode numbers", func() bool { return client.HasInodeNumbers(c) })
	}
	if c.Session() != session {
		t.Errorf("session = %d, want %d", c.Session(), session)
	}
	check(t, other, "log", want)
	same(t, "the unlinked file", readAll(t, unlinked, 1<<20), want)

	must(t, c.ReleaseOwner(ctx, inoOf(log), cfs.LockPosix, 7))
	must(t, other.SetLock(ctx, inoOf(log), posix(1, cfs.LockWrite, 0, 0), false))
	must(t, unlinked.Close(ctx))
	testkit.Eventually(t, "the unlinked files are deleted", func() bool { return !cl.exists(inoOf(unlinked)) && !cl.exists(inoOf(dropped)) })
}

func TestResumeKeepsTheLedger(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, writer := newCluster(t, oneDevice), loss.Writer{User: cfs.UserOf(1001), Group: 7}
		c := cl.mount(t, exclusiveLeases)
		c.Losses().SetPolicy(loss.StopJobs)
		c.Losses().Record(loss.Incident{Writers: []loss.Writer{writer}, Cause: cfs.Superseded})
		c.Losses().AddNote(loss.Note{Path: "/lost\xff", Writers: []loss.Writer{writer}})
		marker := func(w loss.Writer) error {
			_, err := c.Create(loss.Process{Of: w}.Context(t.Context()), me, cfs.RootIno, "done", cfs.ModeRegular|0o644, 0, "", false)
			return err
		}
		wantKind(t, marker(writer), cfs.IO)
		c = cl.resume(t, suspend(t, c))
		c.Losses().SetPolicy(loss.StopJobs)
		c.FinishResume()
		wantKind(t, marker(writer), cfs.IO)
		must(t, marker(loss.Writer{User: writer.User, Group: 8}))
		if notes, _ := c.Losses().Notes(); len(notes) != 1 || notes[0].Path != "/lost\xff" {
			t.Errorf("the notes are %+v", notes)
		}
		c.ClearLosses()
		must(t, marker(writer))
	})
}

// The old process takes its session back if the new one fails. It must not get the saved replies of
// the commands that the new one has sent.
func TestResumeTwice(t *testing.T) { inBubble(t, testResumeTwice) }

func testResumeTwice(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	f := create(t, c, "f")
	state := suspend(t, c)
	first := cl.resume(t, state, &f)
	suspend(t, first)
	second := cl.resume(t, state, &f)
	second.FinishResume()
	if used, next := client.NextStripeCounter(first), client.NextStripeCounter(second); next < used {
		t.Errorf("stripe IDs start at %d, below %d", next, used)
	}
	data := randomBytes(1, 100<<10)
	write(t, f, data, 0)
	must(t, f.Sync(t.Context()))
	check(t, cl.mount(t), "f", data)
}

type countingDrainer struct{ drains int }

func (*countingDrainer) ForgetInode(cfs.Ino)           {}
func (*countingDrainer) ForgetNames(cfs.Ino)           {}
func (*countingDrainer) ForgetAll()                    {}
func (d *countingDrainer) Drain(context.Context) error { d.drains++; return nil }

// A snapshot that starts during a takeover must include the data that the new mount inherits.
func TestSyncRecallWaitsForResume(t *testing.T) { inBubble(t, testSyncRecallWaitsForResume) }

func testSyncRecallWaitsForResume(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.resume(t, suspend(t, cl.mount(t)))
	done := make(chan struct{})
	go func() {
		defer close(done)
		cl.syncSessions()
	}()
	testkit.Eventually(t, "the recall", func() bool { return cl.recalls.count(wire.RecallSync) > 0 })
	must(t, create(t, c, "f").Close(t.Context())) // Round trips give the recall time to overtake.
	observer := &countingDrainer{}
	c.Observe(observer)
	c.FinishResume()
	<-done
	if observer.drains != 1 {
		t.Errorf("%d drains, want 1", observer.drains)
	}
}

func TestResumeAfterExpiryFencesLockedFiles(t *testing.T) {
	inBubble(t, testResumeAfterExpiryFencesLockedFiles)
}

func testResumeAfterExpiryFencesLockedFiles(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c := cl.mount(t)
	locked, plain := create(t, c, "locked"), create(t, c, "plain")
	must(t, c.SetLock(ctx, inoOf(locked), flock(7, cfs.LockWrite), false))
	state := suspend(t, c)
	cl.expire(c.Session())
	c = cl.resume(t, state, &locked, &plain)
	c.FinishResume()

	// The fence and the unreported error survive another hand-over.
	c = cl.resume(t, suspend(t, c), &locked, &plain)
	c.FinishResume()
	wantKind(t, locked.Sync(ctx), cfs.NoSession)
	must(t, locked.Sync(ctx))
	_, err := locked.Write(ctx, []byte("x"), 0)
	wantKind(t, err, cfs.NoSession)
	wantKind(t, c.SetLock(ctx, inoOf(locked), flock(7, cfs.LockWrite), false), cfs.NoSession)
	write(t, plain, []byte("x"), 0)
	must(t, plain.Sync(ctx))
}

func TestFailedSuspendLeavesTheClientWorking(t *testing.T) {
	inBubble(t, testFailedSuspendLeavesTheClientWorking)
}

func testFailedSuspendLeavesTheClientWorking(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	write(t, f, []byte("one"), 0)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := c.Suspend(canceled)
	wantKind(t, err, cfs.Canceled)
	write(t, f, []byte("two"), 3)
	must(t, f.Close(t.Context()))
	check(t, cl.mount(t), "f", []byte("onetwo"))
}

func TestResumeRejectsBadState(t *testing.T) { inBubble(t, testResumeRejectsBadState) }

func testResumeRejectsBadState(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	state := suspend(t, c)
	for _, bad := range []struct {
		old, new string
		want     cfs.Kind
	}{
		{`"Version":1`, `"Version":3`, cfs.Unsupported},
		{`"Cluster":"`, `"Cluster":"other`, cfs.WrongCluster},
		{`"BootNS":`, `"BootNS":9000000000000000000,"x":`, cfs.Invalid},
		{`"NextSeq":`, `"NextSeq":0,"x":`, cfs.Invalid},
		{`{`, `[`, cfs.Invalid},
	} {
		changed := bytes.Replace(state, []byte(bad.old), []byte(bad.new), 1)
		_, err := client.New(t.Context(), cl.config(func(cfg *client.Config) { cfg.Resume = changed }))
		wantKind(t, err, bad.want)
	}
	_, err := cl.resume(t, state).Reopen(t.Context(), client.HandleState{Ino: 99})
	wantKind(t, err, cfs.Invalid)
}
