package fuse

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

const (
	// retryWindow is how long after ESTALE a thread's lookups count as its retry. A lookup that takes
	// longer than slowLookup restarts the window.
	retryWindow = time.Second
	slowLookup  = retryWindow / 10
	// holdFor is how long an inode is held for the rest of the system call that looked it up.
	holdFor = 3 * time.Second
	// maxRetries bounds the threads that are retrying, and maxHeld the inodes held for them.
	maxRetries = 16 << 10
	maxHeld    = 16 << 10
	// maxHoldTries bounds the attempts to hold the inode of a name that keeps changing.
	maxHoldTries = 1000
)

// retries keeps ESTALE away from system calls that take a path.
//
// The kernel resolves a path with LOOKUP and then names the inode by number. If another client
// removes the inode in between, the request fails with ESTALE, and the kernel resolves the path
// once more. That second attempt must not fail, so its lookups open the inode, which keeps it like
// any open file.
type retries struct {
	count   atomic.Int32 // len(threads)
	mu      sync.Mutex
	threads map[uint32]*retry // Threads outside the daemon's PID namespace share ID 0.
	held    map[cfs.Ino]*heldInode
	open    sync.WaitGroup // the held files, including replaced ones that are being closed
	// dirs are the directories that the kernel has used recently. A directory cannot be held, and the
	// working directory is not looked up at all, so a retry that finds one removed fails with ENOENT.
	dirs inoTable
}

// retry is a thread that has recently received ESTALE.
type retry struct {
	end *time.Timer
	// last is the final component of the path, once it is known. The thread's other lookups then
	// belong to later system calls.
	last entryKey
}

type heldInode struct {
	file file
	end  *time.Timer
}

// stale is called when a request for node is about to fail with ESTALE. It returns the errno to
// send.
func (t *retries) stale(tid uint32, node cfs.Ino) syscall.Errno {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.threads[tid]; old != nil {
		if _, isDir := t.dirs.get(node); isDir {
			return syscall.ENOENT
		}
		old.end.Stop()
	} else if len(t.threads) >= maxRetries {
		return syscall.ESTALE
	}
	if t.threads == nil {
		t.threads = map[uint32]*retry{}
	}
	r := &retry{}
	r.end = time.AfterFunc(retryWindow, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.threads[tid] == r {
			delete(t.threads, tid)
			t.count.Store(int32(len(t.threads)))
		}
	})
	t.threads[tid] = r
	t.count.Store(int32(len(t.threads)))
	return syscall.ESTALE
}

// retrying reports whether a thread's request for an entry may belong to its second attempt.
func (t *retries) retrying(tid uint32, k entryKey) bool {
	if t.count.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.threads[tid]
	return r != nil && (r.last == entryKey{} || r.last == k)
}

// found records that a thread's retry has reached the final component of its path.
func (t *retries) found(tid uint32, k entryKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.threads[tid]; r != nil && tid != 0 {
		r.last = k
	}
}

// lookupHeld is the lookup of a retry. The inode that it returns, unless it is a directory, exists
// for at least holdFor.
func (fs *fileSystem) lookupHeld(r *request, k entryKey) (cfs.Attr, error) {
	defer func() {
		if time.Since(r.start) > slowLookup {
			fs.retries.stale(r.pid, 0)
		}
	}()
	for try := 0; ; try++ {
		a, err := fs.namespace.Lookup(r, k.dir, k.name)
		if err != nil || a.IsDir() {
			return a, err
		}
		f, err := fs.inodes.Open(r, a.Ino, syscall.O_RDONLY)
		if errors.Is(gone(err), cfs.Stale) && try < maxHoldTries {
			continue
		}
		if err != nil {
			return a, gone(err)
		}
		fs.holdInode(a.Ino, f)
		if a.Mode&cfs.ModeType != cfs.ModeSymlink {
			fs.retries.found(r.pid, k)
		}
		return a, nil
	}
}

// holdInode keeps f open for holdFor, in place of any earlier file of the same inode.
func (fs *fileSystem) holdInode(i cfs.Ino, f file) {
	t := &fs.retries
	t.mu.Lock()
	defer t.mu.Unlock()
	lifetime := holdFor
	if old := t.held[i]; old != nil {
		if old.end.Stop() {
			old.end.Reset(0)
		}
	} else if len(t.held) >= maxHeld {
		lifetime = kernelcache.MaxReplyDelay
	}
	if t.held == nil {
		t.held = map[cfs.Ino]*heldInode{}
	}
	h := &heldInode{file: f}
	t.open.Add(1)
	h.end = time.AfterFunc(lifetime, func() { fs.releaseInode(i, h) })
	t.held[i] = h
}

func (fs *fileSystem) releaseInode(i cfs.Ino, h *heldInode) {
	t := &fs.retries
	defer t.open.Done()
	t.mu.Lock()
	if t.held[i] == h {
		delete(t.held, i)
	}
	t.mu.Unlock()
	if err := h.file.Close(context.Background()); err != nil {
		fs.log.Debug("cannot close a file held for a retry", "ino", uint64(i), "err", err)
	}
}

// releaseInodes closes all held inodes.
func (fs *fileSystem) releaseInodes() {
	t := &fs.retries
	t.mu.Lock()
	held := t.held
	t.held = nil
	t.mu.Unlock()
	for i, h := range held {
		if h.end.Stop() {
			fs.releaseInode(i, h)
		}
	}
	t.open.Wait()
}
