package kv

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Pebble opens each table for its statistics, and retries a failure without a pause.
func TestDamagedEncryptionHeaderIsReported(t *testing.T) {
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	var reported atomic.Bool
	dir, opt := t.TempDir(), Options{Keys: masterkey.NewRing(randomKey(t)), Logger: slog.New(slog.DiscardHandler), OnDamage: func(error) { reported.Store(true) }}
	s, err := OpenPebble(dir, opt)
	check(err)
	db := s.(*pebbleStore).db
	check(errors.Join(db.Set([]byte("key"), nil, pebble.NoSync), db.Flush(), s.Close()))
	tables, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	check(err)
	table, err := os.ReadFile(tables[0])
	check(err)
	table[fileSaltAt]++
	check(os.WriteFile(tables[0], table, 0o600))

	s, err = OpenPebble(dir, opt)
	check(err)
	defer s.Close()
	testkit.Eventually(t, "the damage is reported", reported.Load)
}
