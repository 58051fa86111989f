package kv

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// Scans of large batches, over rows in tables, in the memtable and in pending cells, match a map.
func TestBatchScanModel(t *testing.T) {
	testkit.Slow(t)
	s := openPebble(t, t.TempDir())
	defer s.Close()
	rng := rand.New(rand.NewPCG(3, 4))
	key := func() string { return fmt.Sprintf("%04d", rng.IntN(3000)) }
	model := map[string]string{}
	for round := range 12 {
		b := s.NewBatch()
		for range rng.IntN(5 * maxShortRun) {
			if k := key(); rng.IntN(3) == 0 {
				delete(model, k)
				must(t, b.Delete([]byte(k)))
			} else {
				model[k] = fmt.Sprint(rng.Uint32())
				must(t, b.Set([]byte(k), []byte(model[k])))
			}
			if rng.IntN(50) > 0 {
				continue
			}
			lo := key()
			hi, want := max(lo, key()), ""
			for _, k := range slices.Sorted(maps.Keys(model)) {
				if lo <= k && k < hi {
					want += k + "=" + model[k] + " "
				}
			}
			equal(t, scanAll(t, b, []byte(lo), []byte(hi)), want)
		}
		must(t, b.Commit())
		must(t, b.Close())
		if round%4 == 3 {
			must(t, s.Flush())
		}
	}
}

func TestBatchScanLeavesCellsPending(t *testing.T) {
	s := openPebble(t, t.TempDir())
	defer s.Close()
	put(t, s, "a", "1")
	b := s.NewBatch()
	defer b.Close()
	equal(t, scanAll(t, b, nil, nil), "a=1 ")
	if n := len(s.(*pebbleStore).recent.pending); n != 1 {
		t.Errorf("%d cells are pending after a scan, want 1", n)
	}
}

func TestBatchScanKeepsOverwrittenValues(t *testing.T) {
	for _, padding := range []int{0, maxShortRun} { // The padding moves the cells to the long run.
		s := openPebble(t, t.TempDir())
		b := s.NewBatch()
		for i := range padding {
			must(t, b.Set(fmt.Appendf(nil, "z%d", i), []byte("0")))
		}
		for i, k := range []string{"a", "b", "c", "d"} {
			must(t, b.Set([]byte(k), fmt.Append(nil, i+1)))
		}
		for _, step := range []struct {
			write func() error
			want  string
		}{
			{func() error { return b.Set([]byte("d"), []byte("9")) }, "1234"},
			{func() error { return b.Delete([]byte("c")) }, "1239"},
			{func() error { return nil }, "129"},
		} {
			seen := ""
			must(t, b.Scan(nil, []byte("z"), func(_, v []byte) (bool, error) {
				seen += string(v)
				return true, step.write()
			}))
			equal(t, seen, step.want)
		}
		must(t, errors.Join(b.Close(), s.Close()))
	}
}

// A replica that replays random overwrites seeks among the file's extents once for each write.
func TestBatchScanAllocationIsIndependentOfRange(t *testing.T) {
	const cells, scans = 20000, 50
	s := openPebble(t, t.TempDir())
	defer s.Close()
	b := s.NewBatch()
	defer b.Close()
	for i := range cells {
		must(t, b.Set(fmt.Appendf(nil, "%05d", i), []byte("v")))
	}
	seek := func() { must(t, b.Scan(nil, nil, func(_, _ []byte) (bool, error) { return false, nil })) }
	seek()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range scans {
		seek()
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / scans; each > 8*cells {
		t.Errorf("a scan of one row allocates %d bytes in a batch of %d rows", each, cells)
	}
}
