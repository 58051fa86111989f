package kernelcache

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// file is the part of a record that lasts while the file is open or being truncated. The events of
// a request with a handle require it. Those that can follow the last release check for it.
type file struct {
	handles    int
	storers    int  // the handles that allow a shared writable mapping
	backed     bool // a handle has used passthrough
	privileges uint64

	// The file may have changed on another mount if recalls is greater than synced.
	recalls, synced uint64
	content         Content // the pages are not older than this

	pageIO
	size
	newFile
}

func (f *file) check(ino cfs.Ino) {
	invariants.Check(f.handles >= 0 && f.truncating >= 0 && f.handles+f.truncating > 0,
		"inode %d: %d handles and %d truncations", ino, f.handles, f.truncating)
	invariants.Check(0 <= f.storers && f.storers <= f.handles, "inode %d: %d of %d handles can store", ino, f.storers, f.handles)
	invariants.Check(f.synced <= f.recalls, "inode %d: synced %d of %d recalls", ino, f.synced, f.recalls)
	invariants.Check(f.dropped <= f.fills, "inode %d: dropped %d of %d fills", ino, f.dropped, f.fills)
	invariants.Check(f.repaired <= f.bypasses, "inode %d: repaired %d of %d bypasses", ino, f.repaired, f.bypasses)
	invariants.Check(f.answered <= f.requests, "inode %d: answered %d of %d requests", ino, f.answered, f.requests)
	invariants.Check(f.dropping >= 0 && f.growing >= 0, "inode %d: %d drops and %d growths", ino, f.dropping, f.growing)
}

// file returns the record's open part, and adds it if needed. A new one assumes the worst.
func (n *Record) file() *file {
	if n.open == nil {
		n.open = &file{recalls: 1, pageIO: pageIO{fills: 1}}
	}
	return n.open
}

// releaseFile drops the open part if nothing uses it.
func (n *Record) releaseFile() {
	if n.open.handles+n.open.truncating > 0 {
		return
	}
	if n.Bypassed() {
		n.DistrustPages() // The next open could precede the drop that is due.
	}
	n.open = nil
}

func (n *Record) handles() int {
	if n.open == nil {
		return 0
	}
	return n.open.handles
}

// isExclusive reports whether the caller's handle is the only use of the file.
func (n *Record) isExclusive() bool { return n.handles() == 1 && n.open.truncating == 0 }

// Open records a new handle. canStore is set if it allows a shared writable mapping.
func (n *Record) Open(canStore bool) {
	f := n.file()
	// The only handle's open can still drop the pages of a write through this one.
	f.disturbed = f.disturbed || !f.opening.Settled(n.now)
	f.handles++
	f.mtime = notNew
	if canStore {
		f.storers++
	}
}

// Release reverses Open.
func (n *Record) Release(canStore bool) {
	n.open.handles--
	if canStore {
		n.open.storers--
	}
	n.releaseFile()
}

// UsePassthrough records that a handle has a backing file.
func (n *Record) UsePassthrough() { n.open.backed = true }

// Mappings reports whether the file can have a shared writable mapping, and a backing file.
func (n *Record) Mappings() (writable, backed bool) {
	if n.open == nil {
		return false, false
	}
	return n.open.storers > 0, n.open.backed
}

// TrustSize records the open of a file that is not write-shared. If it is the first, and no other
// mount has changed the file lately, the kernel has its size.
func (n *Record) TrustSize() {
	if n.isExclusive() && n.open.recalls == 1 && !n.RecentlyRecalled() {
		n.open.synced = 1
	}
}

// Opened records the attributes at an open. Before the first call on the only handle, the kernel
// either drops the pages or has those of this version.
func (n *Record) Opened(a *cfs.Attr, v Version) {
	if !n.isExclusive() {
		return
	}
	f := n.open
	f.content, f.access = Content{v, a.Size}, accessOf(a)
	f.ceiling = max(f.ceiling, a.Size)
	if f.synced == f.recalls {
		f.floor = a.Size
	}
}

// Created records the first open of a new file, which has no pages.
func (n *Record) Created(a *cfs.Attr, v Version) {
	n.Validate(v, false)
	n.Confirm(v)
	n.TrustSize()
	n.Opened(a, v)
}
