package client_test

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// untar makes a file as tar does, and leaves it to the client when it is committed.
func untar(t *testing.T, c *client.Client, dir cfs.Ino, name string, data []byte) cfs.Ino {
	t.Helper()
	ctx := t.Context()
	a, err := c.Create(ctx, me, dir, name, cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(a, unix.O_WRONLY)
	write(t, f, data, 0)
	_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetUID|cfs.SetGID|cfs.SetKillPriv, cfs.Attr{UID: 7, GID: 8})
	must(t, err)
	_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o4751})
	must(t, err)
	_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetAtime|cfs.SetMtime, cfs.Attr{AtimeNS: 11, MtimeNS: 12})
	must(t, err)
	must(t, f.Flush(ctx))
	must(t, f.Close(ctx))
	return a.Ino
}

func tarred(t *testing.T, what string, a cfs.Attr, size uint64) {
	t.Helper()
	if a.Mode != cfs.ModeRegular|0o4751 || a.UID != 7 || a.GID != 8 || a.AtimeNS != 11 || a.MtimeNS != 12 || a.Size != size {
		t.Errorf("%s: %+v", what, a)
	}
}

// TestFolding: what follows the creation of a file is one operation, when somebody asks.
func TestFolding(t *testing.T) { inBubble(t, testFolding) }

func testFolding(t *testing.T) {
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
	tarred(t, "here", a, 7)
	// A look at the attributes is a report; nothing is committed for it.
	a, err = other.GetAttr(ctx, i)
	must(t, err)
	tarred(t, "elsewhere", a, 7)
	if n := ops(cfs.OpSetAttr) + ops(cfs.OpWrite); n != 0 {
		t.Errorf("%d operations were sent for a report", n)
	}
	check(t, other, "f", []byte("content"))
	if cl.attr(i).Owner != 0 {
		t.Error("still owned")
	}
	tarred(t, "in the state", cl.attr(i), 7)
	// One surrender more for each recall that finds it given up already.
	if w, s := ops(cfs.OpWrite), ops(cfs.OpSurrender); w != 1 || s < 1 {
		t.Errorf("%d writes, %d surrenders", w, s)
	}
	if a, err := c.GetAttr(ctx, i); err != nil || a.CtimeNS != cl.attr(i).CtimeNS {
		t.Errorf("the change time moved at the commit: %+v, %v", a, err)
	}
}

// TestSyncOfOwned: fsync is durable, ownership or not.
func TestSyncOfOwned(t *testing.T) { inBubble(t, testSyncOfOwned) }

func testSyncOfOwned(t *testing.T) {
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
	_, err = c.SetAttr(t.Context(), me, inoOf(f), cfs.SetSize, cfs.Attr{Size: 10}) // shorter: at once
	must(t, err)
	if a := cl.attr(inoOf(f)); a.Size != 10 {
		t.Errorf("after the truncation: %+v", a)
	}
	must(t, f.Close(t.Context()))
}

// TestTimerCommitsMany: files that are closed are committed and given up together, and in time.
func TestTimerCommitsMany(t *testing.T) { inBubble(t, testTimerCommitsMany) }

func testTimerCommitsMany(t *testing.T) {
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
	testkit.Eventually(t, "all to be given up", func() bool { return client.ExclusiveLeases(c) == 0 })
	for _, i := range inos {
		a := cl.attr(i)
		tarred(t, "in the state", a, 1)
		if a.Owner != 0 {
			t.Error("still owned")
		}
	}
	if w, s := ops(cfs.OpWrite), ops(cfs.OpSurrender); w != files || s != files {
		t.Errorf("%d writes, %d surrenders", w, s)
	}
	if n := commands() - made; n > files/2 {
		t.Errorf("%d commands for %d files", n, files)
	}
	testkit.Eventually(t, "nothing to be known of them", func() bool { return client.TrackedInodes(c) == 0 })
}

// TestOneRefusedOfMany: the others are committed without it, and its writer is told.
func TestOneRefusedOfMany(t *testing.T) { inBubble(t, testOneRefusedOfMany) }

func testOneRefusedOfMany(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	var files []*client.File
	for k := range 10 {
		f := create(t, c, fmt.Sprint(k))
		write(t, f, []byte("x"), 0)
		files = append(files, f)
	}
	// As if the leader had ended the lease of one without a word.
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

// TestOwnedDirectory: its creator asks nobody for its names, and another gets it by asking.
func TestOwnedDirectory(t *testing.T) { inBubble(t, testOwnedDirectory) }

func testOwnedDirectory(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	dir, err := c.Create(ctx, me, cfs.RootIno, "dir", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	asked := cl.countQueries()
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
	if n := asked(cfs.QueryLookup) + asked(cfs.QueryReadDir) + asked(cfs.QueryGetAttr); n != 0 || len(mine) != 19 {
		t.Errorf("%d questions, %d names", n, len(mine))
	}
	if theirs := names(t, other, dir.Ino); fmt.Sprint(theirs) != fmt.Sprint(mine) {
		t.Errorf("another lists %v, we %v", theirs, mine)
	}
	if cl.attr(dir.Ino).Owner != 0 {
		t.Error("still owned")
	}
	put(t, other, "f", []byte("some"))
	check(t, other, "f", []byte("some"))
	must(t, other.Unlink(ctx, me, dir.Ino, "2"))
	_, err = c.Lookup(ctx, dir.Ino, "2")
	wantKind(t, err, cfs.NotFound)
	if a, err := other.Lookup(ctx, dir.Ino, "3"); err != nil {
		t.Error(err)
	} else {
		tarred(t, "elsewhere", a, 1)
	}
}

// TestOwnerSleeps: a session that ended takes what it kept back with it; its writer is told, and nothing is overwritten.
func TestOwnerSleeps(t *testing.T) { inBubble(t, testOwnerSleeps) }

func testOwnerSleeps(t *testing.T) {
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

// TestDeletedBeforeCommit: what is written to a file that is deleted soon is never put.
func TestDeletedBeforeCommit(t *testing.T) { inBubble(t, testDeletedBeforeCommit) }

func testDeletedBeforeCommit(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	ops, _ := cl.countCommands()
	untar(t, c, cfs.RootIno, "f", randomBytes(1, 100<<10))
	must(t, c.Unlink(t.Context(), me, cfs.RootIno, "f"))
	if n := ops(cfs.OpWrite) + ops(cfs.OpSetAttr); n != 0 {
		t.Errorf("%d operations", n)
	}
	if n := client.ExclusiveLeases(c); n != 0 {
		t.Errorf("%d inodes are owned", n)
	}
	if n := counter(t, c, "shards_put"); n != 0 {
		t.Errorf("%d shards were put", n)
	}
}

// TestCommitMeetsRemoval: a commit that is refused because its file has just been removed has lost nothing.
func TestCommitMeetsRemoval(t *testing.T) { inBubble(t, testCommitMeetsRemoval) }

func testCommitMeetsRemoval(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	i := untar(t, c, cfs.RootIno, "f", []byte("hello"))
	// As if the answer to this client's unlink were still on its way.
	submit(t, c, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"})
	client.StartLeaseReturn(c, i)
	if err := c.SyncAll(t.Context()); err != nil {
		t.Errorf("a loss is reported: %v", err)
	}
	testkit.Eventually(t, "the file to be forgotten", func() bool { return client.TrackedInodes(c) == 0 })
}
