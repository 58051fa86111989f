package fuse

import (
	"os"
	"slices"
	"testing"
)

func FuzzHandleLog(f *testing.F) {
	raw, _ := os.ReadFile("testdata/handover-v1.bin")
	base, err := decodeHandover(raw)
	if err != nil {
		f.Fatal(err)
	}
	dir := f.TempDir()
	l, err := createHandleLog(dir, &fileSystem{}, base, 7)
	if err != nil {
		f.Fatal(err)
	}
	closed, open := &openFile{ino: 2}, &openFile{ino: 3, flags: 4, use: use{mode: ioShared}}
	l.addHandle(1, closed)
	l.remove(closed.slot)
	l.addHandle(5, open)
	l.markLocked(open)
	raw, _ = os.ReadFile(dir + "/" + handleLogName)
	want := []logSlot{{Kind: slotHandle, Marked: true, Mode: ioShared, Arg: 4, ID: 5, Ino: 3}}
	if got, err := decodeHandleLog(raw); err != nil || got.header.ID != 7 || !slices.Equal(got.slots, want) {
		f.Fatalf("got %+v and %+v: %v", got.header, got.slots, err)
	}
	f.Add(raw)
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := decodeHandleLog(b); err == nil && len(got.slots)*slotBytes >= len(b) {
			t.Errorf("%d slots in %d bytes", len(got.slots), len(b))
		}
	})
}
