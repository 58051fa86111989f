package fuse

import (
	"cmp"
	"context"
	"errors"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// syncInodes commits each attribute change before it returns, for Options.Sync. No other operation
// needs such help: the kernel marks every write on a sync mount with O_DSYNC, and the client defers
// nothing else unless it has client.Config.WriteBehind.
type syncInodes struct {
	inodes
	syncer syncer
}

// SetAttr changes attributes and commits the inode.
func (s syncInodes) SetAttr(
	ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, want cfs.Attr,
) (cfs.Attr, error) {
	a, err := s.inodes.SetAttr(ctx, cred, ino, mask, want)
	if err != nil {
		return a, err
	}
	return a, s.syncer.Commit(ctx, ino)
}

// commitClosed commits the file of a handle that has just been flushed, for Options.CommitOnClose.
//
// Unlike fsync, it leaves the handle's errors pending. The kernel also sends FLUSH for the copies
// of a descriptor that a child process drops, and no program sees that result.
func (fs *fileSystem) commitClosed(r *request, h *openFile) error {
	if !h.writes() && !h.fresh {
		return nil
	}
	err := fs.Commit(r, h.ino)
	if h.writes() {
		// Commit omits an error that another handle has reported.
		err = cmp.Or(err, h.file.Flush(r), h.pass.WriteError())
	}
	h.names.mu.Lock()
	err = cmp.Or(err, fs.guard.namesLost(r, h.ino, h.names.until))
	h.names.mu.Unlock()
	fs.distrust(h, err)
	return err
}

// SyncFS commits all dirty data and queued namespace operations. The kernel has already written
// back its own dirty pages.
func (fs *fileSystem) SyncFS(cancel <-chan struct{}, h *gofuse.InHeader) gofuse.Status {
	r := fs.begin(opSyncFS, cancel, h)
	if err := fs.syncMount(r); err != nil {
		return r.end(err)
	}
	return r.end(fs.guard.checkSyncFS(r))
}

// Backlog is client.Client.Backlog, including the files that the kernel writes to the cache
// directory.
func (s *Server) Backlog() client.Backlog { return s.client.Backlog(s.fs.pass.WrittenInodes()) }

func (fs *fileSystem) syncMount(ctx context.Context) error {
	// A file that is created meanwhile may miss the push.
	written := fs.pass.WrittenInodes()
	err := errors.Join(fs.pass.PushAll(ctx), fs.SyncAll(ctx))
	if err == nil {
		fs.pass.MarkSynced(written)
	}
	return err
}
