package client

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// visible returns the attributes that stat shows.
func visible(a cfs.Attr) cfs.Attr {
	a.Gen, a.Map, a.Owner = 0, 0, 0
	return a
}

func getAttr(t *testing.T, c *Client, i cfs.Ino) cfs.Attr {
	t.Helper()
	a, err := c.GetAttr(t.Context(), i)
	must(t, err)
	return visible(a)
}

// wantCommitted commits everything and checks that the client and the cluster both have want.
func (b *bed) wantCommitted(t *testing.T, c *Client, want cfs.Attr) {
	t.Helper()
	must(t, c.SyncAll(t.Context()))
	if got := getAttr(t, c, want.Ino); got != want {
		t.Errorf("the commit changed the attributes:\nbefore %+v\nafter  %+v", want, got)
	}
	if got := visible(b.attr(want.Ino)); got != want {
		t.Errorf("the cluster has other attributes:\nclient  %+v\ncluster %+v", want, got)
	}
}

func chmod(t *testing.T, c *Client, i cfs.Ino) cfs.Attr {
	t.Helper()
	a, err := c.SetAttr(t.Context(), me, i, cfs.SetMode, cfs.Attr{Mode: 0o700})
	must(t, err)
	return a
}

func TestMtimeOfWriteIntoEarlierChunk(t *testing.T) { inBubble(t, testMtimeOfWriteIntoEarlierChunk) }

func testMtimeOfWriteIntoEarlierChunk(t *testing.T) {
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	write(t, f, make([]byte, 512), 0)
	write(t, f, make([]byte, 512), 4096)
	write(t, f, make([]byte, 512), 512)
	want := getAttr(t, c, f.n.ino)
	f.n.mu.Lock()
	f.n.sealLocked(func(k *chunk) bool { return k.off == 0 })
	err := f.n.waitLocked(t.Context(), func() bool { return len(f.n.chunks) == 1 })
	f.n.mu.Unlock()
	must(t, err)
	b.wantCommitted(t, c, want)
	must(t, f.Close(t.Context()))
}

func TestWriteKeepsTimeOfOrigin(t *testing.T) { inBubble(t, testWriteKeepsTimeOfOrigin) }

func testWriteKeepsTimeOfOrigin(t *testing.T) {
	b := newBed(t, 3)
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	at := getAttr(t, c, f.n.ino).CtimeNS + 1
	ctx := context.WithValue(t.Context(), OriginKey{}, &Origin{Opened: f.opened, MtimeNS: at})
	_, err := f.Write(ctx, []byte("x"), 0)
	must(t, err)
	a := getAttr(t, c, f.n.ino)
	if a.MtimeNS != at || a.CtimeNS != at {
		t.Errorf("mtime %d, ctime %d, want %d", a.MtimeNS, a.CtimeNS, at)
	}
	b.wantCommitted(t, c, a)
	must(t, f.Close(t.Context()))
}

func TestCtimeOfRenamedOwnedInode(t *testing.T) { inBubble(t, testCtimeOfRenamedOwnedInode) }

func testCtimeOfRenamedOwnedInode(t *testing.T) {
	b := newBed(t, 3)
	c, owned := b.mountBehind(t)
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
				b.wantCommitted(t, c, a)
			}
		})
	}
}

func TestCtimeWhileRenameIsQueued(t *testing.T) { inBubble(t, testCtimeWhileRenameIsQueued) }

func testCtimeWhileRenameIsQueued(t *testing.T) {
	b := newBed(t, 3)
	c, dir := b.mountBehind(t)
	release := b.stall(t, cfs.OpRename)
	a, err := c.Create(t.Context(), me, dir, "old", cfs.ModeRegular, 0, "", true)
	must(t, err)
	other := cfs.Cred{UID: me.UID + 1} // each user's operations go in a command of their own
	must(t, c.Rename(t.Context(), other, dir, "old", dir, "new", 0))
	want := getAttr(t, c, a.Ino)
	must(t, c.awaitBehind(t.Context(), func(q *behind) bool { return len(q.queue) == 1 }))
	if got := getAttr(t, c, a.Ino); got != want {
		t.Errorf("the commit of the create changed the ctime by %d ns", got.CtimeNS-want.CtimeNS)
	}
	release()
	b.wantCommitted(t, c, want)
}

func TestUnlinkOvertakesDeferredChmod(t *testing.T) { inBubble(t, testUnlinkOvertakesDeferredChmod) }

func testUnlinkOvertakesDeferredChmod(t *testing.T) {
	b := newBed(t, 3)
	b.apply(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelDirectories})
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	_, err := c.Link(t.Context(), me, f.n.ino, cfs.RootIno, "link")
	must(t, err)
	release := b.stall(t, cfs.OpSetAttr)
	chmod(t, c, f.n.ino)
	f.n.mu.Lock()
	f.n.dueLocked()
	f.n.mu.Unlock()
	eventually(t, "a commit in flight", func() bool { return f.n.overtaken(^uint64(0)) })
	must(t, c.Unlink(t.Context(), me, cfs.RootIno, "link"))
	want := visible(b.attr(f.n.ino))
	want.Mode = cfs.ModeRegular | 0o700
	if got := getAttr(t, c, f.n.ino); got != want {
		t.Errorf("after the unlink:\ngot  %+v\nwant %+v", got, want)
	}
	release()
	b.wantCommitted(t, c, want)
	must(t, f.Close(t.Context()))
}

// If the source's name is not cached, the client must look up which inode it has renamed.
func TestCtimeAfterRenameOfUncachedName(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 3)
		c, _ := b.mountLeased(t)
		before := chmod(t, c, mustCreate(t, c, "old").Ino)
		c.cache.forgetName(cfs.RootIno, "old")
		c.cache.dropListing(cfs.RootIno)
		must(t, c.Rename(t.Context(), me, cfs.RootIno, "old", cfs.RootIno, "new", cfs.RenameNoreplace))
		after := getAttr(t, c, before.Ino)
		if after.CtimeNS <= before.CtimeNS {
			t.Errorf("the ctime went from %d to %d", before.CtimeNS, after.CtimeNS)
		}
		b.wantCommitted(t, c, after)
	})
}

func TestWritesAdvanceFutureCtime(t *testing.T) { inBubble(t, testWritesAdvanceFutureCtime) }

func testWritesAdvanceFutureCtime(t *testing.T) {
	b, ctx := newBed(t, 3), t.Context()
	b.apply(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelSuspension}, cfs.Op{Kind: cfs.OpReap})
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	last, err := c.SetAttr(ctx, me, f.n.ino, cfs.SetCtime, cfs.Attr{CtimeNS: time.Now().Add(time.Hour).UnixNano()})
	must(t, err)
	wantAdvanced := func(what string, err error) {
		t.Helper()
		before := last.CtimeNS
		if last = getAttr(t, c, f.n.ino); err != nil || last.CtimeNS <= before {
			t.Errorf("%s: the ctime went from %d to %d, error %v", what, before, last.CtimeNS, err)
		}
	}
	for range 2 {
		_, err = f.Write(ctx, []byte("data"), 0)
		wantAdvanced("write", err)
	}
	b.wantCommitted(t, c, last)
	_, err = f.CopyRange(ctx, f, 0, 2, 2, 0)
	wantAdvanced("copy", err)
	wantAdvanced("fallocate", f.Allocate(ctx, unix.FALLOC_FL_ZERO_RANGE, 0, 1))
	b.wantCommitted(t, c, last)
	must(t, f.Close(ctx))
}
