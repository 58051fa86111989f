package fuse

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// A stand-in is a second node ID for a directory whose dentry the kernel cannot move (moved.go).
// The kernel caches neither its attributes nor its entries, so no recall concerns it, and the next
// lookup of its name replaces it. The directories below a stand-in are stand-ins too.
//
// Its ID is the inode number with a tag in the bits that a live inode does not use: standInBit, and
// a serial number that keeps the stand-ins of one directory apart.
type standInTag uint64

const (
	standInBit  standInTag = 1 << 62
	standInBits standInTag = 0x7eff << 48
)

// newStandInTag returns the tag for the low 13 bits of a serial number.
func newStandInTag(serial uint64) standInTag {
	return standInBit | standInTag(serial&0xff<<48|serial>>8&0x1f<<57)
}

// splitNode returns the inode of a node ID, and its tag, which is 0 unless it is a stand-in.
func splitNode(node uint64) (cfs.Ino, standInTag) {
	if cfs.Ino(node).IsSnapshot() || standInTag(node)&standInBit == 0 {
		return cfs.Ino(node), 0
	}
	return cfs.Ino(node &^ uint64(standInBits)), standInTag(node) & standInBits
}

// canStandIn reports whether an inode can have a stand-in. Directories in snapshots never move.
func canStandIn(a *cfs.Attr) bool {
	return a.IsDir() && !a.Ino.IsSnapshot() && standInTag(a.Ino)&standInBits == 0
}

// nodeTTL returns how long the kernel may cache the attributes of the request's node.
func (r *request) nodeTTL(ttl time.Duration) time.Duration {
	if r.standIn != 0 {
		return 0
	}
	return ttl
}

// forgetOriginal invalidates what the kernel caches under a directory's own ID, if the request may
// have changed the directory through a stand-in.
func (r *request) forgetOriginal(dir cfs.Ino) {
	switch r.op {
	case opMknod, opMkdir, opSymlink, opLink, opCreate, opUnlink, opRmdir, opRename,
		opSetAttr, opSetXattr, opRemoveXattr:
		k := r.fs.caches
		k.invalidateAttrs(dir)
		k.entries.expire(k.entries.inDir(dir))
	}
}
