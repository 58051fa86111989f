package raftmeta

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestLargeSessionTakesShortSteps(t *testing.T) { inBubble(t, testLargeSessionTakesShortSteps) }

func testLargeSessionTakesShortSteps(t *testing.T) {
	const files, writable = 10 * leaseStepWork, 3*leaseStepWork + 5
	c := newCluster(t, 1, nil)
	h, l := c.holder(), c.leader().node.leading.Load().leases
	locked := func(read func() int) int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return read()
	}
	beat := &wirepb.Heartbeat{Session: uint64(h.id), Epoch: h.epoch, Written: writable}
	for i := range uint64(files) {
		beat.Opens = append(beat.Opens, 100+i)
	}
	l.beat(beat, time.Now())
	if n := locked(l.t.Records); n != files {
		t.Fatalf("%d records of %d open files", n, files)
	}
	if s := l.suspend(h.id); len(s.Written) != writable || !s.Complete {
		t.Errorf("%d written files, want %d; complete: %v", len(s.Written), writable, s.Complete)
	}
	c.wait("the readers' records to be swept", func() bool { return locked(l.t.Records) == writable })
	l.forget(h.id)
	c.wait("all records to be swept", func() bool { return locked(l.t.Records) == 0 })
	if n := locked(func() int { return l.mu.longest }); n < leaseStepWork || n > 2*leaseStepWork {
		t.Errorf("the longest step has %d units of work", n)
	}
}
