package client_test

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// visible returns the attributes that stat shows.
func visible(a cfs.Attr) cfs.Attr {
	a.Gen, a.ContentGen, a.Map, a.Owner = 0, 0, 0, 0
	return a
}

func getAttr(t *testing.T, c *client.Client, i cfs.Ino) cfs.Attr {
	t.Helper()
	a, err := c.GetAttr(t.Context(), i)
	must(t, err)
	return visible(a)
}

// wantCommitted commits everything and checks that the client and the cluster both have want.
func (cl *cluster) wantCommitted(t *testing.T, c *client.Client, want cfs.Attr) {
	t.Helper()
	must(t, c.SyncAll(t.Context()))
	if got := getAttr(t, c, want.Ino); got != want {
		t.Errorf("the commit changed the attributes:\nbefore %+v\nafter  %+v", want, got)
	}
	if got := visible(cl.attr(want.Ino)); got != want {
		t.Errorf("the cluster has other attributes:\nclient  %+v\ncluster %+v", want, got)
	}
}

func chmod(t *testing.T, c *client.Client, i cfs.Ino) cfs.Attr {
	t.Helper()
	a, err := c.SetAttr(t.Context(), me, i, cfs.SetMode, cfs.Attr{Mode: 0o700})
	must(t, err)
	return a
}

func TestMtimeOfWriteIntoEarlierChunk(t *testing.T) { inBubble(t, testMtimeOfWriteIntoEarlierChunk) }

func testMtimeOfWriteIntoEarlierChunk(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	write(t, f, make([]byte, 512), 0)
	write(t, f, make([]byte, 512), 4096)
	write(t, f, make([]byte, 512), 512)
	want := getAttr(t, c, inoOf(f))
	must(t, client.WriteBackFirstChunk(t.Context(), f))
	cl.wantCommitted(t, c, want)
	must(t, f.Close(t.Context()))
}

func TestWriteKeepsTimeOfOrigin(t *testing.T) { inBubble(t, testWriteKeepsTimeOfOrigin) }

func testWriteKeepsTimeOfOrigin(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	at := getAttr(t, c, inoOf(f)).CtimeNS + 1
	ctx := context.WithValue(t.Context(), client.OriginKey{}, &client.Origin{Opened: time.Unix(0, f.State().OpenedNS), MtimeNS: at})
	_, err := f.Write(ctx, []byte("x"), 0)
	must(t, err)
	a := getAttr(t, c, inoOf(f))
	if a.MtimeNS != at || a.CtimeNS != at {
		t.Errorf("mtime %d, ctime %d, want %d", a.MtimeNS, a.CtimeNS, at)
	}
	cl.wantCommitted(t, c, a)
	must(t, f.Close(t.Context()))
}

func TestCtimeOfRenamedOwnedInode(t *testing.T) { inBubble(t, testCtimeOfRenamedOwnedInode) }

func testCtimeOfRenamedOwnedInode(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, owned := cl.mountWriteBehind(t)
	for name, k := range map[string]struct {
		dir         cfs.Ino
		mode, flags uint32
	}{
		"write-behind": {owned, cfs.ModeRegular, 0},
		"file":         {cfs.RootIno, cfs.ModeRegular, 0},
		"directory":    {owned, cfs.ModeDir, 0},
		"exchange":     {owned, cfs.ModeRegular, cfs.RenameExchange},
	} {
		runStep(t, name, func(t *testing.T) {
			var before []cfs.Attr
			for _, name := range []string{name, name + "2"} {
				a, err := c.Create(t.Context(), me, k.dir, name, k.mode, 0, "", true)
				must(t, err)
				before = append(before, chmod(t, c, a.Ino))
				if k.flags != cfs.RenameExchange {
					break
				}
			}
			must(t, c.Rename(t.Context(), me, k.dir, name, k.dir, name+"2", k.flags))
			var after []cfs.Attr
			for _, old := range before {
				a := getAttr(t, c, old.Ino)
				if a.CtimeNS <= old.CtimeNS {
					t.Errorf("the ctime went from %d to %d", old.CtimeNS, a.CtimeNS)
				}
				after = append(after, a)
			}
			for _, a := range after {
				cl.wantCommitted(t, c, a)
			}
		})
	}
}

func TestCtimeWhileRenameIsQueued(t *testing.T) { inBubble(t, testCtimeWhileRenameIsQueued) }

func testCtimeWhileRenameIsQueued(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	sent, release := cl.holdCommand(cfs.OpRename)
	a, err := c.Create(t.Context(), me, dir, "old", cfs.ModeRegular, 0, "", true)
	must(t, err)
	other := cfs.Cred{UID: me.UID + 1} // each user's operations go in a command of their own
	must(t, c.Rename(t.Context(), other, dir, "old", dir, "new", 0))
	want := getAttr(t, c, a.Ino)
	<-sent // The rename is sent after the reply to the create.
	if got := getAttr(t, c, a.Ino); got != want {
		t.Errorf("the commit of the create changed the ctime by %d ns", got.CtimeNS-want.CtimeNS)
	}
	release()
	cl.wantCommitted(t, c, want)
}

func TestUnlinkOvertakesDeferredChmod(t *testing.T) { inBubble(t, testUnlinkOvertakesDeferredChmod) }

func testUnlinkOvertakesDeferredChmod(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	_, err := c.Link(t.Context(), me, inoOf(f), cfs.RootIno, "link")
	must(t, err)
	sent, release := cl.holdCommand(cfs.OpSetAttr)
	chmod(t, c, inoOf(f))
	client.RunTimers(c, time.Now().Add(2*client.CommitAfter))
	<-sent
	must(t, c.Unlink(t.Context(), me, cfs.RootIno, "link"))
	want := visible(cl.attr(inoOf(f)))
	want.Mode = cfs.ModeRegular | 0o700
	if got := getAttr(t, c, inoOf(f)); got != want {
		t.Errorf("after the unlink:\ngot  %+v\nwant %+v", got, want)
	}
	release()
	cl.wantCommitted(t, c, want)
	must(t, f.Close(t.Context()))
}

// If the source's name is not cached, the client must look up which inode it has renamed.
func TestCtimeAfterRenameOfUncachedName(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c := cl.mount(t, exclusiveLeases)
		before := chmod(t, c, mustCreate(t, c, "old").Ino)
		client.EvictName(c, cfs.RootIno, "old")
		client.EvictListing(c, cfs.RootIno)
		must(t, c.Rename(t.Context(), me, cfs.RootIno, "old", cfs.RootIno, "new", cfs.RenameNoreplace))
		after := getAttr(t, c, before.Ino)
		if after.CtimeNS <= before.CtimeNS {
			t.Errorf("the ctime went from %d to %d", before.CtimeNS, after.CtimeNS)
		}
		cl.wantCommitted(t, c, after)
	})
}

func TestWritesAdvanceFutureCtime(t *testing.T) { inBubble(t, testWritesAdvanceFutureCtime) }

func testWritesAdvanceFutureCtime(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	last, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetCtime, cfs.Attr{CtimeNS: time.Now().Add(time.Hour).UnixNano()})
	must(t, err)
	wantAdvanced := func(what string, err error) {
		t.Helper()
		before := last.CtimeNS
		if last = getAttr(t, c, inoOf(f)); err != nil || last.CtimeNS <= before {
			t.Errorf("%s: the ctime went from %d to %d, error %v", what, before, last.CtimeNS, err)
		}
	}
	for range 2 {
		_, err = f.Write(ctx, []byte("data"), 0)
		wantAdvanced("write", err)
	}
	cl.wantCommitted(t, c, last)
	_, err = f.CopyRange(ctx, f, 0, 2, 2, 0)
	wantAdvanced("copy", err)
	wantAdvanced("fallocate", f.Allocate(ctx, unix.FALLOC_FL_ZERO_RANGE, 0, 1))
	cl.wantCommitted(t, c, last)
	must(t, f.Close(ctx))
}

func TestWriteKeepsTheTimeOfTheCreation(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, other := cl.mount(t, exclusiveLeases), cl.mount(t)
		for _, tc := range []struct {
			name  string
			first func(*client.File)
			keeps bool
		}{
			{"at once", func(*client.File) {}, true},
			{"too late", func(*client.File) { time.Sleep(time.Second) }, false},
			{"over older bytes", func(f *client.File) {
				origin := &client.Origin{Opened: time.Now(), KeepTimeFor: time.Second}
				_, err := f.Write(context.WithValue(t.Context(), client.OriginKey{}, origin), []byte("x"), 0)
				must(t, err)
			}, false},
			{"after a chmod", func(f *client.File) { chmod(t, c, inoOf(f)) }, false},
			{"after another client's stat", func(f *client.File) { getAttr(t, other, inoOf(f)) }, false},
			{"after another client's open", func(f *client.File) {
				g, err := other.Open(t.Context(), inoOf(f), unix.O_RDONLY)
				must(t, err)
				must(t, g.Close(t.Context()))
			}, false},
		} {
			f := create(t, c, tc.name)
			origin := &client.Origin{Opened: time.Now(), KeepTimeFor: time.Second}
			must(t, f.Sync(t.Context())) // Other clients can find it.
			tc.first(f)
			_, err := f.Write(context.WithValue(t.Context(), client.OriginKey{}, origin), []byte("x"), 0)
			must(t, err)
			a := getAttr(t, c, inoOf(f))
			if kept := a.MtimeNS == a.BtimeNS; kept != tc.keeps {
				t.Errorf("%s: kept = %v", tc.name, kept)
			}
			cl.wantCommitted(t, c, a)
			must(t, f.Close(t.Context()))
		}
	})
}

// Without an exclusive lease, another client can read the attributes unnoticed.
func TestWriteWithoutLeaseSetsTheTime(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, oneDevice).mount(t)
		f := create(t, c, "f")
		origin := &client.Origin{Opened: time.Now(), KeepTimeFor: time.Second}
		time.Sleep(time.Millisecond)
		_, err := f.Write(context.WithValue(t.Context(), client.OriginKey{}, origin), []byte("x"), 0)
		must(t, err)
		if a := getAttr(t, c, inoOf(f)); a.MtimeNS == a.BtimeNS {
			t.Error("the write has kept the time of the creation")
		}
		must(t, f.Close(t.Context()))
	})
}

func TestReadBuffered(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, p := cl.mount(t, exclusiveLeases), make([]byte, 10)
		want := func(what string, f *client.File, off uint64, text string) {
			t.Helper()
			if n, _ := f.ReadBuffered(p, off); string(p[:n]) != text {
				t.Errorf("%s: read %q, want %q", what, p[:n], text)
			}
		}
		f := create(t, c, "f")
		write(t, f, []byte("abc"), 0)
		must(t, f.Sync(t.Context()))
		write(t, f, []byte("def"), 3)
		want("dirty", f, 4, "ef")
		want("partly committed", f, 2, "")
		want("beyond the end", f, 7, "")
		second := open(t, c, "f", unix.O_RDONLY)
		want("with a second handle", f, 4, "")
		must(t, second.Close(t.Context()))
		must(t, f.Close(t.Context()))

		unleased := create(t, cl.mount(t), "g")
		write(t, unleased, []byte("abc"), 0)
		want("without the lease", unleased, 0, "")
		must(t, unleased.Close(t.Context()))
	})
}
