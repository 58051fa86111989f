package kv

import "testing"

func TestPebbleFormatIsPinned(t *testing.T) {
	s, err := OpenPebble(t.TempDir(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const released = 24
	if got := s.(*pebbleStore).db.FormatMajorVersion(); got != released {
		t.Errorf("a new store has Pebble format %d, but release 641886e uses %d", got, released)
	}
}
