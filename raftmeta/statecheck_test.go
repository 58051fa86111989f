package raftmeta

import (
	"context"
	"errors"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A check ends if it is canceled, or if the store is being replaced.
func TestCheckStateEnds(t *testing.T) { inBubble(t, testCheckStateEnds) }

func testCheckStateEnds(t *testing.T) {
	c := newCluster(t, 1, nil)
	n := c.leader().node
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.checks.Check(ctx, &wirepb.Check{}); !errors.Is(err, cfs.Canceled) {
		t.Errorf("canceled: %v", err)
	}
	n.state.replacing.Store(true)
	if _, err := n.checks.Check(t.Context(), &wirepb.Check{}); !errors.Is(err, cfs.Unavailable) {
		t.Errorf("while the state is replaced: %v", err)
	}
	n.state.replacing.Store(false)
	if r, err := n.checks.Check(t.Context(), &wirepb.Check{}); err != nil || r.Faults != 0 || r.Inodes != 1 {
		t.Errorf("%v %+v", err, r)
	}
	// A fault in the state is reported, and does not stop the node.
	damaged := make(chan error, 1)
	n.loop.do(func() error { // Only the Raft loop may open a batch.
		if err := n.loop.applyAll(); err != nil {
			return err
		}
		n.loop.discardRun()
		b := n.state.store.NewBatch()
		damaged <- errors.Join(b.Set([]byte("B"), []byte{1}), b.Commit(), b.Close())
		return nil
	})
	if err := <-damaged; err != nil {
		t.Fatal(err)
	}
	if r, err := n.checks.Check(t.Context(), &wirepb.Check{}); err != nil || r.Faults != 1 || len(r.Examples) != 1 {
		t.Errorf("%v %+v", err, r)
	}
	if err := n.state.view(func(kv.View) error { return nil }); err != nil {
		t.Error(err)
	}
}
