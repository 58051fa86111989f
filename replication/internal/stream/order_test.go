package stream

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// pastState is a site's state after a command. It is a read-only store.
type pastState struct {
	kv.Store
	index uint64
	view  kv.View
}

func (p pastState) View() kv.View { return p.view }

// record makes the site keep its state after each command.
func (s *testSite) record() { s.history = []pastState{{index: s.index, view: s.store.View()}} }

// had reports whether the site has had the files at or after a log index.
func (s *testSite) had(files map[string]string, since uint64) bool {
	for k, state := range s.history {
		if k+1 < len(s.history) && s.history[k+1].index <= since {
			continue
		}
		past := &testSite{t: s.t, store: state, stripes: s.stripes}
		if maps.Equal(past.files(cfs.RootIno), files) {
			return true
		}
	}
	return false
}

// fallbackRoot returns the root of the fallback snapshot, or 0.
func (s *testSite) fallbackRoot() cfs.Ino {
	for _, snapshot := range s.snapshots() {
		if snapshot.Name == Fallback(s.replica()).Name {
			return snapshot.Root
		}
	}
	return 0
}

// wantInOrder checks that a site whose clients write nothing has a tree that its peer had, or else
// shows that it does not.
func (s *testSite) wantInOrder() {
	s.t.Helper()
	local := s.replica()
	root, since := cfs.RootIno, local.Inbox().Covered
	if fallback := s.fallbackRoot(); fallback != 0 {
		root, since = fallback, 0
	} else if local.Inbox().Syncs == 0 || local.Condition() != 0 {
		return
	}
	if !s.peer.had(s.files(root), since) {
		s.t.Fatalf("site %d has a tree at %x that its peer never had: %.300q", s.number, root, s.listing())
	}
}

// catchUpInOrder applies the peer's backlog as one queue, and checks the tree after each command.
// It returns whether the site needed the fallback snapshot, and the blocks that it copied.
func (s *testSite) catchUpInOrder() (fellBack bool, blocks int) {
	s.t.Helper()
	before := s.peer.readFrom
	s.afterCommand = func() error {
		s.wantInOrder()
		fellBack = fellBack || Fallback(s.replica()).Name != ""
		return nil
	}
	s.pullAll()
	s.catchUp()
	s.afterCommand = nil
	return fellBack, int(s.peer.readFrom-before) / blockBytes
}

// pullAll queues the whole outbox of the peer.
func (s *testSite) pullAll() {
	a := s.applier
	for sub := (subscription{position: a.inbox.Position}); ; {
		var resp response
		position := sub.position
		if s.check(s.peer.source.nextRecords(&sub, a.inbox.Stream, &resp)); len(resp.records) == 0 {
			return
		}
		for _, b := range resp.records {
			r, err := a.receive(b, position, nil)
			s.check(err)
			a.queue.push([]*record{r})
			position += uint64(len(r.entries))
		}
	}
}

// each runs a script for the numbers below count.
func (s *testSite) each(count int, format string) {
	for i := range count {
		s.sh(fmt.Sprintf(format, i))
	}
}

// writeBytes writes count single bytes to every other offset from one on, each as an extent.
func (s *testSite) writeBytes(i cfs.Ino, off uint64, count int, fill byte) {
	for data := range slices.Chunk(bytes.Repeat([]byte{fill}, count), cfs.MaxCommandExtents/2) {
		put := s.put(s.user, data)
		op := cfs.Op{Kind: cfs.OpWrite, Ino: i, Epochs: put.Epochs}
		for k := range uint64(len(data)) {
			x := put.Extents[0].Slice(k, k+1)
			x.Off, off = off, off+2
			op.Extents = append(op.Extents, x)
		}
		s.do(op)
		put.Release()
	}
}

// linkLarge writes a file without a name, and then links it. Its entry is too small to have it.
func (s *testSite) linkLarge(name string) {
	i := s.do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Hold: true, Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Results[0].Attr.Ino
	s.writeBytes(i, 0, manyExtents, 1)
	s.tick(time.Millisecond) // The entry then has the times of the directory.
	s.peer.tick(time.Millisecond)
	dir, name := s.place(name)
	s.do(cfs.Op{Kind: cfs.OpLink, Ino: i, Dir: dir, Name: name})
}

func TestBacklogKeepsItsOrder(t *testing.T) {
	testkit.Slow(t)
	const many = fsm.MaxOps + 20
	for _, c := range []struct {
		name    string
		backlog func(a *testSite)
		blocks  int // that must be copied
	}{
		{"a marker between two writes of a file", func(a *testSite) {
			a.writeBlocks("f", 0, 1, 1)
			a.sh("write marker x")
			a.each(many, "write %d x")
			a.writeBlocks("f", 0, 1, 2)
		}, 2},
		{"a marker of a checkpoint that is deleted later", func(a *testSite) {
			a.writeBlocks("checkpoint", 0, 1, 1)
			a.sh("write marker x; rm f")
			a.each(many, "write %d x")
			a.sh("rm checkpoint")
		}, 1},
		{"versions among many new files", func(a *testSite) {
			for n := range byte(6) {
				a.writeBlocks("tmp", 0, 1, n)
				a.sh("mv tmp f")
				a.each(maxCost/4, fmt.Sprint("write ", n, "-%d x"))
			}
		}, 2},
		{"many files that are deleted later", func(a *testSite) {
			a.writeBlocks("f", 0, 1, 1)
			for i := range many {
				a.writeBlocks(fmt.Sprint(i), 0, 1, 1)
			}
			a.sh("write marker x")
			a.each(many, "rm %d")
			a.writeBlocks("f", 0, 1, 2)
		}, 1},
		{"new files with many extents", func(a *testSite) {
			a.writeBlocks("f", 0, 1, 1)
			for _, name := range []string{"x", "y", "z"} {
				a.sh("write " + name + " x")
				a.writeBytes(a.ino(name), 0, cfs.MaxCommandExtents/2, 1)
			}
			a.writeBlocks("f", 0, 1, 2)
		}, 1},
		{"a file with many extents that is overwritten", func(a *testSite) {
			for n := range byte(3) {
				a.writeBlocks("f", 0, 1, n)
				a.writeBytes(a.ino("large"), 101, manyExtents, 2+n)
				a.sh(fmt.Sprint("write marker-", n, " x"))
			}
		}, 1},
		{"large files that are linked, and renamed after a write", func(a *testSite) {
			for n := range byte(2) {
				a.linkLarge("tmp")
				a.writeBlocks("f", int(n), 1, n)
				a.sh(fmt.Sprint("mv tmp marker-", n))
			}
		}, 2},
		{"a large file that is linked in a directory that is renamed after a write", func(a *testSite) {
			a.sh("mkdir tmp")
			a.linkLarge("tmp/x")
			a.writeBlocks("f", 0, 1, 1)
			a.sh("mv tmp marker")
		}, 1},
		{"one command with many files", func(a *testSite) {
			ops := []cfs.Op{{Kind: cfs.OpWrite, Ino: a.ino("f"), Extents: []cfs.Extent{inline(0, "new")}}}
			for i := range maxCost + 10 {
				ops = append(ops, cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: fmt.Sprint(i), Attr: cfs.Attr{Mode: cfs.ModeRegular}})
			}
			a.do(ops...)
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newPair(t)
			a.sh("write f old; write large x")
			a.writeBytes(a.ino("large"), 0, manyExtents, 1)
			drain(a, b)
			a.record()
			c.backlog(a)
			if fellBack, blocks := b.catchUpInOrder(); fellBack || blocks != c.blocks {
				t.Errorf("%d blocks were copied, want %d; the site left the order: %v", blocks, c.blocks, fellBack)
			}
			if wantSameFiles(a, b); len(b.replica().Stages()) > 0 {
				t.Errorf("the files %v are still staged", b.replica().Stages())
			}
		})
	}
}

func TestFormerNameOfALargeFileIsNoConflict(t *testing.T) {
	for _, c := range []struct{ name, atB, atA string }{
		{"its directory is removed", "", "rmdir d"},
		{"its directory is removed at both sites", "rmdir d", "rmdir d"},
		{"the other site has taken it", "write d/tmp x", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newPair(t)
			a.sh("mkdir d")
			drain(a, b)
			if c.atB != "" {
				b.sh(c.atB)
			}
			a.linkLarge("d/tmp")
			if a.sh("mv d/tmp f"); c.atA != "" {
				a.sh(c.atA)
			}
			b.catchUp()
			if wantSameFiles(a, b); b.conflictKinds() != "" || a.ino("f") == 0 || (a.ino("d") == 0) != (c.atA != "") {
				t.Errorf("the names are %q, and the conflicts %q", slices.Sorted(maps.Keys(a.files(cfs.RootIno))), b.conflictKinds())
			}
		})
	}
}

// A site refuses a step while it is busy with an earlier one. The steps before it must not be
// committed alone, because they include the marker.
func TestBusyStepDoesNotSplitAPlan(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f x")
	a.writeBytes(a.ino("f"), 0, 3*manyExtents, 1)
	drain(a, b)
	a.record()
	cut := func(size uint64) {
		a.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: a.ino("f"), Mask: cfs.SetSize, Attr: cfs.Attr{Size: size}})
		a.reap()
	}
	cut(3 * manyExtents)
	drain(a, b) // The second site has yet to delete those extents.
	a.writeBytes(a.ino("f"), 4*manyExtents, manyExtents, 2)
	drain(a, b)
	cut(4*manyExtents + 1)
	a.sh("write marker x")
	if fellBack, _ := b.catchUpInOrder(); fellBack {
		t.Error("the site left the order")
	}
	wantSameFiles(a, b)
}

func TestKilledApplierDropsWhatItHasStaged(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("f", 0, 1, 1)
	a.sh("write large x")
	a.writeBytes(a.ino("large"), 0, manyExtents, 1)
	a.writeBlocks("f", 0, 1, 2)
	b.afterCommand = func() error {
		if len(b.replica().Stages()) > 0 {
			return errKilled
		}
		return nil
	}
	for b.applier != nil {
		_, err := b.step(1 << 20)
		b.check(err)
	}
	b.afterCommand = nil
	a.sh("rm large")
	if wantSameFiles(a, b); len(b.replica().Stages()) > 0 || b.storedBlocks() != 1 {
		t.Errorf("the files %v are still staged", b.replica().Stages())
	}
}

// The writer supersedes each version before it can arrive.
func TestFileThatNeverRestsDoesNotStarveTheStream(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const delay, every, rounds = 50 * time.Millisecond, 10 * time.Millisecond, 200
		const lagging = int((2*maxExtensions + 3) * 2 * delay / every)
		a, b := newPair(t)
		b.kill()
		cfg := b.config(testPairing)
		cfg.Peer = delayed{a, delay}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- NewApplier(cfg).Run(ctx) }()
		for round := range rounds {
			a.writeBlocks("hot", 0, 1, byte(round))
			a.sh(fmt.Sprint("write ", round, " x"))
			synctest.Sleep(every)
			if round >= lagging && b.ino(fmt.Sprint(round-lagging)) == 0 {
				t.Errorf("marker %d has not arrived in round %d", round-lagging, round)
				break
			}
		}
		cancel()
		<-ended
		if hot := b.ino("hot"); hot == 0 || b.ino(fmt.Sprint(b.content(hot)[0]+1)) != 0 {
			t.Error("a marker is ahead of its data")
		}
	})
}

// The slow path merges the present state of a file, which may have a later name.
func TestConflictThatOvertakesDataKeepsASnapshot(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f old; write g x")
	drain(a, b)
	b.sh("write tmp mine")
	a.sh("mv g tmp; write f new; mv tmp marker")
	overtaken := false
	b.afterCommand = func() error {
		if b.ino("marker") != 0 && string(b.content(b.ino("f"))) == "old" {
			overtaken = true
			if root := b.fallbackRoot(); root == 0 || b.files(root)["/marker"] != "" {
				t.Errorf("the marker has overtaken the data, and the snapshots are %+v", b.snapshots())
			}
		}
		return nil
	}
	if wantEqual(a, b); !overtaken || len(b.snapshots()) > 0 {
		t.Errorf("overtaken: %v; the snapshots are %+v", overtaken, b.snapshots())
	}
}

func TestUnreadableFileKeepsItsPredecessorInASnapshot(t *testing.T) {
	a, b := newPair(t)
	a.sh("write old x")
	drain(a, b)
	a.record()
	a.writeBlocks("new", 0, 1, 1)
	a.sh("write marker x; rm old")
	a.afterServe = func(req *request, response []byte) ([]byte, error) {
		if req.verb == verbRead {
			return nil, peerError{cfs.IO}
		}
		return response, nil
	}
	b.catchUpInOrder()
	b.kill()
	b.catchUp()
	if root := b.fallbackRoot(); b.ino("marker") == 0 || root == 0 || b.files(root)["/old"] != "x" {
		t.Fatalf("the tree is %q, and the snapshots are %+v", b.listing(), b.snapshots())
	}
	a.afterServe = nil
	b.tick(retryEvery)
	if b.catchUpInOrder(); len(b.snapshots()) > 0 {
		t.Errorf("the snapshots are %+v", b.snapshots())
	}
	wantSameFiles(a, b)
}

func TestSnapshotForAnUnreadableFileExpires(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("lost", 0, 1, 1)
	clear(a.stripes)
	if b.catchUp(); len(b.snapshots()) != 1 {
		t.Fatalf("the snapshots are %+v", b.snapshots())
	}
	b.tick(maxFallbackAge)
	if b.catchUp(); len(b.snapshots()) > 0 || b.status().SetAside != 1 {
		t.Errorf("%d inodes are set aside, and the snapshots are %+v", b.status().SetAside, b.snapshots())
	}
}

func TestFirstSyncEndsWhenTheStreamHasCaughtUp(t *testing.T) {
	a, b := newTestSite(t, 0), newTestSite(t, 1)
	a.sh("write f old; write g x; write h x")
	pair(a, b, testPairing)
	a.source.scanPage = 1
	b.stepUntil(func() bool { return b.ino("f") != 0 })
	a.sh("write f new; write marker x")
	b.stepUntil(func() bool { return b.status().Inbox.Sync == nil })
	if b.listing() != "f=old g=x h=x marker=x" || b.status().Inbox.Syncs != 0 {
		t.Fatalf("the tree is %q after %d syncs", b.listing(), b.status().Inbox.Syncs)
	}
	b.kill()
	if wantEqual(a, b); b.status().Inbox.Syncs != 1 {
		t.Errorf("%d syncs have ended", b.status().Inbox.Syncs)
	}
}

// TestRandomBacklogsKeepTheirOrder covers the runs that exceed a command, which the small trees of
// TestModel do not have.
func TestRandomBacklogsKeepTheirOrder(t *testing.T) {
	testkit.Long(t)
	for seed := range uint64(6) {
		a, b := newPair(t)
		a.record()
		rng := rand.New(rand.NewPCG(seed, 0))
		b.afterCommand = func() error {
			if b.wantInOrder(); len(b.snapshots()) > 0 {
				t.Fatalf("seed %d: the site left the order", seed)
			}
			if rng.IntN(12) == 0 {
				return errKilled
			}
			return nil
		}
		for round := range byte(40) {
			changeMuch(a, rng, round)
			for range rng.IntN(12) / 10 * rng.IntN(4) {
				_, err := b.step(1 << 20)
				b.check(err)
			}
		}
		b.catchUp()
		b.afterCommand = nil
		b.tick(time.Minute)
		wantSameFiles(a, b)
	}
}

func changeMuch(s *testSite, rng *rand.Rand, fill byte) {
	name, other := fmt.Sprint(rng.IntN(4)), fmt.Sprint(rng.IntN(4))
	i, off := s.ino(name), uint64(rng.IntN(manyExtents))
	switch kind := rng.IntN(9); {
	case i == 0:
		s.sh("write " + name + " x")
		s.writeBytes(s.ino(name), 0, 1, fill)
	case kind < 3:
		s.writeBytes(i, off, 1+rng.IntN(manyExtents), fill)
	case kind == 3:
		s.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize, Attr: cfs.Attr{Size: off}})
		s.reap()
	case kind == 4:
		kind := []cfs.ExtentKind{cfs.ExtentHole, cfs.ExtentUnwritten}[rng.IntN(2)]
		s.do(cfs.Op{Kind: cfs.OpWrite, Ino: i, KeepSize: true, Extents: []cfs.Extent{{Off: off, Len: 100, Kind: kind}}})
	case kind == 5:
		s.sh("mv " + name + " " + other)
	case s.replica().Entry(repl.Place{Dir: cfs.RootIno, Name: name + "-0"}) == 0:
		s.each(maxCost/2, "write "+name+"-%d x")
	default:
		s.each(maxCost/2, "rm "+name+"-%d")
	}
}
