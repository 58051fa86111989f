package fuse

import (
	"errors"
	"fmt"
	"math"
	"syscall"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/pageflush"
	"github.com/claudefs/claudefs/fuse/internal/synchook"
)

// canStore reports whether the handle allows a shared writable mapping.
func (h *openFile) canStore() bool { return h.flags&syscall.O_ACCMODE == syscall.O_RDWR }

// writeBackForLock gives the client the stores through mappings of h's file before a lock changes
// to the given type. The client commits them before it changes the lock.
func (fs *fileSystem) writeBackForLock(r *request, h *openFile, to cfs.LockType) error {
	if h.mode.Backed() {
		return h.pass.PushForLock(r)
	}
	// If no other mount has the file open, its open will ask for them.
	if to == cfs.LockWrite || fs.kernel == nil || !fs.Shared(h.ino) {
		return nil
	}
	return fs.caches.writeBackMappings(h.ino)
}

// RunHelper reports whether a mount has started this process as its helper; see Config.Helper. If
// so, it returns when the mount has ended, and the program should exit.
func RunHelper() bool { return pageflush.RunHelper() || synchook.RunHelper() }

// flusher makes the kernel write back the pages of a file, without dropping them. See package
// pageflush.
type flusher interface {
	Prepare()
	Flush(node uint64) error
	Refresh(node uint64) error
	Owns(tid uint32) bool
	Close()
}

// noFlusher is the flusher of a mount that has none.
type noFlusher struct{}

func (noFlusher) Prepare()             {}
func (noFlusher) Flush(uint64) error   { return errors.ErrUnsupported }
func (noFlusher) Refresh(uint64) error { return errors.ErrUnsupported }
func (noFlusher) Owns(uint32) bool     { return false }
func (noFlusher) Close()               {}

// modelFlusher serves a model of the kernel, which has no writable mappings.
type modelFlusher struct{ noFlusher }

func (modelFlusher) Flush(uint64) error { return nil }

// flusherHandle is the number of every handle that the flusher opens. No other handle has it.
const flusherHandle = math.MaxUint64

// writeBackMappings gives the client the stores through mappings of a file. If the flusher cannot,
// it drops the pages, which is the only way that a notification has.
func (k *caches) writeBackMappings(i cfs.Ino) error {
	n := k.lock(i)
	mappable, backed := n.Mappings()
	n.Unlock()
	if !mappable {
		return nil
	}
	if !backed && k.flusher.Flush(uint64(i)) == nil {
		return nil
	}
	return k.dropInode(i)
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

// errPagesDropped is part of the error with which pages of a mapping were lost.
var errPagesDropped = errors.New("stores through a mapping could not be written back")

// dropPages gives up the part of a write-back that the client has not taken, if there is one. The
// kernel does not send it again.
func (fs *fileSystem) dropPages(r *request, fh uint64, data []byte, off uint64, cause error) {
	if len(data) == 0 {
		return
	}
	if r.Err() != nil { // The handles must not report that as EINTR.
		cause = cfs.Errorf("write back", cfs.IO, "the cluster did not answer in time")
	}
	if h, ok := fs.files.get(fh); ok && h.isLost() {
		defer fs.writingFor(r.node, h.opener)()
	}
	fs.saveRefused(r.node, data, off, fmt.Errorf("%w: %w", errPagesDropped, cause))
}
