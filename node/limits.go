package node

import (
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sysmem"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
)

const (
	// ownDescriptors is the part of the limit on open files that accepted connections leave to the
	// metadata store (1,000), outgoing connections, devices and an embedded NFS gateway. It is at
	// most half of the limit. Tables beyond kv.DefaultOpenFiles come on top.
	ownDescriptors = 4096
	// connBytes is the memory of a busy TLS connection: its buffers and its goroutine. By default,
	// connections may take 1/connMemoryShare of the memory.
	connBytes       = 192 << 10
	connMemoryShare = 2
	// minMetadataCacheBytes leaves room for blocks beside the memtables, which use the cache too.
	minMetadataCacheBytes = 64 << 20
	// minInlineBytes is the inline data that the state machine always allows.
	minInlineBytes = 1 << 30
)

// connectionLimit returns the number of connections that the server accepts.
func (c *Config) connectionLimit() (int, error) {
	// The Go runtime has already raised the soft limit to the hard one.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return 0, cfs.E("read the limit on open files", cfs.KindOf(err), err)
	}
	return sizeConnectionLimit(c.MaxConnections, int(min(files.Cur, 1<<30)), c.windows(len(c.Devices)).MetadataFiles, sysmem.Total())
}

// sizeConnectionLimit checks a configured limit, or derives one if configured is zero.
func sizeConnectionLimit(configured, descriptors, metadataFiles int, memoryBytes int64) (int, error) {
	most := descriptors - min(ownDescriptors, descriptors/2) - max(0, metadataFiles-kv.DefaultOpenFiles)
	switch {
	case configured == 0:
		return max(min(most, int(memoryBytes/connMemoryShare/connBytes)), wire.MinConns), nil
	case configured < wire.MinConns:
		return 0, cfs.Errorf("--max-connections", cfs.Usage, "%d is too small, want at least %d", configured, wire.MinConns)
	case configured > most:
		return 0, cfs.Errorf("--max-connections", cfs.Usage,
			"%d is too large: the limit of %d open files (LimitNOFILE, ulimit -n) allows %d", configured, descriptors, most)
	}
	return configured, nil
}
