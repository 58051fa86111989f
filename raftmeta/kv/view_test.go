package kv

import (
	"errors"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestViewsShareASnapshotUntilAWrite(t *testing.T) {
	s, err := OpenPebble(t.TempDir(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	set := func(val string) {
		b := s.NewBatch()
		if err := errors.Join(b.Set([]byte("key"), []byte(val)), b.Commit(), b.Close()); err != nil {
			t.Fatal(err)
		}
	}
	snapshots := func() int { return s.(*pebbleStore).db.Metrics().Snapshots.Count }
	set("old")
	first, second := s.View(), s.View()
	if n := snapshots(); n != 1 {
		t.Errorf("two views of one state have %d snapshots, want 1", n)
	}
	set("new")
	third := s.View()
	for _, c := range []struct {
		view View
		want string
	}{{first, "old"}, {second, "old"}, {third, "new"}} {
		if got, _, err := c.view.Get([]byte("key")); err != nil || string(got) != c.want {
			t.Errorf("got %q, %v; want %q", got, err, c.want)
		}
		if err := c.view.Close(); err != nil {
			t.Error(err)
		}
	}
	testkit.Eventually(t, "only the latest snapshot remains", func() bool { return snapshots() == 1 })
	if err := s.Close(); err != nil { // Pebble reports a snapshot that is still open.
		t.Error(err)
	}
}
