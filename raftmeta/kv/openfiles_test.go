package kv

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

func TestTablesStayOpenUpToTheLimit(t *testing.T) {
	const tables = 100
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	dir, key := t.TempDir(), func(i int) []byte { return fmt.Appendf(nil, "%03d", i) }
	o := &pebble.Options{FormatMajorVersion: formatVersion, DisableWAL: true, Logger: quiet{log: slog.New(slog.DiscardHandler)}}
	o.TargetFileSizes[0] = 1 // Each key gets its own table.
	db, err := pebble.Open(dir, o)
	check(err)
	for i := range tables {
		check(db.Set(key(i), key(i), pebble.NoSync))
	}
	check(db.Compact(t.Context(), key(0), key(tables), false))
	check(db.Close())

	for _, limit := range []int{tables * 3 / 4, tables * 2} {
		s, err := OpenPebble(dir, Options{OpenFiles: limit})
		check(err)
		db := s.(*pebbleStore).db
		for i := range 2 * tables {
			_, closer, err := db.Get(key(i % tables))
			check(err)
			check(closer.Close())
		}
		if opens := db.Metrics().FileCache.Misses; (opens > tables) != (limit < tables) {
			t.Errorf("with a limit of %d, %d tables were opened %d times", limit, tables, opens)
		}
		check(s.Close())
	}
}
