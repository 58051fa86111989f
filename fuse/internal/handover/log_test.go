package handover

import (
	"os"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

func FuzzLog(f *testing.F) {
	dir := f.TempDir()
	var closed Slot
	l, err := CreateLog(dir, *sampleState(), 7, func(l *Log) { closed = l.AddHandle(1, 2, 0, kernel.IOCached) })
	check(f, err)
	l.Remove(closed)
	l.MarkUnrecoverable(l.AddHandle(5, 3, 4, kernel.IOShared))
	got, err := ReadLog(dir)
	check(f, err)
	want := []record{{Kind: kindHandle, Marked: true, Mode: kernel.IOShared, Arg: 4, ID: 5, Ino: 3}}
	if got.Session != 7 || got.Committed || len(got.base.Locks) > 0 || !slices.Equal(got.records, want) {
		f.Fatalf("got %+v", got)
	}
	raw, err := os.ReadFile(dir + "/" + logName)
	check(f, err)
	f.Add(raw)
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := decodeLog(b); err == nil && len(got.records)*slotBytes >= len(b) {
			t.Errorf("%d records in %d bytes", len(got.records), len(b))
		}
	})
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
