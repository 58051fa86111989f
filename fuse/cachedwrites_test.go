package fuse

import (
	"bytes"
	"context"
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// The kernel unlocks a write's pages before its request, so an open can drop them meanwhile.
func TestPageThatIsReadAgainDuringItsWrite(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	path, old, data := dir+"/f", bytes.Repeat([]byte("o"), os.Getpagesize()), bytes.Repeat([]byte("n"), os.Getpagesize())
	// A constant mtime keeps the kernel from noticing the change by itself.
	resetTimes := func() { check(t, os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0))) }
	check(t, os.WriteFile(path, old, 0o644))
	resetTimes()
	writer, err := os.OpenFile(path, os.O_RDWR, 0)
	check(t, err)
	defer writer.Close()
	arrived, proceed, written := make(chan cfs.Ino), make(chan struct{}), make(chan error)
	m.before.Store(new(func(_ context.Context, call string, ino cfs.Ino) error {
		if call == "write" {
			arrived <- ino
			<-proceed
		}
		return nil
	}))
	go func() {
		_, err := writer.WriteAt(data, 0)
		written <- err
	}()
	s.fs.caches.distrustPages(<-arrived)
	during, err := os.ReadFile(path)
	close(proceed)
	check(t, <-written)
	if check(t, err); !bytes.Equal(during, old) {
		t.Fatal("the open has not dropped the page")
	}
	resetTimes()
	got := make([]byte, len(data))
	if _, err := writer.ReadAt(got, 0); err != nil || !bytes.Equal(got, data) {
		t.Errorf("after the write, the file starts with %q: %v", got[:1], err)
	}
}
