package kv

import (
	"errors"
	"fmt"
	"testing"
)

// A batch that outlives its commits must see their rows, also once they have left the row cache.
// A view must keep its own state. Both read from more tables than have cursors.
func TestCursorsSeeTheRightState(t *testing.T) {
	s, err := OpenPebble(t.TempDir(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const rows = 100
	key := func(i int) []byte { return fmt.Appendf(nil, "%c%03d", 'a'+i%(maxCursors+2), i) }
	want := func(r interface {
		Get([]byte) ([]byte, bool, error)
	}, val string) {
		t.Helper()
		for i := range rows {
			if got, ok, err := r.Get(key(i)); err != nil || ok != (val != "" && i%3 != 0) || ok && string(got) != val {
				t.Fatalf("%s: got %q, %v, %v; want %q", key(i), got, ok, err, val)
			}
		}
	}
	b := s.NewBatch()
	defer b.Close()
	write := func(val string) {
		for i := range rows {
			if i%3 == 0 {
				err = errors.Join(err, b.Delete(key(i)))
			} else {
				err = errors.Join(err, b.Set(key(i), []byte(val)))
			}
		}
		// These commits push the rows out of the cache.
		for i := 0; i < 2*recentBytes/bulkyBytes; i++ {
			err = errors.Join(err, b.Set(fmt.Appendf(nil, "z%s%d", val, i), make([]byte, bulkyBytes)), b.Commit())
		}
		if err != nil || s.(*pebbleStore).recent.find(key(1)) != nil {
			t.Fatalf("the rows are still cached (error: %v)", err)
		}
	}
	want(b, "")
	write("old")
	view := s.View()
	defer view.Close()
	want(b, "old")
	want(view, "old")
	write("new")
	want(b, "new")
	want(view, "old")
}
