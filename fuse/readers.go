package fuse

import (
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// readerIdle is how long a file stays open after a read that did not reach its end.
	readerIdle = 2 * time.Second
	// maxIdleReaders bounds such files.
	maxIdleReaders = 4096
)

// readers opens files for the requests of a kernel that sends no OPEN. A file stays open between
// requests, because its read-ahead and extents end with its last handle.
type readers struct {
	fs   *fileSystem
	mu   sync.Mutex
	open map[cfs.Ino]*reader
}

type reader struct {
	file
	users    int
	lastUsed time.Time
}

// read serves a READ.
func (t *readers) read(r *request, buf []byte, off uint64) (n int, err error) {
	err = t.use(r, func(f file) (last bool, err error) {
		n, err = f.Read(r, buf, off)
		return n < len(buf), err
	})
	return n, err
}

// use calls do with the file of a request. If do returns true, no further request is expected.
func (t *readers) use(r *request, do func(file) (last bool, err error)) error {
	f := t.acquire(r.node, nil)
	if f == nil {
		opened, err := t.fs.inodes.Open(r, r.node, syscall.O_RDONLY)
		if err != nil {
			return gone(err)
		}
		if f = t.acquire(r.node, opened); f.file != opened {
			t.close(opened)
		}
	}
	last, err := do(f.file)
	t.release(r.node, f, last)
	return err
}

// release ends a use that began with acquire. If last is set, no further request is expected.
func (t *readers) release(i cfs.Ino, f *reader, last bool) {
	t.mu.Lock()
	f.users, f.lastUsed = f.users-1, time.Now()
	done := f.users == 0 && (last || len(t.open) > maxIdleReaders)
	if done {
		delete(t.open, i)
	}
	t.mu.Unlock()
	if done {
		t.close(f.file)
	}
}

// acquire returns the open file of an inode. If there is none, it uses opened, which may be nil.
func (t *readers) acquire(i cfs.Ino, opened file) *reader {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.open[i]
	if f == nil && opened != nil {
		f = &reader{file: opened}
		t.open[i] = f
	}
	if f != nil {
		f.users++
	}
	return f
}

// closeIdle closes the files that have not been used for a time. t may be nil.
func (t *readers) closeIdle(idle time.Duration) {
	if t == nil {
		return
	}
	var files []file
	now := time.Now()
	t.mu.Lock()
	for i, f := range t.open {
		if f.users == 0 && now.Sub(f.lastUsed) >= idle {
			files = append(files, f.file)
			delete(t.open, i)
		}
	}
	t.mu.Unlock()
	for _, f := range files {
		t.close(f)
	}
}

func (t *readers) close(f file) {
	_ = f.Close(context.Background()) // A read-only file has nothing to commit.
}
