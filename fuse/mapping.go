package fuse

import (
	"syscall"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
)

// canStore reports whether the handle allows a shared writable mapping.
func (h *openFile) canStore() bool { return h.flags&syscall.O_ACCMODE == syscall.O_RDWR }

// writeBackForLock gives the client the stores through mappings of h's file before a lock changes
// to the given type. The client commits them before it changes the lock.
func (fs *fileSystem) writeBackForLock(r *request, h *openFile, to cfs.LockType) error {
	if h.mode.Backed() {
		return h.pass.PushForLock(r)
	}
	// The daemon can force a write-back only by dropping the pages. If no other mount has the file
	// open, they stay: its open would drop them.
	if to == cfs.LockWrite || fs.kernel == nil || !fs.Shared(h.ino) {
		return nil
	}
	return fs.caches.dropInode(h.ino)
}

// mappingWarnings limits warnings to one for each file. After the first mappingWarningBurst, it
// also limits them to one a minute.
type mappingWarnings struct {
	files inoTable
	rate  rate.Sometimes
}

const mappingWarningBurst = 100

// warnOfSharedMapping is called when a mapped page is written back.
func (fs *fileSystem) warnOfSharedMapping(ino cfs.Ino) {
	w := &fs.mappingWarnings
	if _, warned := w.files.get(ino); warned || !fs.SharedWithWriter(ino) {
		return
	}
	w.rate.Do(func() {
		if _, warned := w.files.swap(ino, 0); !warned {
			fs.log.Warn("writing back a mapped page of a file that another mount may have open for writing: "+
				"updates can be lost unless all writers lock the file", "ino", uint64(ino))
		}
	})
}
