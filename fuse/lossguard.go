package fuse

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

var (
	errIncomplete = cfs.Errorf("", cfs.IO, "the file lost data with the mount's previous daemon: rewrite or remove it")
	errLockLost   = cfs.Errorf("", cfs.IO, "a lock was lost with the mount's previous daemon: close the descriptors that held it")
)

// lossGuard applies the client's ledger to the requests that would present a lost change as
// durable. The client itself checks new names. The rules are in docs/dev/design/client-failures.md.
type lossGuard struct {
	b         backend // without the guard
	unlocking *unlocking
	// unknownPast is set if an earlier daemon may have lost changes that it did not record.
	unknownPast bool

	fenced  atomic.Bool // holders is not empty
	mu      sync.Mutex
	holders map[*openFile]struct{} // the handles whose locks did not survive a recovery
}

// guardLosses puts a lossGuard in front of the backend.
func (fs *fileSystem) guardLosses() {
	g := &lossGuard{b: fs.backend, unlocking: &fs.unlocking, holders: map[*openFile]struct{}{}}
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

// checkFence fails a change while a descriptor is open whose lock another client may have taken, if
// that lock concerns the caller or the inode i.
func (g *lossGuard) checkFence(ctx context.Context, i cfs.Ino) error {
	if !g.fenced.Load() {
		return nil
	}
	return g.checkFenceOf(ctx, loss.CallerOf(ctx).User(), i)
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
	g.b.ledger.SetIncomplete(i, 0, false)
	return nil
}

// reportsLoss reports whether a call with this result can be the one that tells a job of a loss.
func reportsLoss(ctx context.Context, result error) bool {
	return ctx.Err() == nil && (result == nil || errnoOf(result) == syscall.EIO)
}

// checkPublish returns the result of an fsync, a rename or a link of an inode, given that so far.
func (g *lossGuard) checkPublish(ctx context.Context, i cfs.Ino, result error) error {
	if !g.b.ledger.Has(g.inCluster(i)) || !reportsLoss(ctx, result) {
		return result
	}
	return cmp.Or(result, g.checkIncomplete(ctx, i), g.b.ledger.Check(loss.CallerOf(ctx), loss.Publish, g.inCluster(i)))
}

// namesLost returns the cause of a loss of the caller's change to an inode's names since a time.
func (g *lossGuard) namesLost(r *request, i cfs.Ino, since time.Time) error {
	return g.b.ledger.NamesLost(r.caller().User(), g.inCluster(i), since)
}

// checkSyncFS returns the result of syncfs(2), given that so far. sync(2) sends the same request,
// but discards its result.
func (g *lossGuard) checkSyncFS(r *request, result error) error {
	if g.b.ledger.Version() == 0 || !reportsLoss(r, result) || syscallOf(r.pid) == unix.SYS_SYNC {
		return result
	}
	return cmp.Or(result, g.b.ledger.Check(r.caller(), loss.SyncFS, 0))
}

// checkOpen refuses to open an incomplete file, unless the caller may be about to empty it.
func (g *lossGuard) checkOpen(ctx context.Context, i cfs.Ino, flags uint32) error {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		if err := g.checkFence(ctx, i); err != nil {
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
	if g.fenced.Load() {
		if err := g.checkFenceOf(ctx, h.opener.User, h.ino); err != nil {
			return err
		}
	}
	return g.checkIncomplete(ctx, h.ino)
}

// pagesRefused saves dirty pages that could not be written back, and records their loss.
func (g *lossGuard) pagesRefused(i cfs.Ino, data []byte, off uint64, cause error) {
	if g.b.saveRefused != nil {
		g.b.saveRefused(i, data, off, cause)
	}
	if !g.b.ledger.Has(i) {
		g.b.ledger.Record(loss.Incident{Inodes: []cfs.Ino{i}, Data: true, Cause: cause})
	}
}
