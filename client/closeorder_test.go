package client_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
)

// committed returns the attributes that the cluster has for a name, without recalling a lease.
func (cl *cluster) committed(dir cfs.Ino, name string) cfs.Attr {
	return cl.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name}).Attr
}

func checkIn(t *testing.T, c *client.Client, dir cfs.Ino, name string, want []byte) {
	t.Helper()
	a, err := c.Lookup(t.Context(), dir, name)
	must(t, err)
	f, err := c.Open(t.Context(), a.Ino, unix.O_RDONLY)
	must(t, err)
	same(t, name, readAll(t, f, 1<<20), want)
	must(t, f.Close(t.Context()))
}

func mkfile(ctx context.Context, c *client.Client, dir cfs.Ino, name string) (cfs.Attr, error) {
	return c.Create(ctx, me, dir, name, cfs.ModeRegular|0o644, 0, "", true)
}

// The state after each command is what a crash of the client would leave.
func TestNamesFollowClosedData(t *testing.T) {
	for _, size := range []int{100, 30_000, 5 << 20} {
		for _, leased := range []bool{true, false} {
			runInBubble(t, fmt.Sprintf("%d bytes, leased=%v", size, leased), func(t *testing.T) {
				testNamesFollowClosedData(t, size, leased)
			})
		}
	}
}

func testNamesFollowClosedData(t *testing.T, size int, leased bool) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	if !leased {
		dir = cfs.RootIno
	}
	ctx, data, rounds := t.Context(), randomBytes(1, size), min(20, 1+10<<20/size)
	cl.afterCommand.set(func(*cfs.Command) bool {
		if a := cl.committed(dir, "latest"); a.Ino != 0 && a.Size != uint64(size) {
			t.Errorf("the published file has %d bytes", a.Size)
		}
		for i := range rounds {
			marked := cl.committed(dir, fmt.Sprint("marker", i)).Ino != 0
			if a := cl.committed(dir, fmt.Sprint("data", i)); marked && a.Size != uint64(size) {
				t.Errorf("marker %d exists, but its data has %d bytes", i, a.Size)
			}
		}
		return false
	})
	_, commands := cl.countCommands()
	before := commands()
	for i := range rounds {
		untar(t, c, dir, fmt.Sprint("data", i), data)
		_, err := mkfile(ctx, c, dir, fmt.Sprint("marker", i))
		must(t, err)
		a, err := mkfile(ctx, c, dir, "tmp")
		must(t, err)
		f := c.OpenNew(a, unix.O_WRONLY)
		if write(t, f, data, 0); i%2 == 0 { // A replacing rename also follows the data of an open file.
			must(t, f.Flush(ctx))
		}
		must(t, c.Rename(ctx, me, dir, "tmp", dir, "latest", 0))
		must(t, f.Close(ctx))
	}
	must(t, c.SyncAll(ctx))
	if n := commands() - before; leased && size < 1<<20 && n > 4 {
		t.Errorf("%d commands for %d files", n, 3*rounds)
	}
	cl.afterCommand.set(nil)
	checkIn(t, cl.mount(t), dir, "latest", data)
}

func TestUnclosedDataHoldsUpNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		f := create(t, c, "open")
		write(t, f, randomBytes(1, 100_000), 0)
		untar(t, c, dir, "closed", []byte("content"))
		must(t, c.Rename(t.Context(), me, dir, "closed", cfs.RootIno, "moved", 0))
		if moved, open := cl.committed(cfs.RootIno, "moved"), cl.attr(inoOf(f)); moved.Size != 7 || open.Size != 0 {
			t.Errorf("the closed file has %d bytes, and the open one %d", moved.Size, open.Size)
		}
		must(t, f.Close(t.Context()))
	})
}

func TestLostDataFailsLaterNames(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		ctx := t.Context()
		untar(t, c, dir, "config", []byte("content"))
		must(t, c.SyncAll(ctx))
		cl.refuseStripes.Store(true)
		untar(t, c, dir, "tmp", randomBytes(1, 100_000))
		must(t, c.Rename(ctx, me, dir, "tmp", dir, "config", 0))
		_, err := mkfile(ctx, c, cfs.RootIno, "marker")
		wantKind(t, err, cfs.IO)
		wantKind(t, c.SyncDir(ctx, dir), cfs.IO)
		if a := cl.committed(dir, "config"); a.Size != 7 || cl.committed(cfs.RootIno, "marker").Ino != 0 {
			t.Errorf("the replaced file is %+v, or the marker exists", a)
		}
		wantKind(t, c.Rename(ctx, me, dir, "tmp", dir, "other", 0), cfs.NoSpace) // It reports the loss.
		wantKind(t, c.Unlink(ctx, me, dir, "config"), cfs.IO)
		c.ClearLosses()
		_, err = mkfile(ctx, c, cfs.RootIno, "later")
		must(t, err)
		checkIn(t, c, dir, "config", []byte("content"))
	})
}

func TestCloseWaitsWhileDataCannotBeStored(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		gate, release := newGate(t)
		cl.beforeCall.set(func(call *testcluster.Call) error {
			if call.Op == wire.OpPutShard {
				<-gate
			}
			return nil
		})
		var closed atomic.Int32
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := range 30 {
				untar(t, c, dir, fmt.Sprint(i), sample(i))
				closed.Add(1)
				time.Sleep(100 * time.Millisecond)
			}
		})
		if time.Sleep(3 * time.Second); closed.Load() != 10 {
			t.Errorf("%d closes have returned, want those of the first second", closed.Load())
		}
		release()
		wg.Wait()
	})
}

// Each client waits for the other's directory, whose lease waits for closed data.
func TestWaitingCallsDoNotBlockLeaseReturns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		var clients [2]*client.Client
		var dirs [2]cfs.Ino
		for i := range clients {
			clients[i], dirs[i] = cl.mountWriteBehind(t)
		}
		var wg sync.WaitGroup
		for i, c := range clients {
			untar(t, c, dirs[i], "tmp", sample(i))
			must(t, c.Rename(t.Context(), me, dirs[i], "tmp", dirs[i], "f", 0))
			wg.Go(func() {
				if err := c.Rename(withTimeout(t, time.Second), me, dirs[i], "f", dirs[1-i], "moved", 0); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		for i, c := range clients {
			checkIn(t, c, dirs[i], "moved", sample(1-i))
		}
	})
}

// The chmod shares the commit of the data, and so overtakes the rename.
func TestQueuedRenameKeepsLaterCtime(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		i := untar(t, c, dir, "tmp", []byte("content"))
		must(t, c.Rename(t.Context(), me, dir, "tmp", dir, "f", 0))
		time.Sleep(time.Millisecond)
		shown, err := c.SetAttr(t.Context(), me, i, cfs.SetMode, cfs.Attr{Mode: 0o755})
		must(t, err)
		must(t, c.SyncAll(t.Context()))
		if got := cl.attr(i); got.CtimeNS != shown.CtimeNS {
			t.Errorf("the ctime was %d, and is committed as %d", shown.CtimeNS, got.CtimeNS)
		}
	})
}
