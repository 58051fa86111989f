package raftmeta

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// keepWriting creates a file with a long name after each pause, until stop is called.
func (c *cluster) keepWriting(pause time.Duration) (stop func()) {
	s := c.session()
	var stopped atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for seq := uint64(1); !stopped.Load(); seq++ {
			time.Sleep(pause)
			if r, err := c.command(create(s, seq, fmt.Sprint(strings.Repeat("n", 200), s, "-", seq))); err != nil || r.Kind != cfs.KindOK {
				c.t.Errorf("create: %v %+v", err, r)
				return
			}
		}
	})
	return func() {
		stopped.Store(true)
		writer.Wait()
	}
}

// pieceHook passes the pieces of snapshots through a function.
type pieceHook struct {
	*Node
	around func(head *wirepb.Snapshot, serve func() (wire.Response, error)) (wire.Response, error)
}

func (h *pieceHook) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var head wirepb.Snapshot
	if r.Op != wire.OpSnapshot || r.Decode(&head) != nil {
		return h.Node.Serve(ctx, r)
	}
	return h.around(&head, func() (wire.Response, error) { return h.Node.Serve(ctx, r) })
}

func TestLearnerCatchesUpBeyondTheFixedBound(t *testing.T) {
	inBubble(t, testLearnerCatchesUpBeyondTheFixedBound)
}

func testLearnerCatchesUpBeyondTheFixedBound(t *testing.T) {
	const segmentBytes, boundSegments = 8 << 10, 2
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.CompactEntries, cfg.SegmentBytes, cfg.maxRetainedBytes = 16, segmentBytes, boundSegments*segmentBytes
		cfg.NodeTimeout = time.Hour // The new node sends one heartbeat.
		cfg.FreeSpace = func(string) (uint64, uint64, error) { return 1 << 40, 1 << 41, nil }
	})
	learner := c.join()
	if err := c.verb(wire.VerbVoterAdd, learner.id, 0); err != nil {
		t.Fatal(err)
	}
	big := c.session()
	for seq := range uint64(20) { // The state needs more than one piece.
		op := cfs.Op{Kind: cfs.OpSetXattr, Ino: c.newFile(big, 2*seq+1), Name: "user.x", Value: make([]byte, 60<<10)}
		if r, err := c.command(&cfs.Command{Session: big, Seq: 2*seq + 2, LowWater: 2*seq + 2, Ops: []cfs.Op{op}}); err != nil || r.Kind != cfs.KindOK {
			t.Fatalf("set an attribute: %v %+v", err, r)
		}
	}
	stop := c.keepWriting(10 * time.Millisecond)
	defer stop()
	var transfers, leastRetained atomic.Int64
	c.wrap = func(n *Node) wire.Handler {
		return &pieceHook{n, func(head *wirepb.Snapshot, serve func() (wire.Response, error)) (wire.Response, error) {
			if head.Piece == 0 {
				transfers.Add(1)
			}
			if head.Last {
				time.Sleep(4 * time.Second)
				least := math.MaxInt
				for _, m := range c.others(learner) { // Any of them may be the next leader.
					least = min(least, len(retainedSegments(t, m)))
				}
				leastRetained.Store(int64(least))
			}
			return serve()
		}}
	}
	c.start(learner, learner.ln)
	c.waitVoters(1, 2, 3, 4)
	if transfers.Load() != 1 || leastRetained.Load() < 4*boundSegments {
		t.Errorf("%d transfers; a voter had retained only %d segments", transfers.Load(), leastRetained.Load())
	}
	stop()
	c.converge()
	for _, m := range c.members {
		c.wait("the log to be released", func() bool { return len(retainedSegments(t, m)) == 0 })
	}
}

// newFile creates a file and returns its inode.
func (c *cluster) newFile(s cfs.SessionID, seq uint64) cfs.Ino {
	c.t.Helper()
	r, err := c.command(create(s, seq, fmt.Sprint("file-", seq)))
	if err != nil || r.Kind != cfs.KindOK {
		c.t.Fatalf("create: %v %+v", err, r)
	}
	return r.Results[0].Attr.Ino
}

func TestSnapshotPiecesArePipelined(t *testing.T) {
	testkit.Slow(t)
	for name, released := range map[string]bool{"current receiver": false, "released receiver": true} {
		runInBubble(t, name, func(t *testing.T) {
			c, behind := newClusterWithOneBehind(t)
			var mu sync.Mutex
			var order []uint64
			c.wrap = func(n *Node) wire.Handler {
				return &pieceHook{n, func(head *wirepb.Snapshot, serve func() (wire.Response, error)) (wire.Response, error) {
					time.Sleep(time.Second / time.Duration(head.Piece+1)) // Later pieces overtake.
					mu.Lock()
					order = append(order, head.Piece)
					mu.Unlock()
					resp, err := serve()
					if err != nil {
						t.Errorf("piece %d: %v", head.Piece, err)
					}
					if released {
						resp.Body = nil
					}
					return resp, err
				}}
			}
			c.start(behind, nil)
			c.converge()
			mu.Lock()
			defer mu.Unlock()
			if len(order) < 4 || slices.IsSorted(order) != released {
				t.Errorf("the pieces arrived in the order %v", order)
			}
		})
	}
}

// If the leader lost power now, it would need the vote of a replica that has stopped for good.
func TestRemovalIsDurableBeforeItIsAnnounced(t *testing.T) {
	inBubble(t, testRemovalIsDurableBeforeItIsAnnounced)
}

func testRemovalIsDurableBeforeItIsAnnounced(t *testing.T) {
	c := newCluster(t, 2, nil)
	for i := range 4 { // The commit index then travels with new entries, at once.
		defer c.keepWriting(time.Duration(i) * time.Millisecond)()
	}
	leader := c.leader()
	l, other, machine := leader.node.loop, c.others(leader)[0], testMachines[filepath.Dir(leader.dir)]
	removed, from := other.node, leader.node.indexes.applied.Load()
	var checked atomic.Bool
	var beforeSync func()
	beforeSync = func() {
		if !strings.Contains(string(debug.Stack()), "raftmeta.(*loop).run") { // Only the loop may read l.
			machine.BeforeSync(1, beforeSync)
			return
		}
		time.Sleep(5 * time.Millisecond)
		last, _ := l.storage.LastIndex()
		committed, _ := l.storage.Entries(from, min(last, l.hard.GetCommit())+1, math.MaxUint64)
		at := slices.IndexFunc(committed, changesMembership)
		if at < 0 {
			machine.BeforeSync(1, beforeSync)
			return
		}
		if checked.Store(true); removed.indexes.committed.Load() >= committed[at].GetIndex() {
			t.Error("the removed voter knows of the commit before the leader has synced it")
		}
	}
	machine.BeforeSync(1, beforeSync)
	time.Sleep(50 * time.Millisecond)
	if err := c.verb(wire.VerbVoterRemove, other.id, 0); err != nil {
		t.Fatal(err)
	}
	c.waitVoters(uint64(leader.id))
	if !checked.Load() {
		t.Error("the commit was not synced")
	}
	c.gone(other, ErrRemoved)
}
