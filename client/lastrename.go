package client

import (
	"math"

	"github.com/claudefs/claudefs/cfs"
)

// lastRename is this client's newest rename of an inode. The reply to a rename omits the inode, so
// the inode keeps an older generation, and a response from before the rename can still replace its
// attributes. Reads get such responses, because they do not wait for a rename.
type lastRename struct {
	ctimeNS int64
	gen     uint64 // the first generation that includes it, renameQueued or renameFailed
}

const (
	renameFailed = 0
	renameQueued = math.MaxUint64
)

// apply gives the rename's ctime to attributes that predate it.
func (r lastRename) apply(a *cfs.Attr) {
	if a.Gen < r.gen {
		a.CtimeNS = max(a.CtimeNS, r.ctimeNS)
	}
}

// noteRenamed records that a rename of inode i is queued, committed or failed.
func (wb *writeBehind) noteRenamed(i cfs.Ino, r lastRename) {
	n := wb.inodes.find(i)
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if r.gen != renameFailed {
		n.attr.CtimeNS = max(n.attr.CtimeNS, r.ctimeNS)
	}
	// The outcome can arrive before the caller that queued the rename gets here.
	isOutcome := r.ctimeNS == n.renamed.ctimeNS && r.gen != renameQueued
	if r.ctimeNS > n.renamed.ctimeNS || isOutcome {
		n.renamed = r
	}
}
