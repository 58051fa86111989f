package client_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
)

func TestNodeKilledDuringWrites(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testNodeKilledDuringWrites)
}

func testNodeKilledDuringWrites(t *testing.T) {
	cl := newCluster(t, threeNodes)
	c := cl.mount(t)
	data := randomBytes(5, 30<<20)
	f := create(t, c, "f")
	third := len(data) / 3
	writeIn(t, f, data[:third], 0, 256<<10)
	must(t, f.Sync(t.Context()))
	reconnect := cl.disconnect(3)
	writeIn(t, f, data[third:2*third], uint64(third), 256<<10)
	client.StartWriteBack(c, inoOf(f))
	for counter(t, c, "put_retries") == 0 { // nothing can be put anywhere: every group has a shard there
		time.Sleep(time.Millisecond)
	}
	cl.markDown(3)
	must(t, f.Sync(t.Context()))
	writeIn(t, f, data[2*third:], uint64(2*third), 256<<10)
	must(t, f.Sync(t.Context()))
	must(t, f.Close(t.Context()))
	last := cl.extents(inoOf(f))
	if g := cl.group(last[len(last)-1].PG).Geometry; g != cfs.Geo2p2 {
		t.Errorf("the last stripe is of %v, want 2+2", g)
	}
	cl.checkStripes(t, c)
	degraded := cl.mount(t)
	check(t, degraded, "f", data)
	if degraded.Stats().ShardsReconstructed() == 0 || degraded.Stats().CRCFailures() != 0 {
		t.Errorf("%d shards reconstructed, %d checksums wrong", degraded.Stats().ShardsReconstructed(), degraded.Stats().CRCFailures())
	}
	// A node that the cluster thinks is down is asked when nothing else is left.
	cl.disconnect(2)
	reconnect()
	p := make([]byte, 1<<20)
	g := open(t, cl.mount(t), "f", unix.O_RDONLY)
	n, err := g.Read(t.Context(), p, 0)
	must(t, err)
	// The first stripe is of 4+2: four shards are left with the node that is back.
	same(t, "from the node that is down by the map", p[:n], data[:len(p)])
	must(t, g.Close(t.Context()))
}

func TestReadsReconstruct(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testReadsReconstruct)
}

func testReadsReconstruct(t *testing.T) {
	cl := newCluster(t, sixDevices)
	data := randomBytes(6, 9<<20+12345)
	ino := put(t, cl.mount(t), "f", data)
	shards := cl.dataShards(ino)
	for _, c := range []struct {
		name   string
		hurt   func(id shardID)
		failed uint64
	}{{"corrupt", cl.corruptShard, 1}, {"gone", cl.loseShard, 0}} {
		runStep(t, c.name, func(t *testing.T) {
			m := cl.mount(t)
			f := open(t, m, "f", unix.O_RDONLY)
			got := make([]byte, len(data))
			if _, err := f.Read(t.Context(), got, 0); err != nil || m.Stats().ShardsReconstructed() != 0 && c.name == "corrupt" {
				t.Fatalf("before: %v, %d reconstructed", err, m.Stats().ShardsReconstructed())
			}
			reconstructed, failed := m.Stats().ShardsReconstructed(), m.Stats().CRCFailures()
			c.hurt(shards[0])
			shards = shards[1:]
			clear(got)
			_, err := f.Read(t.Context(), got, 0)
			must(t, err)
			same(t, "read", got, data)
			extra := uint64(0)
			if c.name == "gone" {
				extra = failed // the corrupt shard of the run before counts once for each attempt to find the lost one
			}
			if got := m.Stats().CRCFailures() - failed; c.name == "corrupt" && got != c.failed {
				t.Errorf("%d checksum failures, want %d", got, c.failed)
			}
			if got := m.Stats().ShardsReconstructed() - reconstructed; got < 1 || c.name == "corrupt" && got != 1 {
				t.Errorf("%d shards reconstructed, want 1 (and %d)", got, extra)
			}
			must(t, f.Close(t.Context()))
		})
	}
	// Small ranges of a hurt shard, across its edges.
	c := cl.mount(t)
	f := open(t, c, "f", unix.O_RDONLY)
	for off := uint64(0); off < 2<<20; off += 99_991 {
		p := make([]byte, 5000)
		n, err := f.Read(t.Context(), p, off)
		must(t, err)
		same(t, fmt.Sprint("at ", off), p[:n], data[off:off+5000])
	}
	must(t, f.Close(t.Context()))
	// More than can be made up for: an error, never wrong bytes.
	for _, id := range shards[:3] {
		cl.corruptShard(id)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	f = open(t, cl.mount(t), "f", unix.O_RDONLY)
	if n, err := f.Read(ctx, make([]byte, len(data)), 0); err == nil || n != 0 {
		t.Errorf("three of a stripe's shards corrupt: %d bytes, %v", n, err)
	}
}

// Two corrupt shards in the same rows of a stripe are both detected and reconstructed. The fault is
// in the replies, so no repair ends it during the read.
func TestTwoCorruptShards(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, sixDevices)
		data := randomBytes(7, 4*cfs.MaxShardSize)
		shards := cl.dataShards(put(t, cl.mount(t), "f", data))
		cl.corruptShard(shards[0])
		cl.corruptShard(shards[1])
		c := cl.mount(t)
		check(t, c, "f", data)
		if s := c.Stats(); s.CRCFailures() < 2 || s.ShardsReconstructed() != 2 {
			t.Errorf("%d checksum failures and %d reconstructed shards, want at least 2, and 2", s.CRCFailures(), s.ShardsReconstructed())
		}
	})
}

// TestFreedStripe: a reader with old extents gets the new bytes, though a device that
// held the old ones is down at the same time.
func TestFreedStripe(t *testing.T) {
	testkit.Slow(t)
	for _, down := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("down=", down), func(t *testing.T) {
			cl := newCluster(t, threeNodes)
			one, two := cl.mount(t), cl.mount(t)
			old, data := randomBytes(1, 1<<20), randomBytes(2, 1<<20)
			ino := put(t, one, "f", old)
			held := open(t, two, "f", unix.O_RDONLY)
			must(t, func() error { _, err := held.Read(t.Context(), make([]byte, 10), 0); return err }())
			shards := cl.dataShards(ino)
			gone := shards[slices.IndexFunc(shards, func(id shardID) bool { return id.dev.Node() != 1 })].dev.Node() // not the leader
			f := open(t, one, "f", unix.O_WRONLY)
			write(t, f, data, 0)
			must(t, f.Close(t.Context()))
			_, err := one.SetAttr(t.Context(), me, ino, cfs.SetAtimeNow, cfs.Attr{}) // carries the floor
			must(t, err)
			if cl.reclaim() == 0 {
				t.Fatal("nothing was freed")
			}
			if down {
				cl.disconnect(gone)
			}
			got := make([]byte, 1<<20)
			ctx, cancel := context.WithTimeout(t.Context(), stripeio.DefaultReadTimeout*3/4) // it does not try the old stripe until it gives up
			defer cancel()
			_, err = held.Read(ctx, got, 0)
			must(t, err)
			same(t, "the old handle", got, data)
			must(t, held.Close(t.Context()))
		})
	}
}

// TestLostReplies: every third command is carried out and nobody hears of it.
func TestLostReplies(t *testing.T) { inBubble(t, testLostReplies) }

func testLostReplies(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	ctx := t.Context()
	seen := map[uint64]int{}
	var mu sync.Mutex
	cl.afterCommand.set(func(cmd *cfs.Command) bool {
		mu.Lock()
		defer mu.Unlock()
		seen[cmd.Seq]++
		return cmd.Session != 0 && cmd.Seq%3 == 0 && seen[cmd.Seq] == 1
	})
	const files = 15
	for i := range files {
		name := fmt.Sprint(i)
		f := create(t, c, name, unix.O_APPEND) // exclusive: a second time would be an error
		for j := range 3 {
			write(t, f, fmt.Appendf(nil, "%d,", j), 0)
			must(t, f.Sync(ctx))
		}
		must(t, f.Close(ctx))
		_, err := c.Link(ctx, me, inoOf(f), cfs.RootIno, name+"-link")
		must(t, err)
		must(t, c.Rename(ctx, me, cfs.RootIno, name, cfs.RootIno, name+"-new", 0))
		must(t, c.Unlink(ctx, me, cfs.RootIno, name+"-link"))
	}
	cl.afterCommand.set(func(*cfs.Command) bool { return false })
	retried := 0
	for _, n := range seen {
		if n > 1 {
			retried++
		}
	}
	if retried < files {
		t.Errorf("%d commands were sent twice", retried)
	}
	if got := len(cl.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: cfs.RootIno}).Entries); got != files {
		t.Errorf("%d files, want %d", got, files)
	}
	for i := range files {
		check(t, c, fmt.Sprint(i, "-new"), []byte("0,1,2,"))
	}
	cl.checkStripes(t, c)
}

func TestLeaderMoves(t *testing.T) { inBubble(t, testLeaderMoves) }

func testLeaderMoves(t *testing.T) {
	cl := newCluster(t, threeVoters)
	c := cl.mount(t)
	for i := range 6 {
		cl.restartLeader()
		put(t, c, fmt.Sprint(i), []byte("x"))
	}
	// While nobody leads each names the other: no storm of requests.
	cl.beforeCall.set(func(call *testcluster.Call) error {
		return wire.NotLeaderError(call.Op.String(), cl.Addrs[int(call.Node)%len(cl.Addrs)])
	})
	before := cl.requests.Load()
	done := make(chan error, 1)
	go func() {
		_, err := c.Create(t.Context(), me, cfs.RootIno, "waited", cfs.ModeRegular, 0, "", true)
		done <- err
	}()
	time.Sleep(300 * time.Millisecond)
	if n := cl.requests.Load() - before; n < 2 || n > 200 {
		t.Errorf("%d requests while nobody led", n)
	}
	cl.beforeCall.set(nil)
	must(t, <-done)
	// The leader dies; the other takes over.
	leader, err := cl.Leader(t.Context())
	must(t, err)
	leader.Kill()
	put(t, c, "after", []byte("y"))
	check(t, c, "after", []byte("y"))
}

func TestStaleEpochs(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testStaleEpochs)
}

func testStaleEpochs(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	// At the node: the client's map is older than the node's.
	cl.bumpEpochs()
	data := randomBytes(7, 6<<20)
	ino := put(t, c, "node", data)
	// At the commit: the epoch passes between the puts and the commit.
	var once sync.Once
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpWrite {
			once.Do(func() { cl.bumpEpochs() })
		}
	})
	put(t, c, "commit", data)
	if counter(t, c, "put_retries") < 2 {
		t.Errorf("%d stripes put again", counter(t, c, "put_retries"))
	}
	m := cl.mount(t)
	check(t, m, "node", data)
	check(t, m, "commit", data)
	for _, x := range cl.extents(ino) {
		if cl.group(x.PG).Epoch < 3 {
			t.Errorf("stripe %v was put under an epoch before the last", x.Stripe)
		}
	}
	cl.checkStripes(t, c)
}

// TestNodesBehindTheMap do not know a new group yet: writes wait, reads go on.
func TestNodesBehindTheMap(t *testing.T) { inBubble(t, testNodesBehindTheMap) }

func testNodesBehindTheMap(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	data := randomBytes(7, 3<<20)
	put(t, c, "old", data)
	cl.faults[1].unavailable.Store(true)
	f := create(t, c, "new")
	write(t, f, data, 0)
	client.StartWriteBack(c, inoOf(f))
	for counter(t, c, "put_retries") == 0 {
		time.Sleep(time.Millisecond)
	}
	check(t, c, "old", data)
	cl.faults[1].unavailable.Store(false)
	must(t, f.Close(t.Context()))
	check(t, cl.mount(t), "new", data)
}

func TestInlineFull(t *testing.T) { inBubble(t, testInlineFull) }

func testInlineFull(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	cl.inlineFull.Store(true)
	data := randomBytes(2, 5000)
	ino := put(t, c, "f", data)
	if x := cl.extents(ino); len(x) != 1 || x[0].Kind != cfs.ExtentStripe || cl.group(x[0].PG).Geometry != cfs.Geo1p2 {
		t.Errorf("the file is in %+v", x)
	}
	check(t, cl.mount(t), "f", data)
	cl.checkStripes(t, c)
}

// TestNoSpace checks that data which meets full devices fails fsync but is kept, and is committed
// when there is room again.
func TestNoSpace(t *testing.T) { inBubble(t, testNoSpace) }

func testNoSpace(t *testing.T) {
	cl := newCluster(t, sixDevices)
	cl.noReservations.Store(true) // Otherwise each fsync waits for the space that was promised.
	c := cl.mount(t)
	ctx := t.Context()
	data := randomBytes(2, 100_000)
	put(t, c, "there", data)
	cl.setFull(true)
	f, g := create(t, c, "f"), create(t, c, "g")
	write(t, f, data, 0)
	write(t, f, []byte("inline"), 1<<20)
	write(t, g, data, 0)
	wantKind(t, f.Sync(ctx), cfs.NoSpace)
	wantKind(t, f.Sync(ctx), cfs.NoSpace)
	wantKind(t, g.Close(ctx), cfs.NoSpace)
	check(t, c, "there", data) // full devices can be read
	if c.Stats().ShardsReconstructed() != 0 || client.Stripeio(c).AnyFailed() {
		t.Errorf("%d shards of full devices reconstructed, devices marked failed: %v", c.Stats().ShardsReconstructed(), client.Stripeio(c).AnyFailed())
	}
	cl.setFull(false)
	testkit.Eventually(t, "the commits", func() bool { return c.SyncAll(ctx) == nil })
	must(t, f.Close(ctx))
	check(t, cl.mount(t), "g", data)
	want := make([]byte, 1<<20, 1<<20+6)
	copy(want, data)
	check(t, cl.mount(t), "f", append(want, "inline"...))
	cl.checkStripes(t, c)
}

// TestEveryHandleTellsOfAFailure once: nobody's close or fsync hides it from another.
func TestEveryHandleTellsOfAFailure(t *testing.T) { inBubble(t, testEveryHandleTellsOfAFailure) }

func testEveryHandleTellsOfAFailure(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	ctx := t.Context()
	data := randomBytes(2, 100_000)
	writer := create(t, c, "f")
	other, reader := open(t, c, "f", unix.O_WRONLY), open(t, c, "f", unix.O_RDONLY)
	cl.refuseStripes.Store(true)
	write(t, writer, data, 0)
	must(t, client.WriteBack(ctx, writer))
	must(t, reader.Close(ctx))
	late := open(t, c, "f", unix.O_WRONLY) // nobody has told: whoever comes now does too
	wantKind(t, other.Close(ctx), cfs.NoSpace)
	wantKind(t, late.Sync(ctx), cfs.NoSpace)
	wantKind(t, writer.Sync(ctx), cfs.NoSpace)
	must(t, writer.Sync(ctx))
	later := open(t, c, "f", unix.O_WRONLY)
	must(t, later.Close(ctx))
	must(t, late.Close(ctx))
	must(t, writer.Close(ctx))
}

// TestSyncedWriteFails itself, whole: the error must not wait for an fsync that
// nobody will call.
func TestSyncedWriteFails(t *testing.T) { inBubble(t, testSyncedWriteFails) }

func testSyncedWriteFails(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	must(t, create(t, c, "f").Close(t.Context()))
	f := open(t, c, "f", unix.O_WRONLY|unix.O_SYNC)
	cl.refuseStripes.Store(true)
	_, err := f.Write(t.Context(), randomBytes(2, 100_000), 0)
	wantKind(t, err, cfs.NoSpace)
	must(t, f.Close(t.Context()))
}

func TestSessionExpiry(t *testing.T) { inBubble(t, testSessionExpiry) }

func testSessionExpiry(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	ctx := t.Context()
	big := randomBytes(3, 200_000)
	for _, data := range [][]byte{[]byte("small"), big} {
		f := create(t, c, fmt.Sprint(len(data)))
		client.AwaitBuffering(ctx, f)
		write(t, f, data, 0)
		old := c.Session()
		cl.expire(old)
		if err := f.Sync(ctx); cfs.Errno(err) != unix.EIO {
			t.Fatalf("sync after the expiry: %v", err)
		}
		must(t, f.Sync(ctx))
		if c.Session() == old {
			t.Error("the session is still the old one")
		}
		if a, err := f.Attr(ctx); err != nil || a.Size != 0 {
			t.Errorf("what was lost still shows: size %d, %v", a.Size, err)
		}
		write(t, f, data, 0)
		must(t, f.Close(ctx))
		check(t, c, fmt.Sprint(len(data)), data)
	}
	// What does not depend on the session is done in the new one.
	cl.expire(c.Session())
	f := create(t, c, "new")
	cl.expire(c.Session())
	must(t, f.Allocate(ctx, 0, 0, 4096))
	must(t, f.Close(ctx))
	// The heartbeat finds out too.
	f = create(t, c, "beat")
	client.AwaitBuffering(ctx, f)
	write(t, f, []byte("lost"), 0)
	old := c.Session()
	cl.expire(old)
	for c.Session() == old {
		time.Sleep(time.Millisecond)
	}
	if _, err := f.Write(ctx, []byte("x"), 0); cfs.Errno(err) != unix.EIO {
		t.Errorf("write after the loss: %v", err)
	}
	write(t, f, []byte("kept"), 0)
	must(t, f.Close(ctx))
	check(t, cl.mount(t), "beat", []byte("kept"))
	cl.checkStripes(t, c)
}

// TestSessionExpiryDuringCommits: many inodes have commits and puts in flight when
// the session goes. Each fails at most once, no memory is used twice, and one new
// session takes over.
func TestSessionExpiryDuringCommits(t *testing.T) { inBubble(t, testSessionExpiryDuringCommits) }

func testSessionExpiryDuringCommits(t *testing.T) {
	cl := newCluster(t, sixDevices)
	c := cl.mount(t)
	gate, waiting := make(chan struct{}), atomic.Int32{}
	open := sync.OnceFunc(func() { close(gate) })
	defer open()
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpWrite {
			waiting.Add(1)
			<-gate
		}
	})
	var files []*client.File
	for i := range 20 {
		f := create(t, c, fmt.Sprint(i))
		write(t, f, bytes.Repeat([]byte{byte(i)}, 1000+10_000*(i%3)), 0)
		client.StartWriteBack(c, inoOf(f))
		write(t, f, bytes.Repeat([]byte{byte(i)}, 3000), 1<<20)
		files = append(files, f)
	}
	for waiting.Load() < 20 {
		time.Sleep(time.Millisecond)
	}
	old := c.Session()
	cl.expire(old)
	for c.Session() == old { // the heartbeat notices while the commits wait
		time.Sleep(time.Millisecond)
	}
	synctest.Wait() // until all files know it
	var written sync.WaitGroup
	for i, f := range files { // new writes take the memory of the old, and wait: the new session owns nothing
		if _, err := f.Write(t.Context(), bytes.Repeat([]byte{0xff}, 2000), 0); err == nil {
			t.Errorf("file %d: nobody was told", i)
		}
		written.Go(func() {
			if _, err := f.Write(t.Context(), bytes.Repeat([]byte{byte(100 + i)}, 2000), 0); err != nil {
				t.Errorf("file %d: %v", i, err)
			}
		})
		for !client.IsDirty(f) {
			time.Sleep(time.Millisecond)
		}
	}
	open()
	written.Wait()
	for _, f := range files {
		wantKind(t, f.Sync(t.Context()), cfs.NoSession)
		if n := client.WriteBackErrors(f); n != 1 {
			t.Errorf("a file failed %d times", n)
		}
	}
	if all := cl.sessions(); len(all) != 1 {
		t.Errorf("%d sessions are open", len(all))
	}
	for i, f := range files {
		must(t, f.Close(t.Context()))
		check(t, c, fmt.Sprint(i), bytes.Repeat([]byte{byte(100 + i)}, 2000))
	}
	cl.checkStripes(t, c)
}

// TestManyCommandsBehindOne: the cluster keeps a bounded number of replies, so
// sequences must not run away from the oldest command.
func TestManyCommandsBehindOne(t *testing.T) {
	inBubble(t, testManyCommandsBehindOne)
}

func testManyCommandsBehindOne(t *testing.T) {
	if client.MaxOutstanding != fsm.MaxOutstanding {
		t.Fatalf("maxOutstanding is %d, the state machine's is %d", client.MaxOutstanding, fsm.MaxOutstanding)
	}
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	gate := make(chan struct{})
	slow := make(chan error, 1)
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Name == "slow" {
			<-gate
		}
	})
	go func() {
		_, err := c.Create(t.Context(), me, cfs.RootIno, "slow", cfs.ModeRegular, 0, "", true)
		slow <- err
	}()
	var did atomic.Int64
	var wg sync.WaitGroup
	for range 32 {
		wg.Go(func() {
			for did.Add(1) < client.MaxOutstanding+500 {
				if _, err := c.SetAttr(t.Context(), me, cfs.RootIno, cfs.SetAtimeNow, cfs.Attr{}); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for at := int64(-1); did.Load() != at; time.Sleep(100 * time.Millisecond) { // until they wait or are through
		at = did.Load()
	}
	close(gate)
	wg.Wait()
	must(t, <-slow)
}

func TestTimeouts(t *testing.T) { inBubble(t, testTimeouts) }

func testTimeouts(t *testing.T) {
	const limit = 300 * time.Millisecond
	soon := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		t.Cleanup(cancel)
		return ctx
	}
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	f := create(t, c, "f")
	kept, err := c.Create(t.Context(), me, cfs.RootIno, "kept", cfs.ModeRegular, 0, "", true)
	must(t, err)
	reconnect := cl.disconnect(1)
	_, err = c.Create(soon(), me, cfs.RootIno, "x", cfs.ModeRegular, 0, "", true)
	wantKind(t, err, cfs.Timeout)
	write(t, f, []byte("late"), 0)
	wantKind(t, f.Sync(soon()), cfs.Timeout)
	_, err = c.SetAttr(t.Context(), me, kept.Ino, cfs.SetMtime, cfs.Attr{MtimeNS: 104})
	must(t, err) // kept back
	client.StartLeaseReturn(c, kept.Ino)
	time.Sleep(2 * limit) // nobody's patience counts for what the client does by itself
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = c.Create(ctx, me, cfs.RootIno, "y", cfs.ModeRegular, 0, "", true)
	wantKind(t, err, cfs.Canceled)
	reconnect()
	for { // the connections are made again within the pool's backoff, not ours
		_, err := c.Create(soon(), me, cfs.RootIno, "again", cfs.ModeRegular, 0, "", false)
		if err == nil {
			break
		}
		wantKind(t, err, cfs.Timeout)
	}
	if err := f.Close(soon()); err != nil {
		wantKind(t, err, cfs.Timeout)
	}
	other := cl.mount(t)
	check(t, other, "f", []byte("late"))
	if a, err := other.GetAttr(t.Context(), kept.Ino); err != nil || a.MtimeNS != 104 {
		t.Errorf("what was acknowledged and not committed in time: mtime %d, %v", a.MtimeNS, err)
	}
}

func TestConnecting(t *testing.T) { inBubble(t, testConnecting) }

func testConnecting(t *testing.T) {
	cl := newCluster(t, threeNodes)
	_, err := client.New(t.Context(), client.Config{})
	wantKind(t, err, cfs.Usage)
	_, err = client.New(t.Context(), cl.config(func(cfg *client.Config) { cfg.MemoryBytes = 1 }))
	wantKind(t, err, cfs.Usage)
	_, err = client.New(t.Context(), cl.config(func(cfg *client.Config) { cfg.ClusterID = "other" }))
	wantKind(t, err, cfs.WrongCluster)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = client.New(ctx, cl.config(func(cfg *client.Config) { cfg.Servers = []string{"127.0.0.1:1"} }))
	wantKind(t, err, cfs.Timeout)
	c := cl.mount(t, func(cfg *client.Config) { cfg.Servers = []string{"127.0.0.1:1", cl.Servers[1].Config.Listen} })
	if c.ClusterID() != clusterID {
		t.Errorf("cluster %q", c.ClusterID())
	}
	if _, err := client.MetadataPool(c).Conn(t.Context(), cl.Addrs[0]); err != nil {
		t.Error(err)
	}
	// A server of another cluster at a known address is not taken for this one.
	other := testcluster.New(t, testcluster.Options{World: world, Name: "other", Devices: 1})
	_, err = client.MetadataPool(c).Conn(t.Context(), other.Addrs[0])
	wantKind(t, err, cfs.WrongCluster)
}

// TestSlowNode: reads wait for a node that answers late.
func TestSlowNode(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testSlowNode)
}

func testSlowNode(t *testing.T) {
	cl := newCluster(t, threeNodes)
	c := cl.mount(t)
	data := randomBytes(1, 5<<20)
	cl.faults[2].delay.Store(int64(20 * time.Millisecond))
	put(t, c, "f", data)
	check(t, cl.mount(t), "f", data)
}

// TestSilentNode neither answers nor refuses: writes to it end when the cluster
// has agreed that it is down, not when the attempt does.
func TestSilentNode(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testSilentNode)
}

func testSilentNode(t *testing.T) {
	cl := newCluster(t, threeNodes)
	c := cl.mount(t)
	cl.faults[2].delay.Store(int64(time.Hour))
	data := randomBytes(1, 5<<20)
	f := create(t, c, "f")
	write(t, f, data, 0)
	client.StartWriteBack(c, inoOf(f))
	deadline := time.Now().Add(10 * time.Second)
	for counter(t, c, "shards_put") < 4 { // of the first stripe, on the nodes that answer
		if time.Now().After(deadline) {
			t.Fatalf("%d shards put", counter(t, c, "shards_put"))
		}
		time.Sleep(time.Millisecond)
	}
	cl.markDown(2)
	start := time.Now()
	if err := f.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(start); took > stripeio.PutTimeout/2 {
		t.Errorf("%v after the node was down: the write waited for its attempt", took)
	}
	check(t, cl.mount(t), "f", data)
}
