package fuse

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
)

var (
	errChangesLost = cfs.Errorf("", cfs.IO, "unsynced changes were lost with the mount's previous daemon")
	errIncomplete  = cfs.Errorf("", cfs.IO, "the file lost data with the mount's previous daemon: rewrite or remove it")
	errNameOrder   = cfs.Errorf("", cfs.IO, "the new name could claim earlier changes that were lost with the mount's previous daemon")
	errLockLost    = cfs.Errorf("", cfs.IO, "a lock was lost with the mount's previous daemon: close the descriptors that held it")
)

// lossGuard keeps a recovered mount from vouching for what its daemons have lost. The rules are in
// docs/dev/design/client-failures.md. A nil lossGuard allows everything.
type lossGuard struct {
	b         backend // without the guard
	unlocking *unlocking
	losses    *handover.Losses
	jobs      jobCache

	fenced  atomic.Bool // holders is not empty
	mu      sync.Mutex
	holders map[*openFile]struct{} // the handles whose locks were lost
}

// guardLosses puts a lossGuard in front of the backend. The file system must not be connected yet.
func (fs *fileSystem) guardLosses(losses *handover.Losses) {
	g := &lossGuard{b: fs.backend, unlocking: &fs.unlocking, losses: losses, holders: map[*openFile]struct{}{}}
	fs.guard = g
	fs.namespace, fs.xattrs = guardedNames{fs.namespace, g}, guardedXattrs{fs.xattrs, g}
	fs.inodes, fs.tmpfiles = guardedInodes{fs.inodes, g}, guardedTmpfiles{fs.tmpfiles, g}
}

// fence makes changes fail until a handle that has lost a lock is released.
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

// checkFence fails while a descriptor is open whose lock another client may have taken.
func (g *lossGuard) checkFence(ctx context.Context) error {
	if g == nil || !g.fenced.Load() {
		return nil
	}
	g.mu.Lock()
	holders := slices.Collect(maps.Keys(g.holders))
	g.mu.Unlock()
	var closed []leaving // close(2) returns before the release.
	for _, h := range holders {
		closed = append(closed, g.unlocking.now(h.ino)...)
	}
	if released(ctx, closed); g.fenced.Load() {
		return errLockLost
	}
	return nil
}

// key returns the key of an inode's loss. The log has the cluster's number for the mount's root.
func (g *lossGuard) key(i cfs.Ino) handover.LossKey {
	if i == cfs.RootIno {
		i = cmp.Or(g.b.root, i)
	}
	return handover.InodeKey(i)
}

// jobOf returns the job that has made a request, with regard to a loss.
func (g *lossGuard) jobOf(ctx context.Context, loss handover.Loss) handover.Job {
	if r, ok := ctx.(*request); ok {
		return g.jobs.jobOf(r.pid, loss.Ticks)
	}
	return hiddenProcesses
}

// report reports whether there is a loss that the caller's job has not seen. It has then.
func (g *lossGuard) report(ctx context.Context, key handover.LossKey) bool {
	loss, ok := g.losses.Get(key)
	if !ok {
		return false
	}
	job := g.jobOf(ctx, loss)
	if !g.losses.IsNew(key, job) {
		return false
	}
	g.losses.MarkSeen(key, job)
	return true
}

// checkIncomplete fails for a file that has lost data and was never synced. If another mount has
// changed the file since, it counts as rewritten.
func (g *lossGuard) checkIncomplete(ctx context.Context, i cfs.Ino) error {
	loss, _ := g.losses.Get(g.key(i))
	if !loss.Incomplete {
		return nil
	}
	if a, err := g.b.GetAttr(ctx, i); err != nil {
		return gone(err)
	} else if a.MtimeNS == loss.MtimeNS {
		return errIncomplete
	}
	loss.Incomplete = false
	g.losses.Put(g.key(i), loss)
	return nil
}

// checkVouch is called before a request succeeds that vouches for an inode: fsync, rename or link.
func (g *lossGuard) checkVouch(ctx context.Context, i cfs.Ino) error {
	if g == nil {
		return nil
	}
	if _, ok := g.losses.Get(g.key(i)); !ok {
		return nil
	}
	err := g.checkIncomplete(ctx, i)
	if err == nil && g.report(ctx, g.key(i)) {
		err = errChangesLost
	}
	if err != nil {
		g.report(ctx, handover.NamesKey(0)) // The job knows of the loss now.
	}
	return err
}

// checkSyncFS is called before syncfs(2) succeeds. sync(2) sends the same request, but discards its
// result.
func (g *lossGuard) checkSyncFS(r *request) error {
	if g == nil {
		return nil
	}
	if _, ok := g.losses.Get(handover.MountKey()); !ok || syscallOf(r.pid) == unix.SYS_SYNC || !g.report(r, handover.MountKey()) {
		return nil
	}
	g.report(r, handover.NamesKey(0))
	return errChangesLost
}

// checkNewName is called before a name is added to a directory. The name could mark earlier work as
// complete, so it fails once for each job if data or names were lost in or below the directory.
func (g *lossGuard) checkNewName(ctx context.Context, dir cfs.Ino) error {
	if err := g.checkFence(ctx); err != nil {
		return err
	}
	loss, ok := g.losses.Get(handover.NamesKey(cfs.Ino(g.key(dir).ID)))
	if ok && g.jobOf(ctx, loss) != laterSessions && g.report(ctx, handover.NamesKey(0)) {
		return errNameOrder
	}
	return nil
}

// checkOpen refuses to open an incomplete file, unless the caller may be about to empty it.
func (g *lossGuard) checkOpen(ctx context.Context, i cfs.Ino, flags uint32) error {
	if g == nil {
		return nil
	}
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		if err := g.checkFence(ctx); err != nil {
			return err
		}
	}
	if flags&syscall.O_TRUNC != 0 || flags&syscall.O_ACCMODE == syscall.O_WRONLY {
		return nil
	}
	return g.checkIncomplete(ctx, i)
}

// checkWrite is called before a file's content changes, unless the file is being emptied.
func (g *lossGuard) checkWrite(ctx context.Context, i cfs.Ino) error {
	if g == nil {
		return nil
	}
	if err := g.checkFence(ctx); err != nil {
		return err
	}
	return g.checkIncomplete(ctx, i)
}

// pagesLost records that the kernel's dirty pages of a file could not be written back.
func (g *lossGuard) pagesLost(i cfs.Ino) {
	if g == nil {
		return
	}
	if _, known := g.losses.Get(g.key(i)); !known {
		g.losses.Put(g.key(i), handover.Loss{Ticks: ticksSinceBoot()})
	}
}

// hasUnknownPast reports whether an earlier daemon may have lost changes that it did not record.
func (g *lossGuard) hasUnknownPast() bool { return g == nil || g.losses.UnknownPast }
