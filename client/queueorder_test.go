package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestBatchWaitsForReleasedCallers(t *testing.T) {
	synctest.Test(t, testBatchWaitsForReleasedCallers)
}

func testBatchWaitsForReleasedCallers(t *testing.T) {
	b := newNamespaceQueue(t.Context())
	push := func(wait bool) {
		b.next++
		b.ops = append(b.ops, &queuedOp{num: b.next})
		if wait {
			b.expedite(b.next)
		}
	}
	waits := func() bool { return b.growFor(time.Now()) > 0 }
	push(true)
	if waits() {
		t.Fatal("the first batch is delayed")
	}
	if len(b.take()) != 1 {
		t.Fatal("nothing is sent")
	}
	push(true) // while that is in flight
	push(true)
	b.began = b.began.Add(-time.Hour) // it took long
	b.pop(1)
	if !waits() {
		t.Error("the batch does not wait for the released caller")
	}
	push(true)
	if waits() {
		t.Error("the batch is delayed although all callers have rejoined")
	}
	if len(b.take()) != 3 {
		t.Fatal("not all are sent")
	}
	b.pop(3)
	push(true)
	b.rejoin = time.Now()
	if waits() {
		t.Error("the batch waits beyond the rejoin time")
	}
	if len(b.take()) != 1 {
		t.Fatal("nothing is sent")
	}
	b.pop(1)
	push(false)
	if b.growFor(time.Now().Add(gatherFor)) < gatherFor/2 {
		t.Error("a batch without waiters is not delayed")
	}
}

func TestDirectCommandIsOrderedWithQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, start := newNamespaceQueue(t.Context()), time.Now()
		q.spawn, q.delay = func(f func()) { go f() }, func() time.Duration { return time.Hour }
		q.commit = func(batch []*queuedOp) {
			time.Sleep(time.Second)
			q.pop(len(batch))
		}
		push := func(i cfs.Ino) bool {
			return q.push(&queuedOp{effects: []effect{{ino: i}}}, func() bool { return true })
		}
		push(1)
		push(1)
		leave, err := q.bypass(t.Context(), []cfs.Ino{1}, false)
		if must(t, err); q.affects(1) || time.Since(start) != time.Second {
			t.Errorf("the command was admitted after %v, want one commit", time.Since(start))
		}
		if push(1) || !push(2) {
			t.Error("a direct command must block the queue for its own inode only")
		}
		if leave(); !push(1) {
			t.Error("the inode is still blocked")
		}
		must(t, q.await(t.Context(), true))
	})
}
