package fuse

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/loss"
)

// dirtyFile is a bufferingFile whose data is all in memory.
type dirtyFile struct {
	file
	data   []byte
	onRead func()
}

func (dirtyFile) WritingFor(loss.Writer) (done func()) { return func() {} }

func (f dirtyFile) ReadBuffered(p []byte, off uint64) (read int, size uint64) {
	f.onRead()
	return copy(p, f.data[off:]), uint64(len(f.data))
}

func TestCompletePages(t *testing.T) {
	for size, wantStored := range map[int]bool{100: true, 2*maxGiven + 100: true, maxCompleted + 100: false} {
		m := newMemFS()
		dir, s := mounted(t, m)
		f, err := os.Create(filepath.Join(dir, "new"))
		check(t, err)
		// The first write ends inside the first page, so the store begins there.
		data := bytes.Repeat([]byte("0123456789"), size/10+1)[:size]
		for _, piece := range [][]byte{data[:1], data[1:]} {
			_, err = f.Write(piece)
			check(t, err)
		}
		_, err = f.Stat()
		check(t, err)

		k, buffered := s.fs.caches, 0
		for _, h := range s.fs.files.all {
			s.fs.completePages(&openFile{ino: h.ino, fresh: true, mode: kernel.IOCached, file: dirtyFile{data: data, onRead: func() {
				buffered++
				if !k.holds(h.ino, hasPendingIO) || !k.holds(h.ino, (*kernelcache.Record).Storing) {
					t.Error("a recall or an open could overtake the store")
				}
			}}})
			if k.holds(h.ino, hasPendingIO) || k.holds(h.ino, (*kernelcache.Record).Storing) {
				t.Error("the store has not ended")
			}
		}

		got := make([]byte, size)
		_, err = f.ReadAt(got, 0)
		check(t, err)
		check(t, f.Close())
		if stored := m.count("read") == 0; stored != wantStored || buffered == 0 || !bytes.Equal(got, data) {
			t.Errorf("%d bytes: stored %v, %d buffered reads, equal %v", size, stored, buffered, bytes.Equal(got, data))
		}
	}
}
