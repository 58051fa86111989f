package statecheck

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// newTestChecker returns a checker whose checks block while gate is locked.
func newTestChecker(t *testing.T) (k *Checker, log *controltest.Log, gate *sync.RWMutex) {
	log, gate = controltest.New(t), new(sync.RWMutex)
	view := func(fn func(fsm.Reader) error) error {
		gate.RLock()
		defer gate.RUnlock()
		return log.View(fn)
	}
	return New(view, func() bool { return false }), log, gate
}

func TestChecksWithoutIDDoNotShareARun(t *testing.T) {
	k, _, gate := newTestChecker(t)
	gate.Lock()
	first, err := k.join(&wirepb.Check{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.Check(t.Context(), &wirepb.Check{}); !errors.Is(err, cfs.Busy) {
		t.Errorf("a second check returned %v, want Busy", err)
	}
	gate.Unlock()
	<-first.done
}

// A caller that returns gets the check that it started, during the check and after it.
func TestDetachedCheckOutlivesItsCaller(t *testing.T) {
	k, log, gate := newTestChecker(t)
	request := &wirepb.Check{Id: 7, Detached: true}
	gate.Lock()
	first, _ := k.join(request)
	k.leave(first)
	again, _ := k.join(request)
	_, otherErr := k.join(&wirepb.Check{Id: 8})
	k.leave(first)
	gate.Unlock()
	if again != first || !errors.Is(otherErr, cfs.Busy) {
		t.Fatalf("same check: %v; another caller: %v", again == first, otherErr)
	}
	<-first.done

	log.MustCommit(cfs.Op{Kind: cfs.OpReap})
	index := first.report.AppliedIndex
	if r, err := k.Check(t.Context(), request); err != nil || r.AppliedIndex != index {
		t.Errorf("the kept result is %v, %v", r, err)
	}
	if r, err := k.Check(t.Context(), &wirepb.Check{}); err != nil || r.AppliedIndex != index+1 {
		t.Errorf("a new check returned %v, %v", r, err)
	}
}

func TestAbandonedCheckIsReplaced(t *testing.T) {
	k, _, gate := newTestChecker(t)
	gate.Lock()
	first, _ := k.join(&wirepb.Check{Id: 7, Detached: true})
	k.leave(first)
	first.polledAt = time.Now().Add(-abandonAfter)
	second, err := k.join(&wirepb.Check{Id: 8})
	gate.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	<-first.done
	<-second.done
	if !errors.Is(first.err, cfs.Canceled) || second.err != nil {
		t.Errorf("the abandoned check returned %v, the new one %v", first.err, second.err)
	}
}
