package kv

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// Scans of large batches, over rows in tables, in the memtable and in pending cells, match a map.
func TestBatchScanModel(t *testing.T) {
	s := openPebble(t, t.TempDir())
	defer s.Close()
	rng := rand.New(rand.NewPCG(3, 4))
	key := func() string { return fmt.Sprintf("%04d", rng.IntN(3000)) }
	model := map[string]string{}
	for round := range 12 {
		b := s.NewBatch()
		for range rng.IntN(5 * maxUnsorted) {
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
	s := openPebble(t, t.TempDir())
	defer s.Close()
	b := s.NewBatch()
	defer b.Close()
	must(t, b.Set([]byte("a"), []byte("1")))
	must(t, b.Set([]byte("b"), []byte("2")))
	seen := ""
	must(t, b.Scan(nil, nil, func(_, v []byte) (bool, error) {
		seen += string(v)
		return true, b.Set([]byte("b"), []byte("9"))
	}))
	equal(t, seen+get(t, b, "b"), "129")
}
