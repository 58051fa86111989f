package client_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Entries that were cached before a rename must not reappear when the lease is returned.
func TestQueuedRenameReplacesCachedEntries(t *testing.T) {
	inBubble(t, testQueuedRenameReplacesCachedEntries)
}

func testQueuedRenameReplacesCachedEntries(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	createFile := func(name string) cfs.Ino {
		a, err := c.Create(ctx, me, dir, name, cfs.ModeRegular|0o644, 0, "", true)
		must(t, err)
		return a.Ino
	}
	createFile("final")
	must(t, c.SyncDir(ctx, dir))
	i := createFile("tmp")
	must(t, c.Unlink(ctx, me, dir, "final"))
	must(t, c.Rename(ctx, me, dir, "tmp", dir, "final", 0))
	must(t, c.SyncDir(ctx, dir))
	must(t, client.ReturnLease(ctx, c, dir))
	if a, err := c.Lookup(ctx, dir, "final"); err != nil || a.Ino != i {
		t.Errorf("the new name is %d, %v", a.Ino, err)
	}
	if a, err := c.Lookup(ctx, dir, "tmp"); cfs.KindOf(err) != cfs.NotFound {
		t.Errorf("the old name is %d, %v", a.Ino, err)
	}
}

func TestRewrittenFileIsCommittedAtClose(t *testing.T) {
	inBubble(t, testRewrittenFileIsCommittedAtClose)
}

func testRewrittenFileIsCommittedAtClose(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, ctx := cl.mount(t, exclusiveLeases), t.Context()
	f, err := c.Open(ctx, put(t, c, "rewritten", []byte("old content")), unix.O_RDWR|unix.O_TRUNC)
	must(t, err)
	write(t, f, []byte("content"), 0)
	must(t, f.Close(ctx))
	testkit.Eventually(t, "the commit of the rewritten file", func() bool { return cl.attr(inoOf(f)).Size == 7 })
}

func TestWriteBehindBatchesRenames(t *testing.T) { inBubble(t, testWriteBehindBatchesRenames) }

func testWriteBehindBatchesRenames(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	sub, err := c.Create(ctx, me, dir, "sub", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	_, commands := cl.countCommands()
	before := commands()
	const files = 100
	inos := map[cfs.Ino]bool{}
	for k := range files {
		made, err := c.Create(ctx, me, dir, "tmp", cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
		i := made.Ino
		inos[i] = true
		to := sub.Ino
		if k%2 == 0 {
			to = dir
		}
		must(t, c.Rename(ctx, me, dir, "tmp", to, fmt.Sprint(k/4), 0)) // Half replace a file.
		_, err = c.Lookup(ctx, dir, "tmp")
		wantKind(t, err, cfs.NotFound)
		if a, err := c.Lookup(ctx, to, fmt.Sprint(k/4)); err != nil || a.Ino != i {
			t.Fatalf("%+v %v", a, err)
		}
	}
	must(t, c.SyncDir(ctx, dir))
	if n := commands() - before; n > files/2 {
		t.Errorf("%d commands", n)
	}
	left := 0
	for i := range inos {
		if cl.attr(i).Nlink == 1 {
			left++
		}
	}
	other := cl.mount(t, exclusiveLeases)
	if a, z := names(t, other, dir), names(t, other, sub.Ino); left != files/2 || len(a) != files/4+1 || len(z) != files/4 {
		t.Errorf("%d files are left, names %v and %v", left, a, z)
	}
}

func TestReadDoesNotWaitForQueuedRename(t *testing.T) {
	inBubble(t, testReadDoesNotWaitForQueuedRename)
}

func testReadDoesNotWaitForQueuedRename(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	made, err := c.Create(ctx, me, dir, "old", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(made, unix.O_RDWR)
	_, err = f.Write(ctx, []byte("content"), 0)
	must(t, err)
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
	must(t, c.SyncDir(ctx, dir))
	must(t, client.ReturnLease(ctx, c, made.Ino))

	release := cl.stall(t, cfs.OpRename)
	must(t, c.Rename(ctx, me, dir, "old", dir, "new", 0))
	soon, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if f, err = c.Open(soon, made.Ino, unix.O_RDONLY); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 7)
	if _, err := f.Read(soon, got, 0); err != nil || string(got) != "content" {
		t.Errorf("%q %v", got, err)
	}
	if cl.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: "old"}).Kind != cfs.KindOK {
		t.Error("the rename was committed before the read")
	}
	release()
	must(t, f.Close(ctx))
	must(t, c.SyncDir(ctx, dir))
}

// A rename changes the ctime at once, and the commit keeps that value.
func TestQueuedRenameSetsCtime(t *testing.T) { inBubble(t, testQueuedRenameSetsCtime) }

func testQueuedRenameSetsCtime(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	for _, owned := range []bool{true, false} {
		made, err := c.Create(ctx, me, dir, "old", cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
		if !owned {
			must(t, c.SyncDir(ctx, dir))
			must(t, client.ReturnLease(ctx, c, made.Ino))
		}
		must(t, c.Rename(ctx, me, dir, "old", dir, "new", 0))
		now, err := c.GetAttr(ctx, made.Ino)
		must(t, err)
		must(t, c.SyncDir(ctx, dir))
		later, err := c.GetAttr(ctx, made.Ino)
		must(t, err)
		if there := cl.attr(made.Ino); now.CtimeNS <= made.CtimeNS || later.CtimeNS != now.CtimeNS || there.CtimeNS != now.CtimeNS {
			t.Errorf("owned %v: made at %d, %d after the rename, %d when it was committed, %d in the cluster", owned, made.CtimeNS, now.CtimeNS, later.CtimeNS, there.CtimeNS)
		}
		must(t, c.Unlink(ctx, me, dir, "new"))
	}
}

// A read does not wait for a rename, so the attributes in its response can predate the rename.
func TestReadKeepsCtimeOfRename(t *testing.T) {
	for name, tc := range map[string]struct {
		cred      cfs.Cred
		committed bool // before the response arrives
	}{
		"queued":      {cred: me},
		"committed":   {cred: me, committed: true},
		"synchronous": {cred: cfs.Cred{Enforce: true}, committed: true},
	} {
		runInBubble(t, name, func(t *testing.T) { testReadKeepsCtimeOfRename(t, tc.cred, tc.committed) })
	}
}

func testReadKeepsCtimeOfRename(t *testing.T, cred cfs.Cred, committed bool) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	made, err := c.Create(ctx, me, dir, "a", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(made, unix.O_RDWR)
	_, err = f.Write(ctx, []byte("content"), 0)
	must(t, err)
	must(t, f.Sync(ctx))
	// This rename gives the file a generation that the client has not seen.
	must(t, c.Rename(ctx, me, dir, "a", dir, "b", 0))
	must(t, c.SyncDir(ctx, dir))

	answered, signal := newGate(t)
	gate, deliver := newGate(t)
	cl.afterQuery.set(func(q *cfs.Query) {
		if q.Kind == cfs.QueryExtents {
			signal()
			<-gate
		}
	})
	client.EvictExtents(f)
	read := make(chan error)
	go func() {
		_, err := f.Read(ctx, make([]byte, 7), 0)
		read <- err
	}()
	<-answered

	time.Sleep(time.Millisecond)
	commit := cl.stall(t, cfs.OpRename)
	if committed {
		commit()
	}
	must(t, c.Rename(ctx, cred, dir, "b", dir, "c", 0))
	if committed {
		must(t, c.SyncDir(ctx, dir))
	}
	want, err := c.GetAttr(ctx, made.Ino)
	must(t, err)
	deliver()
	must(t, <-read)
	got, err := c.GetAttr(ctx, made.Ino)
	must(t, err)
	commit()
	must(t, c.SyncDir(ctx, dir))
	if stored := cl.attr(made.Ino); got.CtimeNS != want.CtimeNS || stored.CtimeNS != want.CtimeNS {
		t.Errorf("the ctime is %d after the rename, %d after the read and %d in the cluster",
			want.CtimeNS, got.CtimeNS, stored.CtimeNS)
	}
	must(t, f.Close(ctx))
}
