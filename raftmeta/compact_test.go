package raftmeta

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// stalledReceiver holds back snapshots until resume is closed. While silent is set it drops Raft
// messages, like a voter that is too busy to answer them.
type stalledReceiver struct {
	*Node
	resume    chan struct{}
	silent    atomic.Bool
	snapshots atomic.Int64
}

func (s *stalledReceiver) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	if r.Op == wire.OpSnapshot {
		var m wirepb.Snapshot
		if err := r.Decode(&m); err != nil {
			return wire.Response{}, err
		}
		if m.Piece == 0 && s.snapshots.Add(1) == 1 {
			s.silent.Store(true)
		}
		select {
		case <-s.resume:
		case <-ctx.Done():
			return wire.Response{}, ctx.Err()
		}
	}
	return s.Node.Serve(ctx, r)
}

func (s *stalledReceiver) Receive(r *wire.Request) error {
	if s.silent.Load() {
		return nil
	}
	return s.Node.Receive(r)
}

// The leader compacts its log during a snapshot transfer and again after it, each time while Raft
// considers the receiver inactive. The receiver must not need a second snapshot.
func TestOneSnapshotIsEnough(t *testing.T) { inBubble(t, testOneSnapshotIsEnough) }

func testOneSnapshotIsEnough(t *testing.T) {
	const compactEntries = 20
	var discard atomic.Bool
	discard.Store(true)
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.CompactEntries, cfg.SegmentBytes, cfg.noRetention = compactEntries, 8<<10, &discard
	})
	leader := c.leader().node
	lagging := c.others(c.leader())[0]
	session, seq := c.session(), uint64(0)
	compactWhileInactive := func() {
		c.wait("the voter to be inactive", func() bool {
			progress, _, err := (membership{leader}).Progress(t.Context())
			return err == nil && !progress[lagging.id].Active
		})
		for range 2 * compactEntries {
			seq++
			c.mustCreate(session, seq, fmt.Sprint("f", seq))
		}
		done := make(chan error)
		leader.loop.do(func() error {
			err := leader.state.flush()
			if err == nil {
				err = leader.loop.compact(leader.loop.applied)
			}
			done <- err
			return err
		})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	c.crash(lagging)
	compactWhileInactive()
	c.startRetention(&discard)

	receiver := &stalledReceiver{resume: make(chan struct{})}
	c.wrap = func(n *Node) wire.Handler { receiver.Node = n; return receiver }
	c.start(lagging, nil)
	c.wait("a snapshot to begin", receiver.silent.Load)
	compactWhileInactive()

	close(receiver.resume)
	c.wait("the snapshot to be installed", func() bool {
		return lagging.node.indexes.first.Load() > compactEntries
	})
	compactWhileInactive()

	receiver.silent.Store(false)
	c.converge()
	if got := receiver.snapshots.Load(); got != 1 {
		t.Errorf("the leader sent %d snapshots, want 1", got)
	}
	c.wait("the retained log to be released", func() bool {
		return len(retainedSegments(t, c.leader())) == 0
	})
}

func TestPeriodicFlushLimitsReplay(t *testing.T) { inBubble(t, testPeriodicFlushLimitsReplay) }

func testPeriodicFlushLimitsReplay(t *testing.T) {
	c := newCluster(t, 1, nil)
	m, session := c.leader(), c.session()
	for seq := range uint64(minFlushEntries) {
		c.mustCreate(session, seq+1, fmt.Sprint("f", seq))
	}
	l, applied, first := m.node.loop, m.node.indexes.applied.Load(), m.node.indexes.first.Load()
	l.do(func() error { l.flushedAt = l.flushedAt.Add(-flushInterval); return nil })
	c.wait("a flush", func() bool {
		flushed := make(chan bool)
		l.do(func() error { flushed <- l.flushedIndex >= minFlushEntries && !l.flushing; return nil })
		return <-flushed
	})
	if now := m.node.indexes.first.Load(); now != first {
		t.Errorf("the log starts at %d after a flush, want %d", now, first)
	}

	c.crash(m)
	c.start(m, nil)
	stored := make(chan uint64)
	m.node.loop.do(func() error { stored <- m.node.loop.flushedIndex; return nil })
	if index := <-stored; index < minFlushEntries {
		t.Errorf("the replay began at index %d of %d", index, applied)
	}
}
