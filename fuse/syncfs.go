package fuse

import (
	"errors"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// SyncFS commits all dirty data and queued namespace operations. The kernel has already written
// back its own dirty pages.
func (fs *fileSystem) SyncFS(h *gofuse.InHeader) gofuse.Status {
	r := fs.begin(opSyncFS, nil, h)
	return r.end(syncMount(r))
}

func syncMount(r *request) error { return errors.Join(r.fs.pass.PushAll(r), r.fs.SyncAll(r)) }
