package simkernel

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/cfs"
)

// thread executes one system call, notification or asynchronous request.
type thread struct {
	*Kernel
	ctx    context.Context
	killed <-chan struct{} // sends INTERRUPT
	tid    uint32
	cred   cfs.Cred
	// retrying is set after ESTALE. Cached entries are then revalidated.
	retrying bool
}

// run calls body on a new thread.
func (k *Kernel) run(ctx context.Context, cred cfs.Cred, body func(*thread) error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.unmounted {
		return syscall.ENOTCONN
	}
	t := k.newThread(ctx, cred)
	defer delete(k.threads, t.tid)
	return body(t)
}

func (k *Kernel) newThread(ctx context.Context, cred cfs.Cred) *thread {
	k.lastTID++
	t := &thread{Kernel: k, ctx: ctx, killed: ctx.Done(), tid: k.lastTID, cred: cred}
	k.threads[t.tid] = t
	return t
}

// runOn calls body on a new thread, with an inode.
func (k *Kernel) runOn(ctx context.Context, cred cfs.Cred, id cfs.Ino, body func(*thread, *inode) error) error {
	return k.run(ctx, cred, func(t *thread) error {
		n, err := t.byHandle(id)
		if err != nil {
			return err
		}
		return body(t, n)
	})
}

// runIn is runOn for a call that resolves a name in a directory.
func (k *Kernel) runIn(ctx context.Context, cred cfs.Cred, dir cfs.Ino, body func(*thread, *inode) error) error {
	return k.runOn(ctx, cred, dir, func(t *thread, n *inode) error {
		for ; ; t.retrying = true {
			err := t.maySearch(n)
			if err == nil {
				err = body(t, n)
			}
			if err != syscall.ESTALE || t.retrying {
				return err
			}
		}
	})
}

// async calls body on a thread that no signal interrupts.
func (t *thread) async(body func(*thread)) {
	worker := t.newThread(context.WithoutCancel(t.ctx), t.cred)
	work := func() {
		defer delete(t.threads, worker.tid)
		body(worker)
	}
	if t.unmounted { // Its requests fail at once.
		work()
		return
	}
	t.background.Go(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		work()
	})
}

// Requests returns how many requests of a kind, such as "READ", have been sent.
func (k *Kernel) Requests(op string) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.requests[op]
}

// request calls a handler for an inode, and returns when the thread has the reply. The handler runs
// without Kernel.mu.
func (t *thread) request(op string, id cfs.Ino, handler func(gofuse.InHeader) gofuse.Status) error {
	if t.unmounted {
		return syscall.ENOTCONN
	}
	h := gofuse.InHeader{NodeId: uint64(id)}
	h.Uid, h.Gid, h.Pid = t.cred.UID, t.cred.GID, t.tid
	t.sleep(t.pickDelay(t.cfg.RequestDelay))
	if t.unmounted { // An aborted connection delivers no more requests.
		return syscall.ENOTCONN
	}
	delay := t.pickDelay(t.cfg.ReplyDelay)
	t.requests[op]++
	t.mu.Unlock()
	time.Sleep(t.cfg.RequestTime)
	t.trace(op, id)
	status := handler(h)
	t.trace(op+" reply", id, "status", status, "delay", delay)
	t.mu.Lock()
	t.sleep(delay)
	switch {
	case t.unmounted:
		return syscall.ENOTCONN
	case !status.Ok():
		return syscall.Errno(status)
	}
	return nil
}

func (t *thread) trace(event string, id cfs.Ino, args ...any) {
	if log := t.cfg.Logger; log != nil && log.Enabled(t.ctx, slog.LevelDebug) {
		log.Debug("KERNEL "+event, append([]any{"thread", t.tid - pidMax, "ino", uint64(id)}, args...)...)
	}
}

// waitWhile waits for a page or a lookup. It returns false if cancel is closed first.
func (t *thread) waitWhile(cancel <-chan struct{}, busy func() bool) bool {
	for ok := true; busy(); {
		if !ok {
			return false
		}
		next := t.unlocked.Next()
		t.mu.Unlock()
		select {
		case <-next:
		case <-cancel:
			ok = false
		}
		t.mu.Lock()
	}
	return true
}

// rwLock is a fair reader-writer lock that no signal interrupts.
type rwLock struct{ sem *semaphore.Weighted }

// The modes of an rwLock.
const (
	shared    = 1
	exclusive = math.MaxInt32
)

func newRWLock() rwLock { return rwLock{semaphore.NewWeighted(exclusive)} }

func (t *thread) acquire(l rwLock, mode int64) (release func()) {
	if !l.sem.TryAcquire(mode) {
		t.mu.Unlock()
		_ = l.sem.Acquire(context.Background(), mode) // Only its context can fail it.
		t.mu.Lock()
	}
	return func() { l.sem.Release(mode) }
}

// lock locks inodes of one level of the lock order exclusively.
func (t *thread) lock(inodes ...*inode) (unlock func()) {
	slices.SortFunc(inodes, func(a, b *inode) int { return cmp.Compare(a.id, b.id) })
	var releases []func()
	for _, n := range slices.Compact(inodes) {
		releases = append(releases, t.acquire(n.lock, exclusive))
	}
	return func() {
		for _, release := range releases {
			release()
		}
	}
}

// lockFiles locks those of the inodes that exist and are not directories.
func (t *thread) lockFiles(inodes ...*inode) (unlock func()) {
	return t.lock(slices.DeleteFunc(inodes, func(n *inode) bool { return n == nil || n.attr.IsDir() })...)
}
