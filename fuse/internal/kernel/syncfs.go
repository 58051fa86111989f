package kernel

import (
	"encoding/binary"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// go-fuse does not dispatch SYNCFS. The transports pass it on as a FSYNCDIR of handle 0, which no
// open directory has, so that it can be interrupted like any other request.

const (
	// capSyncFS is FUSE_HAS_SYNCFS. The kernel offers it only to a privileged daemon.
	capSyncFS = 1 << 44
	// fsyncRequestBytes is the size of struct fuse_in_header and struct fuse_fsync_in.
	fsyncRequestBytes = inHeaderBytes + 16
)

// newProtocolServer returns a server that negotiates SYNCFS, and serves it through serve.
func newProtocolServer(fs FileSystem, options *gofuse.MountOptions) *gofuse.ProtocolServer {
	options.ExtraCapabilities |= capSyncFS
	return gofuse.NewProtocolServer(syncFSDispatcher{fs}, options)
}

// serve is server.HandleRequest with support for SYNCFS.
func serve(server *gofuse.ProtocolServer, in, out [][]byte) (int, gofuse.Status) {
	if opcodeOf(in[0]) != opSyncFS {
		return server.HandleRequest(in, out)
	}
	request := make([]byte, fsyncRequestBytes)
	copy(request[:inHeaderBytes], in[0])
	binary.LittleEndian.PutUint32(request, fsyncRequestBytes)
	binary.LittleEndian.PutUint32(request[opcodeAt:], opFsyncDir)
	return server.HandleRequest([][]byte{request}, out)
}

type syncFSDispatcher struct{ FileSystem }

// FsyncDir implements gofuse.RawFileSystem.
func (d syncFSDispatcher) FsyncDir(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	if in.Fh == 0 {
		return d.SyncFS(cancel, &in.InHeader)
	}
	return d.FileSystem.FsyncDir(cancel, in)
}

// withoutSyncFS returns a copy of a reply to INIT without capSyncFS. A successor of release 0.3.0
// would refuse a mount that has it. Instead, it replies ENOSYS and the kernel stops sending SYNCFS.
func withoutSyncFS(reply []byte) []byte {
	const flags2At = initReplyBytes - 4
	reply = append([]byte(nil), reply...)
	if len(reply) >= initReplyBytes {
		flags2 := binary.LittleEndian.Uint32(reply[flags2At:])
		binary.LittleEndian.PutUint32(reply[flags2At:], flags2&^(capSyncFS>>32))
	}
	return reply
}
