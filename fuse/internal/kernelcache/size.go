package kernelcache

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// size is what is known of the kernel's size of an open file. The kernel does not report whether it
// has stored a reply, so the size is known only within bounds.
type size struct {
	floor, ceiling uint64
	latest         observation // the newest size that was prepared for the kernel
	access         access      // the first that was read; the zero value before that
	accessChanged  bool

	truncating  int    // this mount's truncations in progress
	truncations uint64 // those that have ended
	growing     int    // notifications in progress that raise the size
}

// observation is a file's size in a generation, and when the daemon learned it.
type observation struct {
	gen, size uint64
	at        time.Duration
}

// supersedes reports whether o is newer than attributes that were read after start.
func (o observation) supersedes(a *cfs.Attr, start time.Duration) bool {
	return o.gen > a.Gen && o.at >= start
}

// access holds the attributes by which the kernel allows a call.
type access struct{ mode, uid, gid, nlink uint32 }

func accessOf(a *cfs.Attr) access { return access{a.Mode, a.UID, a.GID, a.Nlink} }

// keepsAccess records attributes, and reports whether the kernel allows the same calls without
// them. It does not if they are the first, or if they have ever changed.
func (s *size) keepsAccess(a *cfs.Attr) bool {
	if s.access == (access{}) {
		s.access = accessOf(a)
		return false
	}
	s.accessChanged = s.accessChanged || s.access != accessOf(a)
	return !s.accessChanged
}

func (f *file) mayLag(shared bool) bool { return !f.backed && (shared || f.recalls > f.synced) }

// hasOutdatedPages reports whether the kernel may have pages from before a version.
func (f *file) hasOutdatedPages(now Content) bool {
	return f.fills > f.dropped && !f.content.matches(now)
}

// IsOpen reports whether the file is open or being truncated.
func (n *Record) IsOpen() bool { return n.open != nil }

// MayLag reports whether another mount may have changed the size of an open file, unknown to the
// kernel. shared is set if the file is write-shared.
func (n *Record) MayLag(shared bool) bool { return n.open != nil && n.open.mayLag(shared) }

// Report records the size in a reply, which the kernel may store.
func (n *Record) Report(size uint64) {
	if f := n.open; f != nil {
		f.floor, f.ceiling = min(f.floor, size), max(f.ceiling, size)
	}
}

// Force records a reply whose attributes the kernel always stores. It raises their size if the
// kernel has been given a newer one since start, when the request began.
func (n *Record) Force(a *cfs.Attr, r *Reply, start time.Duration) {
	if f := n.open; f != nil && f.latest.supersedes(a, start) {
		a.Size = max(a.Size, f.latest.size)
	}
	n.Report(a.Size)
	n.addResizing(r)
}

// Resizing returns the replies that can lower the size. The kernel discards some of them after a
// notification, and stores the others over a larger size.
func (n *Record) Resizing() Replies {
	if n.timed == nil {
		return Replies{}
	}
	return n.timed.resizing
}

func (n *Record) addResizing(r *Reply) {
	t := n.timeouts()
	t.resizing = t.resizing.with(r, n.now)
}

// ExposesZeros reports whether the size in attributes would expose the zeros in an outdated last
// page. The kernel drops the pages only after it has set the size, so the caller must then make it
// discard the attributes.
func (n *Record) ExposesZeros(a *cfs.Attr, v Version) bool {
	f := n.open
	return f != nil && f.keepsAccess(a) && a.Size > f.floor && a.Size >= f.ceiling && f.hasOutdatedPages(Content{v, a.Size})
}

// BeginTruncation records a request that sets the size, until EndTruncation. The caller waits until
// neither Storing nor Growing holds, so that no notification restores an earlier size.
func (n *Record) BeginTruncation() { n.file().truncating++ }

// Growing reports whether a notification is raising the size.
func (n *Record) Growing() bool { return n.open != nil && n.open.growing > 0 }

// EndTruncation reverses BeginTruncation. a is the result, or nil after a failure.
func (n *Record) EndTruncation(a *cfs.Attr, r *Reply) {
	f := n.open
	f.truncating--
	f.truncations++
	if a != nil {
		f.floor, f.ceiling, f.latest = min(f.floor, a.Size), a.Size, observation{}
		n.addResizing(r)
	}
	n.releaseFile()
}

// SizeUse is the reason for which a request reads the attributes.
type SizeUse int

const (
	// UseNoReply is a request whose reply has no attributes.
	UseNoReply SizeUse = iota
	// UseSize is a GETATTR with a handle, for read(2) or lseek(2).
	UseSize
	// UseAttrs is any other GETATTR, which may be for a permission check.
	UseAttrs
)

// SizeUpdate is one request's update of the kernel's size. The caller takes these steps:
//
//  1. [Record.BeginSizeUpdate], and read the attributes.
//  2. [Record.PrepareSize]. If it returns false, the update is complete.
//  3. Wait until After has settled.
//  4. If DropPages is set, drop all pages and call [Record.SizeUpdateDropped]. They go first,
//     because a larger size would expose the zeros in the old last page.
//  5. [Record.BeginGrowth], raise the size, and [Record.EndGrowth].
type SizeUpdate struct {
	// After holds the replies that would lower the size again, or that the kernel must not discard.
	After Replies
	// DropPages is set if the pages are outdated.
	DropPages bool

	file    *file
	content Content
	// These are from before the attributes were read.
	start                         time.Duration
	shared                        bool
	recalls, ceiling, truncations uint64
}

// BeginSizeUpdate starts an update for a request that began at start. It returns false if the file
// is not open.
func (n *Record) BeginSizeUpdate(start time.Duration, shared bool) (SizeUpdate, bool) {
	f := n.open
	if f == nil {
		return SizeUpdate{}, false
	}
	return SizeUpdate{file: f, start: start, shared: shared, recalls: f.recalls, ceiling: f.ceiling, truncations: f.truncations}, true
}

// PrepareSize reports whether the kernel needs a notification before it gets the attributes. reply
// returns the request's reply.
//
// No notification lowers the size or sets the mode, and each one that has an effect overtakes the
// reply. So those changes are left to the reply.
func (n *Record) PrepareSize(u *SizeUpdate, a *cfs.Attr, v Version, use SizeUse, reply func() *Reply) bool {
	f := u.file
	keepsAccess := f.keepsAccess(a)
	if !f.mayLag(u.shared) {
		return false
	}
	if !f.latest.supersedes(a, u.start) {
		f.latest = observation{a.Gen, a.Size, n.now}
	}
	u.content = Content{v, a.Size}
	u.DropPages = f.hasOutdatedPages(u.content)
	u.After = n.Resizing() // before this reply is added, which cannot wait for itself
	shrunk := use != UseNoReply && a.Size < u.ceiling
	if shrunk {
		f.ceiling = a.Size
		n.addResizing(reply())
	}
	if shrunk && u.DropPages || use == UseAttrs && !keepsAccess {
		return false
	}
	if !u.DropPages {
		f.content = u.content
	}
	if u.DropPages || a.Size > f.floor || f.growing > 0 {
		return true
	}
	u.finish()
	return false
}

// finish records that the kernel has seen all other mounts' changes, unless more can follow.
func (u *SizeUpdate) finish() {
	if !u.shared {
		u.file.synced = max(u.file.synced, u.recalls)
	}
}

// SizeUpdateDropped records that an update has dropped the outdated pages.
func (n *Record) SizeUpdateDropped(u *SizeUpdate) { u.file.content = u.content }

// BeginGrowth returns the size for the kernel. It returns false if the kernel has that size, or if
// this mount has truncated the file meanwhile.
func (n *Record) BeginGrowth(u *SizeUpdate) (size uint64, ok bool) {
	f := u.file
	// After the last close, a truncation would have used another record and gone unnoticed.
	if f != n.open || f.truncating > 0 || f.truncations != u.truncations {
		return 0, false
	}
	size = min(u.content.Size, f.latest.size) // A later request may have found a truncation.
	if size == 0 || size <= f.floor && f.growing == 0 {
		u.finish()
		return 0, false
	}
	f.floor, f.ceiling = max(f.floor, size), max(f.ceiling, size)
	f.growing++
	return size, true
}

// EndGrowth reverses BeginGrowth. ok is set if the kernel has accepted the notification.
func (n *Record) EndGrowth(u *SizeUpdate, ok bool) {
	u.file.growing--
	if ok {
		u.finish()
	} else {
		u.file.floor = 0
	}
}
