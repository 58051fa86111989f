package node

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestAwaitGroup(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := &Node{raft: &replica{changed: make(chan struct{})}, staleMap: make(chan struct{}, 1)}
		n.raft.follow(&cfs.Map{Version: 1, Groups: []cfs.PG{{ID: 5}}})
		wait := func(id cfs.PGID) time.Duration {
			start := time.Now()
			n.awaitGroup(t.Context(), id)
			return time.Since(start)
		}
		if took := wait(3); took != 0 || len(n.staleMap) != 0 {
			t.Errorf("a removed group: waited %v, and asked for %d maps", took, len(n.staleMap))
		}
		go func() {
			<-n.staleMap
			time.Sleep(time.Millisecond)
			n.raft.follow(&cfs.Map{Version: 2, Groups: []cfs.PG{{ID: 5}, {ID: 6}}})
		}()
		if took := wait(6); took != time.Millisecond {
			t.Errorf("a new group: waited %v, want the 1ms until its map arrived", took)
		}
		if took := wait(7); took != groupWait {
			t.Errorf("a group that never appears: waited %v, want %v", took, groupWait)
		}
	})
}
