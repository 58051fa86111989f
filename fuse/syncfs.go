package fuse

import (
	"encoding/binary"
	"errors"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// capSyncFS is FUSE_HAS_SYNCFS. The kernel offers it only to a privileged daemon.
	capSyncFS = 1 << 44
	// opcodeSyncFS is FUSE_SYNCFS. go-fuse does not dispatch it, so only the io_uring transport,
	// which sees each request first, negotiates it.
	opcodeSyncFS = 50
)

// syncFS answers the SYNCFS request whose header is in, and returns the length of the reply. It
// commits all dirty data and queued namespace operations. The kernel has already written back its
// own dirty pages.
func (fs *fileSystem) syncFS(in, reply []byte) int {
	header := gofuse.InHeader{Unique: binary.LittleEndian.Uint64(in[uniqueAt:])}
	r := fs.begin(opSyncFS, nil, &header)
	return putError(reply, header.Unique, unix.Errno(r.end(syncMount(r))))
}

func syncMount(r *request) (err error) {
	if r.fs.pass != nil {
		err = r.fs.pass.pushAll(r)
	}
	return errors.Join(err, r.fs.SyncAll(r))
}
