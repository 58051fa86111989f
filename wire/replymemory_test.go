package wire

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestReplyWindowsShrinkBeforeMemoryRunsOut(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const shard = answerBytes / scarceWeight
		m := newReplyMemory(12*shard, 0)
		for range 2 { // The second round finds leaks.
			windows, charges, got := make([]replyWindow, 10), make([]replyCharge, 10), make([]int, 10)
			for i := range windows {
				windows[i] = m.newWindow()
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				for windows[i].reserve(ctx, &charges[i], shard) == nil {
					got[i]++
				}
				cancel()
			}
			if want := []int{4, 1, 1, 1, 1, 1, 1, 1, 1, 0}; !slices.Equal(got, want) {
				t.Errorf("the connections hold %v replies, want %v", got, want)
			}
			for i, w := range windows {
				if w.release(charges[i]); !w.free.TryAcquire(answerBytes) {
					t.Errorf("window %d is not empty", i)
				}
			}
		}
	})
}

func TestRepliesBeyondPinLimitAreCopied(t *testing.T) {
	w := newReplyMemory(0, 2*cfs.BlockSize).newWindow()
	reply := func(wantCopy bool) (c replyCharge) {
		t.Helper()
		buf := []byte("data")
		if err := w.reserve(t.Context(), &c, int64(len(buf))); err != nil {
			t.Fatal(err)
		}
		resp := Response{Payload: [][]byte{buf}, Done: func() { clear(buf) }}
		w.pinOrCopy(&c, &resp)
		if released := buf[0] == 0; released != wantCopy || (resp.Done == nil) != wantCopy || string(resp.Payload[0]) != "data" {
			t.Errorf("payload %q, buffer released: %v, want %v", resp.Payload, released, wantCopy)
		}
		return c
	}
	first := reply(false)
	reply(true)
	w.release(first)
	reply(false)
}
