package store

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestTurnsServeTheMostUrgentFirst(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		turns := newTurns(1)
		turns.acquire(t.Context(), 0)
		cancelled, cancel := context.WithCancel(t.Context())
		var served []int
		for i, u := range []urgency{2, 0, 1, 0, 1} {
			ctx := t.Context()
			if i == 1 {
				ctx = cancelled
			}
			go func() {
				if turns.acquire(ctx, u) {
					served = append(served, i)
					turns.release()
				}
			}()
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		turns.release()
		synctest.Wait()
		if want := []int{3, 2, 4, 0}; !slices.Equal(served, want) || turns.free != 1 {
			t.Errorf("served %v, want %v; %d turns are free", served, want, turns.free)
		}
	})
}
