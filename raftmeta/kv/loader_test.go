package kv

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/masterkey"
)

func loadedRow(i int) (key, val []byte) {
	return fmt.Appendf(nil, "key%09d", i), fmt.Appendf(nil, "%s%x", marker, uint64(i)*0x9e3779b97f4a7c15)
}

func loadedPairs(from, to int) (b []byte) {
	for i := from; i < to; i++ {
		key, val := loadedRow(i)
		b = AppendPair(b, key, val)
	}
	return b
}

func TestLoaderWritesTablesOfTheLastLevel(t *testing.T) {
	const rows = 20000
	for _, keys := range []*masterkey.Ring{nil, masterkey.NewRing(randomKey(t))} {
		dir := t.TempDir()
		s, err := OpenPebble(dir, Options{Keys: keys})
		must(t, err)
		l := NewLoader(s)
		l.tableBytes = 128 << 10
		var rest []byte
		for piece := range slices.Chunk(loadedPairs(0, rows), 100_001) {
			rest, err = l.Add(append(rest, piece...))
			must(t, err)
		}
		must(t, l.Flush())
		must(t, l.Close())
		m := s.(*pebbleStore).db.Metrics()
		if last := m.Levels[len(m.Levels)-1].TablesCount; last < 2 || last != int64(l.tables) || m.Compact.Count+m.Flush.Count > 0 {
			t.Errorf("%d of %d tables are in the last level, after %d flushes and %d compactions", last, l.tables, m.Flush.Count, m.Compact.Count)
		}
		must(t, s.Close())
		if left, _ := filepath.Glob(filepath.Join(dir, "load-*")); len(left) > 0 || holdsMarker(t, dir) != (keys == nil) {
			t.Errorf("encrypted: %v, plain text on disk: %v, temporary files: %v", keys != nil, holdsMarker(t, dir), left)
		}

		s, err = OpenPebble(dir, Options{Keys: keys})
		must(t, err)
		v, n := s.View(), 0
		must(t, v.Scan(nil, nil, func(k, v []byte) (bool, error) {
			if key, val := loadedRow(n); string(k) != string(key) || string(v) != string(val) {
				t.Fatalf("row %d is %q = %q", n, k, v)
			}
			n++
			return true, nil
		}))
		if n != rows {
			t.Errorf("%d rows, want %d", n, rows)
		}
		must(t, v.Close())
		must(t, s.Close())
	}
}

func TestLoaderRejectsUnsortedKeys(t *testing.T) {
	s, err := OpenPebble(t.TempDir(), Options{})
	must(t, err)
	l := NewLoader(s)
	if _, err := l.Add(append(loadedPairs(5, 6), loadedPairs(4, 5)...)); err == nil || !strings.Contains(err.Error(), "order") {
		t.Errorf("error %v", err)
	}
	_ = l.Close() // It repeats that error.
	must(t, s.Close())
}

// BenchmarkLoad compares a Loader with batches. It needs about -benchtime=3000000x.
func BenchmarkLoad(b *testing.B) {
	const rowsPerPiece = 20000
	for _, name := range []string{"tables", "batches"} {
		b.Run(name, func(b *testing.B) {
			s, err := OpenPebble(b.TempDir(), Options{})
			must(b, err)
			l := NewLoader(s)
			for i := 0; i < b.N; i += rowsPerPiece {
				b.StopTimer()
				piece := loadedPairs(i, i+rowsPerPiece)
				b.StartTimer()
				if name == "tables" {
					_, err = l.Add(piece)
				} else {
					batch := s.NewBatch()
					_, err = EachPair(piece, batch.Set)
					must(b, batch.Commit())
					must(b, batch.Close())
				}
				must(b, err)
			}
			must(b, l.Flush())
			must(b, s.Flush())
			must(b, s.Close())
		})
	}
}
