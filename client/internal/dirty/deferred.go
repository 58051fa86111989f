package dirty

import (
	"cmp"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// deferredAttrs is the state of a file's attribute changes.
type deferredAttrs struct {
	pending  Attrs
	since    time.Time // when the oldest pending change was made
	afterSeq uint64    // the last chunk that precedes the newest pending change
	due      bool      // pending may be committed without a chunk
	sent     Attrs     // in the file's commit

	// emptied is set from a deferred truncation to size 0 until its commit. The committed content is
	// void meanwhile, and the next commit starts by removing it.
	emptied bool

	// The number of changes so far, as of sent, and that are committed or have failed.
	accepted, inCommit, done uint64
}

// Deferrable are the attributes whose changes may be deferred.
const Deferrable = cfs.SetMode | cfs.SetUID | cfs.SetGID | cfs.SetAtime | cfs.SetMtime | cfs.SetAtimeNow | cfs.SetMtimeNow |
	cfs.SetKillPriv | cfs.SetSize

// Change is a change of attributes under the exclusive lease.
type Change struct {
	Mask cfs.SetMask
	To   *cfs.Attr
	// Allocate is the number of bytes from offset 0 that the change also allocates.
	Allocate uint64
	// AtNS is the date of the change, or 0 for the time at which it is deferred.
	AtNS int64
}

func (f *File) shrinks(c Change, committed *cfs.Attr) bool {
	return c.Mask&cfs.SetSize != 0 && c.To.Size < f.End(committed.Size)
}

// MayDefer reports whether a change can wait for a later commit. mayEmpty says whether the caller
// allows that for a truncation to size 0.
func (f *File) MayDefer(c Change, committed *cfs.Attr, mayEmpty bool) bool {
	a := &f.attrs
	switch {
	case c.Mask&^Deferrable != 0, c.Mask&cfs.SetSize != 0 && c.To.Size > cfs.MaxFileSize:
		// The leader has to decide, or to refuse.
		return false
	case a.due && f.lastSeq > a.afterSeq:
		// Due changes wait for the chunks before them. A program that alternates between writes and
		// changes would keep moving that point, and a flush would never end.
		return false
	case c.Allocate > 0 && (f.lastSeq > 0 || committed.Blocks > 0), a.pending.allocated > 0 && f.lastSeq > MaxOpen:
		// An allocation must be committed before it spans too many extents for one command.
		return false
	case f.shrinks(c, committed):
		// The commit starts with the truncation, so nothing older may be left to follow it.
		nothingOlder := !f.HasData() && f.commit == nil && a.pending.mask&cfs.SetSize == 0 && a.pending.allocated == 0
		return c.To.Size == 0 && mayEmpty && nothingOlder
	}
	return true
}

// Defer accepts a change for which MayDefer is true. mode is the file's mode as stat shows it.
func (f *File) Defer(c Change, committed *cfs.Attr, mode uint32, now time.Time) {
	a := &f.attrs
	a.emptied = a.emptied || f.shrinks(c, committed)
	if a.pending.mask == 0 {
		a.since = now
	}
	a.pending.allocated = max(a.pending.allocated, c.Allocate)
	a.pending.Add(c.Mask, c.To, mode, cmp.Or(c.AtNS, now.UnixNano()))
	if c.Mask&(cfs.SetSize|cfs.SetMtime|cfs.SetMtimeNow) != 0 {
		// It is newer than the writes, so stat must show it even while they are dirty.
		f.mtimeNS = a.pending.attr.MtimeNS
	}
	a.afterSeq = f.lastSeq
	a.accepted++
}

// AttrMask returns the attributes whose changes are pending or in the commit.
func (f *File) AttrMask() cfs.SetMask { return f.attrs.pending.mask | f.attrs.sent.mask }

// HasAttrs reports whether there is any such change.
func (f *File) HasAttrs() bool { return f.AttrMask() != 0 }

// IsEmptied reports whether a deferred truncation has voided the committed content.
func (f *File) IsEmptied() bool { return f.attrs.emptied }

// Allocated returns the number of bytes from offset 0 whose allocation is not committed.
func (f *File) Allocated() uint64 { return max(f.attrs.pending.allocated, f.attrs.sent.allocated) }

// size returns the size of the file without its chunks.
func (a *deferredAttrs) size(committed uint64) uint64 {
	if a.emptied {
		committed = 0
	}
	return max(committed, a.sent.size(), a.pending.size())
}

// wrote follows a write to a chunk.
func (a *deferredAttrs) wrote(k *Chunk) {
	// The write's mtime is the newer one.
	a.pending.mask &^= cfs.SetMtime
	if k.off == 0 && k.end() >= a.pending.allocated {
		// The chunk covers the whole allocation, which saves the commit an operation.
		a.pending.allocated = 0
	}
}

// send moves the pending changes into the commit.
func (a *deferredAttrs) send() {
	a.sent, a.pending = a.pending, Attrs{}
	a.due = false
	a.inCommit = a.accepted
}

// requeue makes the sent changes pending and due again. mtimeNS is the file's current mtime.
func (a *deferredAttrs) requeue(mtimeNS int64) {
	if a.sent.attr.MtimeNS != mtimeNS {
		// A write has come while the commit was in flight. The retry must not undo its mtime.
		a.sent.mask &^= cfs.SetMtime
	}
	a.pending, a.sent = a.sent.followedBy(a.pending), Attrs{}
	a.due = true
}

// finishSent records that the sent changes are committed or have failed.
func (a *deferredAttrs) finishSent() {
	a.sent = Attrs{}
	a.done = max(a.done, a.inCommit)
	if a.pending.mask == 0 {
		// Later changes may have been dropped while the commit was in flight.
		a.done = a.accepted
	}
}

// dropPending discards the changes that have not been sent.
func (a *deferredAttrs) dropPending() {
	a.pending = Attrs{}
	a.emptied = false
	if a.sent.mask == 0 {
		// Otherwise finishSent counts them, because done covers all earlier changes too.
		a.done = a.accepted
	}
}
