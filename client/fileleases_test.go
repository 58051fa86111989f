package client_test

import (
	"bytes"
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

// oldFiles creates files in the root, and returns them and a client that has listed them.
func (cl *cluster) oldFiles(t *testing.T, n int) (*client.Client, []cfs.Ino) {
	maker := cl.mount(t)
	var inos []cfs.Ino
	for k := range n {
		inos = append(inos, put(t, maker, fmt.Sprint("old", k), []byte("old content")))
	}
	c := cl.mount(t, writeBehind)
	time.Sleep(time.Second)
	names(t, c, cfs.RootIno)
	return c, inos
}

func chmodAll(t *testing.T, c *client.Client, inos ...cfs.Ino) {
	for _, i := range inos {
		_, err := c.GetAttr(t.Context(), i)
		if err == nil {
			_, err = c.SetAttr(t.Context(), cfs.Cred{}, i, cfs.SetMode, cfs.Attr{Mode: 0o600})
		}
		if err != nil {
			t.Error(err)
		}
	}
}

func TestFilesInUseAreNotLeased(t *testing.T) { inBubble(t, testFilesInUseAreNotLeased) }

func testFilesInUseAreNotLeased(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c, inos := cl.oldFiles(t, 10)
	other, dir := cl.mountWriteBehind(t)
	open(t, other, "old5", unix.O_RDONLY)
	check(t, other, "old6", []byte("old content"))
	_, err := other.Link(ctx, me, inos[7], dir, "link") // Its queue may remove that name.
	must(t, err)
	if chmodAll(t, c, inos[:3]...); cl.attr(inos[4]).Owner != 0 {
		t.Error("three changes have leased a file")
	}
	chmodAll(t, c, inos[3])
	for k, want := range map[int]bool{3: true, 4: true, 5: false, 6: true, 7: false, 8: true} {
		if got := cl.attr(inos[k]).Owner == c.Session(); got != want {
			t.Errorf("file %d is leased: %v, want %v", k, got, want)
		}
	}
	check(t, other, "old6", []byte("old content")) // It was leased in vain.
	time.Sleep(10 * time.Second)
	if chmodAll(t, c, inos...); cl.attr(inos[9]).Owner != 0 {
		t.Error("files are leased again soon after a disturbance")
	}
}

func TestConcurrentChangesDuringAcquisition(t *testing.T) {
	inBubble(t, testConcurrentChangesDuringAcquisition)
}

func testConcurrentChangesDuringAcquisition(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, inos := cl.oldFiles(t, 160)
	_, commands := cl.countCommands()
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() { chmodAll(t, c, inos[20*w:][:20]...) })
	}
	wg.Wait()
	must(t, c.SyncAll(t.Context()))
	for _, i := range inos {
		if a, err := c.GetAttr(t.Context(), i); err != nil || a.Mode&cfs.ModePerm != 0o600 || a.CtimeNS != cl.attr(i).CtimeNS || a.Mode != cl.attr(i).Mode {
			t.Fatalf("the client has %+v, %v; the cluster has %+v", a, err, cl.attr(i))
		}
	}
	if n := commands(); n > len(inos)/4 {
		t.Errorf("%d files took %d commands", len(inos), n)
	}
}

func TestTruncationIsCommittedWithTheNewData(t *testing.T) {
	inBubble(t, testTruncationIsCommittedWithTheNewData)
}

func testTruncationIsCommittedWithTheNewData(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c, inos := cl.oldFiles(t, 6)
	chmodAll(t, c, inos[:4]...)
	f := open(t, c, "old4", unix.O_RDWR|unix.O_TRUNC)
	same(t, "the emptied file", readAll(t, f, 100), nil)
	write(t, f, []byte("new"), 2)
	same(t, "the rewritten file", readAll(t, f, 100), []byte("\x00\x00new"))
	before, err := f.Attr(ctx)
	if must(t, err); cl.attr(inos[4]).Size != 11 {
		t.Error("the truncation was committed before the data")
	}
	must(t, f.Sync(ctx))
	if after := cl.attr(inos[4]); after.Size != 5 || after.Blocks != before.Blocks || after.MtimeNS != before.MtimeNS || after.CtimeNS != before.CtimeNS {
		t.Errorf("the attributes were %+v, and are committed as %+v", before, after)
	}
	must(t, open(t, c, "old5", unix.O_WRONLY|unix.O_TRUNC).Close(ctx))
	other := cl.mount(t)
	check(t, other, "old4", []byte("\x00\x00new"))
	check(t, other, "old5", nil)
}

func TestQueuedCreatesInheritDefaultACL(t *testing.T) {
	inBubble(t, testQueuedCreatesInheritDefaultACL)
}

func testQueuedCreatesInheritDefaultACL(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c, dir := cl.mountWriteBehind(t)
	other, user := cl.mount(t), cfs.Cred{UID: 1, GID: 1, Umask: 0o077}
	for k, acl := range []perm.ACL{perm.UserACL(0o775, 7, 6), perm.ModeACL(0o750)} {
		must(t, c.SetXattr(ctx, me, dir, cfs.XattrACLDefault, acl.Encode(), 0))
		sub, err := c.Create(ctx, user, dir, fmt.Sprint(k), cfs.ModeDir|0o777, 0, "", true)
		must(t, err)
		_, commands := cl.countCommands()
		before := commands()
		file, err := c.Create(ctx, user, sub.Ino, "file", cfs.ModeRegular|0o666, 0, "", true)
		must(t, err)
		chmodded, err := c.Create(ctx, user, sub.Ino, "chmodded", cfs.ModeRegular|0o666, 0, "", true)
		must(t, err)
		chmodAll(t, c, chmodded.Ino)
		describe := func(c *client.Client) (all []any) {
			for _, i := range []cfs.Ino{sub.Ino, file.Ino, chmodded.Ino} {
				a, _ := c.GetAttr(ctx, i)
				list, _ := c.ListXattr(ctx, i)
				access, _ := c.GetXattr(ctx, i, cfs.XattrACLAccess)
				inherited, _ := c.GetXattr(ctx, i, cfs.XattrACLDefault)
				all = append(all, a.Mode, list, access, inherited)
			}
			return all
		}
		queued := fmt.Sprint(describe(c))
		if n := commands() - before; n != 0 {
			t.Errorf("the creates took %d commands", n)
		}
		must(t, c.SyncAll(ctx))
		if committed := fmt.Sprint(describe(other)); queued != committed {
			t.Errorf("the client had %s, and the cluster has %s", queued, committed)
		}
		time.Sleep(2 * time.Second)
	}
}

func TestQueuedTmpfiles(t *testing.T) { inBubble(t, testQueuedTmpfiles) }

func testQueuedTmpfiles(t *testing.T) {
	const files = 40
	cl, ctx := newCluster(t, oneDevice), t.Context()
	c, dir := cl.mountWriteBehind(t)
	_, commands := cl.countCommands()
	var inos []cfs.Ino
	for k := range files {
		f, a, err := c.Tmpfile(ctx, me, dir, 0o644, false, unix.O_RDWR)
		must(t, err)
		write(t, f, []byte("data"), 0)
		if inos = append(inos, a.Ino); k%2 == 0 {
			chmodAll(t, c, a.Ino)
			_, err = c.Link(ctx, me, a.Ino, dir, fmt.Sprint(k))
			must(t, err)
		}
		must(t, f.Close(ctx))
	}
	must(t, c.SyncAll(ctx))
	if n := commands(); n > files/4 {
		t.Errorf("%d files took %d commands", files, n)
	}
	for k, i := range inos {
		if a := cl.attr(i); k%2 == 0 && (a.Nlink != 1 || a.Size != 4 || a.Mode&cfs.ModePerm != 0o600) || k%2 == 1 && a.Ino != 0 {
			t.Errorf("file %d is %+v", k, a)
		}
	}
	f, a, err := c.Tmpfile(ctx, me, dir, 0o644, true, unix.O_RDWR)
	must(t, err)
	_, err = c.Link(ctx, me, a.Ino, dir, "exclusive")
	wantKind(t, err, cfs.NotFound)
	must(t, f.Close(ctx))
}

// HDF5 leaves room for a header before each block, and fills it afterwards.
func TestSmallGapsDoNotCutStripes(t *testing.T) { inBubble(t, testSmallGapsDoNotCutStripes) }

func testSmallGapsDoNotCutStripes(t *testing.T) {
	const header, block, blocks = 2368, 64 << 10, 12
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	time.Sleep(time.Second)
	f, want := create(t, c, "f"), randomBytes(1, blocks*(header+block))
	for off := 0; off < len(want); off += header + block {
		write(t, f, want[off+header:][:block], uint64(off+header))
		if off+header+block == len(want) { // This header stays unwritten.
			copy(want[off:], bytes.Repeat([]byte{0}, header))
		} else {
			write(t, f, want[off:][:header], uint64(off))
		}
	}
	must(t, f.Sync(t.Context()))
	if n := len(cl.extents(inoOf(f))); n > 3 {
		t.Errorf("the file has %d extents", n)
	}
	check(t, cl.mount(t), "f", want)
}

func TestPublishedAttributesOfAQueuedTmpfile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		c, dir := cl.mountWriteBehind(t)
		f, a, err := c.Tmpfile(ctx, me, dir, 0o644, false, unix.O_RDWR)
		must(t, err)
		must(t, f.Publish(ctx, me, dir, "object", client.Publication{Digest: []byte("sum"), Xattrs: map[string][]byte{"user.a": []byte("value")}}))
		digest, _ := c.Digest(ctx, a.Ino)
		if value, err := c.GetXattr(ctx, a.Ino, "user.a"); string(value) != "value" || string(digest) != "sum" {
			t.Errorf("the publisher reads the attribute %q and the digest %q: %v", value, digest, err)
		}
		must(t, f.Close(ctx))
	})
}
