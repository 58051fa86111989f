package kernel

import gofuse "github.com/hanwen/go-fuse/v2/fuse"

// OpenExec is set in the flags of an OPEN for execution. It is __FMODE_EXEC of linux/fs.h.
const OpenExec = 0x20

// IOMode is how the kernel reads and writes a handle. The values are part of the takeover format.
type IOMode uint8

const (
	// IOCached uses the page cache, which requests fill and write back.
	IOCached IOMode = iota
	// IOShared sends a request for each read and write. Mappings use the page cache.
	IOShared
	// IOPassed uses the inode's backing file, without requests.
	IOPassed
	// IODirect sends a request for each read and write. Mappings use the backing file.
	IODirect
)

// Backed reports whether a handle in this mode needs a backing file.
func (m IOMode) Backed() bool { return m >= IOPassed }

// OpenFlags returns the flags that select the mode in a reply to OPEN.
func (m IOMode) OpenFlags() uint32 {
	return [...]uint32{
		IOShared: gofuse.FOPEN_DIRECT_IO,
		IOPassed: gofuse.FOPEN_PASSTHROUGH,
		IODirect: gofuse.FOPEN_PASSTHROUGH | gofuse.FOPEN_DIRECT_IO,
	}[m]
}
