package kv

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/claudefs/claudefs/raftmeta/fsm"
)

func gapKey(i int) []byte { return fmt.Appendf(nil, "q%06d", i) }

func gapMust(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// writeRange sets or deletes the keys in [from, to), and passes them to Pebble.
func writeRange(t *testing.T, s Store, from, to int, set bool) {
	b := s.NewBatch()
	for i := from; i < to; i++ {
		if set {
			gapMust(t, b.Set(gapKey(i), []byte{1}))
		} else {
			gapMust(t, b.Delete(gapKey(i)))
		}
	}
	gapMust(t, b.Commit(), b.Close(), s.View().Close())
}

func firstKeys(t *testing.T, r fsm.Reader, from, to int) (keys []string) {
	gapMust(t, r.Scan(gapKey(from), gapKey(to), func(k, _ []byte) (bool, error) {
		keys = append(keys, string(k))
		return len(keys) < 2, nil
	}))
	return keys
}

func TestQueueIsConsumedInLinearTime(t *testing.T) {
	const rows, batch = 10000, 250
	s, err := OpenPebble(t.TempDir(), Options{})
	gapMust(t, err)
	defer s.Close()
	writeRange(t, s, 0, rows, true)
	for head := 0; head < rows; head += batch {
		b := s.NewBatch().(*pebbleBatch)
		first := firstKeys(t, b, 0, rows)[0]
		steps := b.spare.it.Stats().ForwardStepCount[pebble.InternalIterCall]
		gapMust(t, b.Close())
		if first != string(gapKey(head)) || steps > 3*batch {
			t.Fatalf("after %d rows, the scan finds %s in %d steps", head, first, steps)
		}
		writeRange(t, s, head, head+batch, false)
	}
}

// The views are older than some of the gaps, and find gaps that have been filled since.
func TestGapsHideNoRow(t *testing.T) {
	const rows = 2000
	s, err := OpenPebble(t.TempDir(), Options{})
	gapMust(t, err)
	defer s.Close()
	model, rng := NewMem(), rand.New(rand.NewPCG(1, 2))
	compare := func(got, want fsm.Reader) {
		for range 4 {
			from := rng.IntN(rows)
			to := from + rng.IntN(rows)
			if got, want := firstKeys(t, got, from, to), firstKeys(t, want, from, to); !slices.Equal(got, want) {
				t.Fatalf("[%d, %d) starts with %q, want %q", from, to, got, want)
			}
		}
	}
	for range 150 {
		view, modelView := s.View(), model.View()
		from, n, set := rng.IntN(rows), 1<<rng.IntN(11), rng.IntN(3) == 0
		writeRange(t, s, from, from+n, set)
		writeRange(t, model, from, from+n, set)
		b, modelBatch := s.NewBatch(), model.NewBatch()
		for range 2 {
			compare(b, modelBatch)
			compare(view, modelView)
		}
		gapMust(t, b.Close(), modelBatch.Close(), view.Close(), modelView.Close())
	}
	if len(s.(*pebbleStore).gaps) == 0 {
		t.Error("no gap was found")
	}
}
