package raftmeta

import (
	"errors"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

func TestRebalanceAfterCancelledDrain(t *testing.T) { inBubble(t, testRebalanceAfterCancelledDrain) }

func testRebalanceAfterCancelledDrain(t *testing.T) {
	w := newWorks(t, 3, 1<<30)
	id := cfs.MakeDeviceID(2, 1)
	w.store(cfs.Geo4p2, id, 1<<20)
	w.must(wire.VerbDeviceRemove, id, 0)
	if text, err := w.admin(wire.VerbJobRebalance, id, 0, false); !errors.Is(err, cfs.Invalid) {
		t.Errorf("during the drain: %q, %v", text, err)
	}
	w.must(wire.VerbJobCancel, id, 0)
	w.must(wire.VerbJobRebalance, id, 0)
	w.wait("the rebalance to end", func() bool {
		w.fill()
		j := w.job(id)
		return j.Kind == cfs.JobRebalance && j.State == cfs.JobDone
	})
	w.checked()
}
