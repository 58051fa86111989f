package client_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// blockedQueue returns a client whose rename of "tmp" to "new" waits for full devices. The files
// "old" in dir and in the root are committed.
func blockedQueue(t *testing.T) (cl *cluster, c *client.Client, dir cfs.Ino) {
	cl = newCluster(t, oneDevice)
	c, dir = cl.mountWriteBehind(t)
	untar(t, c, dir, "old", []byte("content"))
	untar(t, c, cfs.RootIno, "old", []byte("content"))
	must(t, c.SyncAll(t.Context()))
	untar(t, c, dir, "tmp", randomBytes(1, 100_000))
	must(t, c.Rename(t.Context(), me, dir, "tmp", dir, "new", 0))
	cl.setFull(true)
	testkit.Eventually(t, "a full device", client.Stripeio(c).AnyFull)
	return cl, c, dir
}

func TestUnlinksOvertakeOnFullDevices(t *testing.T) { inBubble(t, testUnlinksOvertakeOnFullDevices) }

func testUnlinksOvertakeOnFullDevices(t *testing.T) {
	cl, c, dir := blockedQueue(t)
	ctx, start := t.Context(), time.Now()
	must(t, c.Unlink(ctx, me, dir, "old"))
	if _, err := c.Statfs(ctx); err != nil || time.Since(start) > time.Second || cl.committed(dir, "old").Ino == 0 {
		t.Errorf("after %v: statfs returned %v, and the queued unlink left %+v", time.Since(start), err, cl.committed(dir, "old"))
	}
	must(t, c.Unlink(ctx, me, cfs.RootIno, "old"))
	if took := time.Since(start); took < client.OvertakeAfter-time.Second || took > 2*client.OvertakeAfter {
		t.Errorf("the direct unlink took %v", took)
	}
	testkit.Eventually(t, "the queued unlink", func() bool { return cl.committed(dir, "old").Ino == 0 })
	_, err := mkfile(ctx, c, dir, "marker")
	wantKind(t, err, cfs.NoSpace)
	wantKind(t, c.SyncDir(ctx, dir), cfs.NoSpace)
	if cl.committed(dir, "new").Ino != 0 {
		t.Error("the rename has overtaken its data")
	}
	testkit.Eventually(t, "the event", func() bool {
		var reply wirepb.MonitorReply
		cl.call(wire.OpMonitor, &wirepb.Monitor{}, &reply)
		return slices.ContainsFunc(reply.Events, func(e *wirepb.Event) bool { return strings.Contains(e.Text, "removes files before") })
	})
	cl.setFull(false)
	checkIn(t, cl.mount(t), dir, "new", randomBytes(1, 100_000))
}

func TestDeletingBlockedFileFreesTheQueue(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, c, dir := blockedQueue(t)
		must(t, c.Unlink(t.Context(), me, dir, "new"))
		time.Sleep(2 * client.OvertakeAfter)
		must(t, c.SyncAll(t.Context()))
		if got := names(t, cl.mount(t), dir); !slices.Equal(got, []string{"old"}) {
			t.Errorf("the directory has %q", got)
		}
	})
}

// Neither call depends on the blocked rename, once the unlink has overtaken it.
func TestFullDevicesLeaveOtherCallsWorking(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, c, dir := blockedQueue(t)
		ctx, old := withTimeout(t, time.Minute), cl.committed(dir, "old").Ino
		wantKind(t, client.QueryXattr(ctx, c, dir, "user.absent"), cfs.NoAttr)
		f, err := c.Open(ctx, old, unix.O_RDWR)
		must(t, err)
		must(t, c.Unlink(ctx, me, dir, "old"))
		must(t, f.Close(ctx))
		if time.Sleep(2 * client.OvertakeAfter); cl.attr(old).Nlink != 0 {
			t.Error("the unlink is not committed")
		}
		cl.awaitDeleted(old)
		cl.setFull(false)
	})
}

// The closed attribute change shares its commit with a later one, which follows blocked data.
func TestUnlinkOvertakesBlockedAttributes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		ctx := withTimeout(t, time.Minute)
		untar(t, c, cfs.RootIno, "old", []byte("content"))
		must(t, c.SyncAll(ctx))
		a, err := mkfile(ctx, c, dir, "f")
		must(t, err)
		f := c.OpenNew(a, unix.O_RDWR)
		_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o600})
		must(t, err)
		must(t, f.Flush(ctx))
		write(t, f, randomBytes(1, 100_000), 0)
		_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetMtime, cfs.Attr{MtimeNS: 5})
		must(t, err)
		cl.setFull(true)
		must(t, c.Unlink(ctx, me, cfs.RootIno, "old"))
		cl.setFull(false)
		testkit.Eventually(t, "the commit", func() bool { return !client.IsDirty(f) })
		must(t, f.Close(ctx))
	})
}
