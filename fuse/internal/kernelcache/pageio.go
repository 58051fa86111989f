package kernelcache

import (
	"math"
	"os"
)

// pageIO follows the requests and notifications that fill, write and drop an open file's pages.
type pageIO struct {
	// The kernel has pages locked for the requests that have not been answered.
	requests, answered uint64
	storing            bool // the daemon is filling the pages for an open

	// The kernel may have pages if fills is greater than dropped.
	fills, dropped uint64
	dropping       int  // notifications in progress
	dropDue        bool // a later one is scheduled
	// The pages may be older than a write that went past them if bypasses is greater than repaired.
	bypasses, repaired uint64

	write   CachedWrite
	opening Replies // of the opens that drop the pages
	// These cover the time since the last write, in which the kernel has sent the next one.
	reads     Range // the hull of the READs of pages
	disturbed bool  // pages may have been dropped
}

// Range is the bytes from Off up to End.
type Range struct{ Off, End uint64 }

// WholeFile is the Range of any file.
func WholeFile() Range { return Range{0, math.MaxInt64} }

func (r Range) isEmpty() bool { return r.Off >= r.End }

func (r Range) overlaps(o Range) bool { return max(r.Off, o.Off) < min(r.End, o.End) }

func (r Range) hull(o Range) Range {
	if r.isEmpty() {
		return o
	}
	return Range{min(r.Off, o.Off), max(r.End, o.End)}
}

// CachedWrite is a write(2) through the page cache. The kernel sends one at a time for each file.
type CachedWrite struct {
	Range
	// Seq rises with each WRITE.
	Seq uint64
	// Active is set until the reply.
	Active bool
}

// PartialPage returns the page that the write may keep locked until its reply.
func (w CachedWrite) PartialPage() (page Range, ok bool) {
	size := uint64(os.Getpagesize())
	off := (w.End - 1) &^ (size - 1)
	return Range{off, off + size}, w.End%size != 0 || w.Off > off
}

// BeginIO records a request for which the kernel has pages locked, until EndIO.
func (n *Record) BeginIO() { n.open.requests++ }

// EndIO reverses BeginIO.
func (n *Record) EndIO() { n.open.answered++ }

// IO identifies the requests with locked pages that were in progress at some moment.
type IO struct {
	file  *file
	until uint64
}

// PendingIO returns the requests with locked pages, and reports whether there are any.
func (n *Record) PendingIO() (IO, bool) {
	if n.open == nil {
		return IO{}, false
	}
	return IO{n.open, n.open.requests}, n.open.answered < n.open.requests
}

// Answered reports whether as many requests have been answered as were pending in io. Waiting for
// all of them might never end.
func (n *Record) Answered(io IO) bool { return io.file == nil || io.file.answered >= io.until }

// Read records a READ that is about to fill pages.
func (n *Record) Read(r Range) {
	n.Fill()
	n.open.reads = n.open.reads.hull(r)
}

// ReadShort records a READ of pages that met the end of the file. The kernel may lower its size.
func (n *Record) ReadShort(end uint64) { n.open.floor = min(n.open.floor, end) }

// Fill records that the kernel has, or is about to have, pages of the file.
func (n *Record) Fill() { n.open.fills++ }

// HasPages reports whether the kernel may have pages of an open file.
func (n *Record) HasPages() bool { return n.open != nil && n.open.fills > n.open.dropped }

// BeginStore reports whether the daemon may fill the pages of a file for its open, until EndStore.
// Other opens and truncations must wait for that, or they could be overwritten with older data.
func (n *Record) BeginStore() bool {
	if n.open.storing || n.open.truncating > 0 || n.Bypassed() {
		return false
	}
	n.open.storing = true
	return true
}

// EndStore reverses BeginStore.
func (n *Record) EndStore() { n.open.storing = false }

// Storing reports whether BeginStore is in effect.
func (n *Record) Storing() bool { return n.open != nil && n.open.storing }

// WriteBack records a WRITE of pages that a mapping has changed.
func (n *Record) WriteBack() {
	n.Fill()
	n.pages.written = n.pages.known
}

// BeginCachedWrite records a write(2) through the page cache, until EndCachedWrite.
func (n *Record) BeginCachedWrite(r Range) {
	f := n.open
	f.write = CachedWrite{Range: r, Seq: f.write.Seq + 1, Active: !r.isEmpty()}
	if page, partial := f.write.PartialPage(); !partial || r.Off < page.Off {
		n.Fill()
	}
	n.pages.written = n.pages.known
}

// CachedWrite returns the last write(2) through the page cache.
func (n *Record) CachedWrite() CachedWrite {
	if n.open == nil {
		return CachedWrite{}
	}
	return n.open.write
}

// Refilled reports whether the pages of the cached write may have been dropped and read again
// before the client had its data. The kernel unlocks them before it sends the WRITE. If so, the
// caller drops them before it calls EndCachedWrite.
func (n *Record) Refilled() bool {
	f := n.open
	return (f.disturbed || f.dropping > 0) && f.reads.overlaps(f.write.Range)
}

// EndCachedWrite reverses BeginCachedWrite. The kernel begins the next write only after the reply.
func (n *Record) EndCachedWrite() {
	f := n.open
	f.write.Active, f.reads, f.disturbed = false, Range{}, !f.opening.Settled(n.now)
}

// Wrote records a WRITE, to whose end the kernel raises its size.
func (n *Record) Wrote(end uint64) { n.open.ceiling = max(n.open.ceiling, end) }

// WroteDirectly records a write past the pages that the kernel has sent under the inode's lock. It
// drops the pages before such a write, but not those that are read during it. WroteDirectly reports
// whether there may be such pages.
func (n *Record) WroteDirectly(r Range) (reread bool) {
	f := n.open
	reread = f.reads.overlaps(r)
	if reread {
		n.Bypass()
	}
	f.reads.Off = max(f.reads.Off, r.End) // The same call may have further WRITEs after this one.
	return reread
}

// Bypass records a write past the pages, during which they may have been read.
func (n *Record) Bypass() { n.open.bypasses++ }

// Bypassed reports whether the pages may be older than a write past them. The caller then has to
// schedule a drop.
func (n *Record) Bypassed() bool { return n.open != nil && n.open.bypasses > n.open.repaired }

// OpenDrops records that the kernel drops the pages when the reply to an open takes effect.
func (n *Record) OpenDrops(r *Reply) {
	f := n.open
	f.opening = f.opening.with(r, n.now)
	if n.isExclusive() {
		f.dropped = f.fills // No other handle can use the pages before that.
	} else {
		f.disturbed = true
	}
}

// ScheduleDrop reports whether the caller has to schedule a drop of all pages, and to call
// StartScheduledDrop when it is due. One serves all events until then.
func (n *Record) ScheduleDrop() bool {
	due := n.open.dropDue
	n.open.dropDue = true
	return !due
}

// StartScheduledDrop reverses ScheduleDrop.
func (n *Record) StartScheduledDrop() {
	if n.open != nil {
		n.open.dropDue = false
	}
}

// Drop is a notification in progress that drops pages.
type Drop struct {
	file            *file
	fills, bypasses uint64
}

// BeginDrop records a notification that drops pages, until EndDrop.
func (n *Record) BeginDrop() Drop {
	f := n.open
	if f == nil {
		return Drop{}
	}
	f.dropping++
	return Drop{f, f.fills, f.bypasses}
}

// EndDrop reverses BeginDrop. all is set if the notification has dropped all pages. Those that were
// filled meanwhile may remain.
func (n *Record) EndDrop(d Drop, all bool) {
	f := d.file
	if f == nil {
		return
	}
	f.dropping--
	f.disturbed = true
	if all {
		f.dropped, f.repaired = max(f.dropped, d.fills), max(f.repaired, d.bypasses)
	}
}
