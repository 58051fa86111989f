package raftmeta

import (
	"errors"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A caller that returns gets the check that it started, during the check and after it.
func TestDetachedCheckOutlivesItsCaller(t *testing.T) {
	inBubble(t, testDetachedCheckOutlivesItsCaller)
}

func testDetachedCheckOutlivesItsCaller(t *testing.T) {
	c := newCluster(t, 1, nil)
	n, request := c.leader().node, &wirepb.Check{Id: 7, Detached: true}
	n.state.mu.Lock() // holds the check up
	first, _ := n.joinCheck(request)
	n.leaveCheck(first)
	again, _ := n.joinCheck(request)
	_, otherErr := n.joinCheck(&wirepb.Check{Id: 8})
	n.leaveCheck(first)
	n.state.mu.Unlock()
	if again != first || !errors.Is(otherErr, cfs.Busy) {
		t.Fatalf("same check: %v; another caller: %v", again == first, otherErr)
	}
	<-first.done

	c.mustCreate(c.session(), 1, "later")
	if r, err := n.checkState(t.Context(), request); err != nil || r.Inodes != 1 {
		t.Errorf("the kept result is %v, %v", r, err)
	}
	if r, err := n.checkState(t.Context(), &wirepb.Check{}); err != nil || r.Inodes != 2 {
		t.Errorf("a new check returned %v, %v", r, err)
	}
}

func TestAbandonedCheckIsReplaced(t *testing.T) { inBubble(t, testAbandonedCheckIsReplaced) }

func testAbandonedCheckIsReplaced(t *testing.T) {
	n := newCluster(t, 1, nil).leader().node
	n.state.mu.Lock() // holds the checks up
	first, _ := n.joinCheck(&wirepb.Check{Id: 7, Detached: true})
	n.leaveCheck(first)
	first.polledAt = time.Now().Add(-checkAbandoned)
	second, err := n.joinCheck(&wirepb.Check{Id: 8})
	n.state.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	<-first.done
	<-second.done
	if !errors.Is(first.err, cfs.Canceled) || second.err != nil {
		t.Errorf("the abandoned check returned %v, the new one %v", first.err, second.err)
	}
}
