package kv

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

func extentKey(i int) []byte { return fmt.Appendf(nil, "%06d", i) }

// seekRow scans one row from a key on, as a write does for each of its extents.
func seekRow(t *testing.T, b Batch, from []byte) {
	must(t, b.Scan(from, nil, func(_, _ []byte) (bool, error) { return false, nil }))
}

// batchAfterPendingRows returns a batch of a store with almost the limit of pending rows.
func batchAfterPendingRows(t *testing.T) *pebbleBatch {
	const rows = 700
	s := openPebble(t, t.TempDir())
	b := s.NewBatch().(*pebbleBatch)
	t.Cleanup(func() {
		must(t, b.Close())
		must(t, s.Close())
	})
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(rows) {
		must(t, b.Set(extentKey(7*i), []byte("old")))
	}
	must(t, b.Commit())
	if n := len(b.s.recent.pending); n != rows {
		t.Fatalf("%d rows are pending, want %d", n, rows)
	}
	return b
}

// writeOrders returns the numbers below n in several orders.
func writeOrders(n int) map[string][]int {
	random := rand.New(rand.NewPCG(3, 4)).Perm(n)
	ascending := slices.Sorted(slices.Values(random))
	descending := slices.Clone(ascending)
	slices.Reverse(descending)
	return map[string][]int{"ascending": ascending, "descending": descending, "random": random}
}

func TestScansBetweenWritesAllocateNoCopies(t *testing.T) {
	testkit.Bulk(t)
	const writes, maxBytesEach = 1024, 1 << 10
	for name, order := range writeOrders(writes) {
		b := batchAfterPendingRows(t)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, i := range order {
			seekRow(t, b, extentKey(i))
			must(t, b.Set(extentKey(i), []byte("new")))
		}
		runtime.ReadMemStats(&after)
		if each := (after.TotalAlloc - before.TotalAlloc) / writes; each > maxBytesEach {
			t.Errorf("%s: a scan and a write allocate %d bytes, want at most %d", name, each, maxBytesEach)
		}
	}
}

func TestScansBetweenWritesMoveFewCells(t *testing.T) {
	const writes = 4096
	for name, order := range writeOrders(writes) {
		b, moved := batchAfterPendingRows(t), 0
		var before []*cell
		for _, i := range order {
			before = append(before[:0], b.own.cells...)
			seekRow(t, b, extentKey(i))
			for at, c := range before {
				if b.own.cells[at] != c {
					moved++
				}
			}
			must(t, b.Set(extentKey(i), []byte("new")))
		}
		if each := moved / writes; each > maxShortRun {
			t.Errorf("%s: a scan moves %d cells, want at most %d", name, each, maxShortRun)
		}
	}
}

// A view gives the pending rows to Pebble, whose open iterator does not see them.
func TestScanKeepsPendingRowsThatAViewSettles(t *testing.T) {
	b := batchAfterPendingRows(t)
	want, got := len(b.s.recent.pending), 0
	must(t, b.Scan(nil, nil, func(_, _ []byte) (bool, error) {
		got++
		return true, b.s.View().Close()
	}))
	if got != want {
		t.Errorf("the scan returned %d rows, want %d", got, want)
	}
}

func TestScanMergesOwnAndPendingRows(t *testing.T) {
	s := openPebble(t, t.TempDir())
	defer s.Close()
	for _, k := range []string{"d", "b", "a", "e"} {
		put(t, s, k, "old")
	}
	b := s.NewBatch()
	defer b.Close()
	must(t, b.Set([]byte("b"), []byte("new")))
	must(t, b.Set([]byte("c"), []byte("new")))
	must(t, b.Delete([]byte("d")))
	seen := ""
	must(t, b.Scan(nil, nil, func(k, v []byte) (bool, error) {
		seen += fmt.Sprintf("%s=%s ", k, v)
		return true, b.Set([]byte("e"), []byte("late"))
	}))
	equal(t, seen, "a=old b=new c=new e=old ")
	equal(t, scanAll(t, b, nil, nil), "a=old b=new c=new e=late ")
}
