package session

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestWindow(t *testing.T) {
	w := newWindow(1)
	rng := rand.New(rand.NewPCG(1, 1))
	open := map[uint64]bool{}
	for range 10_000 {
		if rng.IntN(2) == 0 || len(open) == 0 {
			open[w.take()] = true
		} else {
			var all []uint64
			for n := range open {
				all = append(all, n)
			}
			slices.Sort(all)
			n := all[rng.IntN(len(all))]
			w.settle(n)
			w.settle(n) // twice is once
			delete(open, n)
		}
		want := w.next
		for n := range open {
			want = min(want, n)
		}
		if got := w.lowest(); got != want {
			t.Fatalf("lowest is %d, want %d", got, want)
		}
	}
	for n := range open {
		w.settle(n)
	}
	if w.lowest() != w.next || len(w.settled) != 0 {
		t.Errorf("lowest %d, next %d, %d remembered", w.lowest(), w.next, len(w.settled))
	}
}

func TestWindowBound(t *testing.T) { testkit.Bubble(t, testWindowBound) }

func testWindowBound(t *testing.T) {
	w := newWindow(1)
	for range 4 {
		if _, err := w.takeWithin(t.Context(), 4); err != nil {
			t.Fatal(err)
		}
	}
	w.settle(2)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := w.takeWithin(ctx, 4); cfs.KindOf(err) != cfs.Timeout {
		t.Fatalf("got %v, want a timeout", err)
	}
	got := make(chan uint64)
	go func() {
		n, _ := w.takeWithin(t.Context(), 4)
		got <- n
	}()
	w.settle(1)
	if n := <-got; n != 5 {
		t.Errorf("took %d, want 5", n)
	}
}
