package fuse

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/loss"
)

var (
	errIncomplete = cfs.Errorf("", cfs.IO, "the file lost data with the mount's previous daemon: rewrite or remove it")
	errLockLost   = cfs.Errorf("", cfs.IO, "a lock was lost with the mount's previous daemon: close the descriptors that held it")
)

// syscallReadTimeout is far longer than a read of /proc/TID/syscall, unless that is blocked.
const syscallReadTimeout = 500 * time.Millisecond

// stopsWithJob has the requests that fail in a stopped job. All others go on, and so do the changes
// that they imply, as when a write clears the set-user-ID bit. An fsync of a directory and
// syncfs(2) do their work too, which may be for other jobs, and fail afterwards.
var stopsWithJob = [opEnd]bool{
	opCreate: true, opTmpfile: true, opMknod: true, opMkdir: true, opSymlink: true, opLink: true,
	opRename: true, opUnlink: true, opRmdir: true,
	opOpen:    true, // unless request.readsOnly is set
	opSetAttr: true, opFallocate: true, opSetXattr: true, opRemoveXattr: true,
}

// lossGuard applies the client's ledger to requests. The client checks a change again before it
// sends it, because the loss may happen while it waits. The rules are in
// docs/dev/design/client-failures.md.
type lossGuard struct {
	b         backend // without the guard
	caches    *caches
	unlocking *unlocking
	// awaitClosed is passthrough.Manager.AwaitClosed.
	awaitClosed func(context.Context) error
	// unknownPast is set if an earlier daemon may have lost changes that it did not record.
	unknownPast bool

	fenced  atomic.Bool // holders is not empty
	mu      sync.Mutex
	holders map[*openFile]struct{} // the handles whose locks did not survive a recovery
}

// guardLosses puts a lossGuard in front of the backend.
func (fs *fileSystem) guardLosses() {
	g := &lossGuard{b: fs.backend, caches: fs.caches, unlocking: &fs.unlocking, holders: map[*openFile]struct{}{}}
	g.awaitClosed = func(ctx context.Context) error { return fs.pass.AwaitClosed(ctx) }
	fs.guard = g
	fs.namespace, fs.xattrs = guardedNames{fs.namespace, g}, guardedXattrs{fs.xattrs, g}
	fs.inodes, fs.tmpfiles = guardedInodes{fs.inodes, g}, guardedTmpfiles{fs.tmpfiles, g}
}

// fence makes its user's changes fail until a handle that has lost a lock is released.
func (g *lossGuard) fence(h *openFile) {
	g.mu.Lock()
	defer g.mu.Unlock()
	h.lockLost, g.holders[h] = true, struct{}{}
	g.fenced.Store(true)
}

// released ends a handle's part in the fence.
func (g *lossGuard) released(h *openFile) {
	if h.lockLost {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.holders, h)
		g.fenced.Store(len(g.holders) > 0)
	}
}

// fencing returns the handles whose lost locks keep a user from changing an inode, which may be 0.
func (g *lossGuard) fencing(u cfs.User, i cfs.Ino) (holders []*openFile) {
	g.mu.Lock()
	defer g.mu.Unlock()
	root := cfs.UserOf(0)
	for h := range g.holders {
		if holder := h.opener.User; holder.MayBe(u) || holder == root || u == root || h.ino == i {
			holders = append(holders, h)
		}
	}
	return holders
}

// checkChange fails a change if the caller's job is stopped. It also does while a descriptor is
// open whose lock another client may have taken, if that lock concerns the caller or the inode i.
func (g *lossGuard) checkChange(ctx context.Context, i cfs.Ino) error {
	if i == 0 { // The upload of a closed file may still fail, and stop the caller.
		if err := g.awaitClosed(ctx); err != nil {
			return err
		}
	}
	caller := loss.CallerOf(ctx)
	if err := g.b.ledger.Check(caller); err != nil || !g.fenced.Load() {
		return err
	}
	return g.checkFenceOf(ctx, caller.User(), i)
}

func (g *lossGuard) checkFenceOf(ctx context.Context, u cfs.User, i cfs.Ino) error {
	var closed []leaving // close(2) returns before the release.
	for _, h := range g.fencing(u, i) {
		closed = append(closed, g.unlocking.now(h.ino)...)
	}
	released(ctx, closed)
	if len(g.fencing(u, i)) > 0 {
		return errLockLost
	}
	return nil
}

// inCluster returns the number by which the ledger knows an inode.
func (g *lossGuard) inCluster(i cfs.Ino) cfs.Ino {
	if i == cfs.RootIno {
		return cmp.Or(g.b.root, i)
	}
	return i
}

// checkIncomplete fails for a file that has lost data and was never synced. If another mount has
// changed the file since, it counts as rewritten.
func (g *lossGuard) checkIncomplete(ctx context.Context, i cfs.Ino) error {
	mtimeNS, incomplete := g.b.ledger.Incomplete(i)
	if !incomplete {
		return nil
	}
	if a, err := g.b.GetAttr(ctx, i); err != nil {
		return gone(err)
	} else if a.MtimeNS == mtimeNS {
		return errIncomplete
	}
	g.b.ledger.Forget(i)
	return nil
}

// checkPublish fails an fsync, a rename or a link of a file that has lost data.
func (g *lossGuard) checkPublish(ctx context.Context, i cfs.Ino) error {
	// The first check ends the loss if another mount has rewritten the file, so the order matters.
	if err := g.checkIncomplete(ctx, i); err != nil {
		return err
	}
	return g.b.ledger.CheckFile(i)
}

// checkFsync fails the fsync of a file that has lost data. In a stopped job, it also fails if the
// file has lost a change of its name or attributes.
func (g *lossGuard) checkFsync(r *request, i cfs.Ino) error {
	if err := g.checkPublish(r, i); err != nil || g.namesLost(r, i, time.Time{}) == nil {
		return err
	}
	return g.b.ledger.CheckJob(r.caller())
}

// namesLost returns the cause of a loss of the caller's change to an inode's names since a time.
func (g *lossGuard) namesLost(r *request, i cfs.Ino, since time.Time) error {
	return g.b.ledger.NamesLost(r.caller().User(), g.inCluster(i), since)
}

// checkSyncFS fails syncfs(2) in a stopped job, and while a file of the caller has lost data. Root
// syncs on behalf of all users.
func (g *lossGuard) checkSyncFS(r *request) error {
	if err := g.b.ledger.CheckJob(r.caller()); err != nil {
		return err
	}
	user := r.caller().User()
	if user == cfs.UserOf(0) {
		user = cfs.AnyUser
	}
	for _, i := range g.b.ledger.Files(user) {
		if !g.forgetIfRemoved(r, i) {
			if err := g.checkPublish(r, i); err != nil {
				return err
			}
		}
	}
	return nil
}

// forgetIfRemoved ends the loss of a file that has been removed, and reports whether it has.
func (g *lossGuard) forgetIfRemoved(ctx context.Context, i cfs.Ino) bool {
	a, err := g.b.GetAttr(ctx, i)
	// The cluster keeps a removed inode for a while after its last close. An open file without a name
	// keeps its loss, because one from O_TMPFILE could still be linked.
	isOrphan := err == nil && a.Nlink == 0 && !g.caches.holds(i, (*kernelcache.Record).IsOpen)
	removed := isOrphan || cfs.KindOf(gone(err)) == cfs.Stale
	if removed {
		g.b.ledger.Forget(i)
	}
	return removed
}

// checkOpen refuses to open an incomplete file, unless the caller may be about to empty it.
func (g *lossGuard) checkOpen(ctx context.Context, i cfs.Ino, flags uint32) error {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		if err := g.checkChange(ctx, i); err != nil {
			return err
		}
	}
	if flags&syscall.O_TRUNC != 0 || flags&syscall.O_ACCMODE == syscall.O_WRONLY {
		return nil
	}
	return g.checkIncomplete(ctx, i)
}

// checkWrite is called before a file's content changes through a handle. The change belongs to the
// user who has opened that, because the kernel names none for a write-back.
func (g *lossGuard) checkWrite(ctx context.Context, h *openFile) error {
	if err := g.b.ledger.Check(loss.CallerOf(ctx)); err != nil { // for fallocate(2)
		return err
	}
	if g.fenced.Load() {
		if err := g.checkFenceOf(ctx, h.opener.User, h.ino); err != nil {
			return err
		}
	}
	return g.checkIncomplete(ctx, h.ino)
}

// noteFailure is called for a failed request. If the error is one that a loss causes, and the
// caller gets it, the caller's job no longer passes its stop on.
func (g *lossGuard) noteFailure(r *request, err error, errno syscall.Errno) {
	reportsWriteBack := r.op == opWrite || r.op == opFlush || r.op == opFsync
	switch {
	case r.caller().isOnBehalfOfNobody(), errno != syscall.EIO && !reportsWriteBack:
		// No program gets this error, or it is an ordinary one such as ENOENT.
	case r.op == opFlush:
		if !isInClose(r) {
			return
		}
		// The first is usually a library's own descriptor of the mapping, whose error it ignores.
		if errors.Is(err, errPagesDropped) && !r.flushed.hasReportedPages.Swap(true) {
			return
		}
		// Without /proc/TID/syscall this may be an exec(2), which the search for an origin waits for.
		g.b.ledger.NoteFailure(loss.Process{Of: r.caller().Writer()})
	case r.pid == 0 || !r.fs.threads.Dying(r.pid): // A killed thread never returns to its program.
		g.b.ledger.NoteFailure(r.caller())
	}
}

// isInClose reports whether a FLUSH is for close(2). dup2(2), with which a shell ends a
// redirection, drops its error, and so do exec(2) and an exit.
func isInClose(r *request) bool {
	if r.pid == 0 {
		return true
	}
	// A thread that was killed in read(2) shows the number 0, so each of its files would cost the
	// whole timeout below.
	if r.fs.threads.Exiting(r.pid) {
		return false
	}
	// A read of /proc/TID/syscall waits while the thread is in exec(2), and so for this request.
	result, deadline := make(chan bool, 1), time.Now().Add(syscallReadTimeout)
	go func(tid uint32) {
		if _, err := statusOf(tid, "syscall"); err != nil { // It needs the right to trace the thread.
			result <- true
			return
		}
		number := 0
		for number == 0 && time.Now().Before(deadline) { // The thread may still be waiting for a CPU.
			number = syscallOf(tid)
			time.Sleep(time.Millisecond)
		}
		result <- number == unix.SYS_CLOSE
	}(r.pid)
	select {
	case inClose := <-result:
		return inClose
	case <-time.After(syscallReadTimeout):
		return false
	}
}

// Refused implements kernel.RefusalObserver.
func (fs *fileSystem) Refused(h *gofuse.InHeader) {
	if !fs.foreignProc && !fs.threads.Dying(h.Pid) {
		r := &request{fs: fs, pid: h.Pid, cred: cred(h), start: time.Now()}
		fs.ledger.NoteFailure(r.caller())
	}
}
