package client

import (
	"time"

	"github.com/claudefs/claudefs/client/internal/coherence"
)

// ReadBuffered is Read for a front end that fills its page cache with what it has just written. It
// sends no request and sets no access time. It also returns the file's size.
//
// It reads nothing unless all those bytes are still dirty, this is the file's only handle, and no
// other client can have changed it.
func (f *File) ReadBuffered(p []byte, off uint64) (read int, size uint64) {
	n := f.n
	n.mu.Lock()
	defer n.mu.Unlock()
	size = n.dirty.Size(n.attr.Size)
	if n.refs.Load() != 1 || n.gone || off >= size || !n.rightsLocked().Has(coherence.OwnContent) {
		return 0, size
	}
	p = p[:min(uint64(len(p)), size-off)]
	if gaps := n.dirty.Read(p, off); len(gaps) > 0 {
		return 0, size
	}
	return len(p), size
}

// writeTimeLocked returns the timestamp of the next bytes of a write.
func (n *inode) writeTimeLocked(at *spot) int64 {
	if at.from.MtimeNS != 0 {
		return at.from.MtimeNS
	}
	if keep := at.from.KeepTimeFor; keep > 0 && !n.disclosed && time.Since(at.from.Opened) < keep {
		// Since the write extends the file, even a snapshot's two versions differ in their size.
		a := n.overlayLocked()
		isAsCreated := a.MtimeNS == a.BtimeNS && a.CtimeNS == a.BtimeNS
		if isAsCreated && at.off >= a.Size && n.rightsLocked().Has(coherence.OwnContent) {
			return a.BtimeNS
		}
	}
	// The ctime advances even if this clock is behind, because NFSv3 clients validate their cached
	// data by the ctime alone.
	return n.c.changeTime(n.attr.CtimeNS, n.dirty.LastChangeNS())
}
