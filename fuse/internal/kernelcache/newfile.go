package kernelcache

import (
	"math"
	"os"
	"time"
)

// KeepTimeFor is how long after its creation a file's writes may keep its mtime. It is one tick of
// the clock by which local file systems date their writes.
const KeepTimeFor = 4 * time.Millisecond

// mtimeState says what the kernel knows of a new file's mtime. It drops all pages of a file when a
// reply shows it another mtime, unless that reply is to SETATTR.
//
//	state          a write that keeps the time   any other write   a reply with attributes
//	mtimeUnseen    mtimeUnseen                   mtimeOutdated     mtimeSeen
//	mtimeSeen      (there is none)               mtimeOutdated     mtimeSeen
//	mtimeOutdated  (there is none)               mtimeOutdated     mtimeSeen
type mtimeState uint8

const (
	// notNew is a file that was not created by one of its handles, or has had a second handle.
	notNew mtimeState = iota
	// mtimeUnseen means that the kernel has the mtime, and no program has looked since a write.
	mtimeUnseen
	// mtimeSeen means that the kernel has the mtime, and a program may know it too.
	mtimeSeen
	// mtimeOutdated means that the kernel will drop the pages when it learns the mtime.
	mtimeOutdated
)

// newFile follows the pages of a file that its creator writes, so that they can serve later reads.
type newFile struct {
	mtime mtimeState
	born  time.Duration // when its CREATE arrived
	// change is the number of the last request that created or wrote it, among all of the mount's
	// requests that set a time.
	change uint64
	// validTo is the offset before which the kernel has valid pages for all that was written. It does
	// not trust a page that no single write has filled.
	validTo uint64
}

// BeginNew records that the only handle has created the file, with a request that arrived at born.
func (n *Record) BeginNew(born time.Duration, change uint64) {
	if n.isExclusive() {
		n.open.newFile = newFile{mtime: mtimeUnseen, born: born, change: change, validTo: math.MaxUint64}
	}
}

// WriteNew records a write through the page cache. It returns the time until which that may keep
// the file's mtime, or 0.
//
// It may if the file is under KeepTimeFor old, no program has looked at it since its first write,
// and the mount has changed nothing else since its creation. Otherwise a program could miss the
// write, or take the file for older than one that was changed before it.
func (n *Record) WriteNew(r Range, change uint64) (keepTimeUntil time.Duration) {
	f := &n.open.newFile
	if f.mtime == notNew {
		return 0
	}
	pageMask := uint64(os.Getpagesize()) - 1
	for _, edge := range [...]uint64{r.Off, r.End} {
		if edge&pageMask != 0 {
			f.validTo = min(f.validTo, edge&^pageMask)
		}
	}
	isNext := change == f.change+1
	f.change = change
	if f.mtime == mtimeUnseen && isNext && n.now < f.born+KeepTimeFor {
		return f.born + KeepTimeFor
	}
	f.mtime = mtimeOutdated
	return 0
}

// ShowMtime records a reply with the file's attributes, other than the one that creates it.
func (n *Record) ShowMtime(isSetAttr bool) {
	if n.open == nil || n.open.mtime == notNew {
		return
	}
	f := &n.open.newFile
	if f.mtime == mtimeOutdated && !isSetAttr {
		f.validTo = 0
	}
	f.mtime = mtimeSeen
}

// BeginCompletion is BeginStore at the release of a new file's only handle. It returns the offset
// from which the kernel lacks pages. It returns false if that lacks none, or would drop them again.
func (n *Record) BeginCompletion() (from uint64, ok bool) {
	f := &n.open.newFile
	kernelKeepsPages := f.mtime == mtimeUnseen || f.mtime == mtimeSeen
	return f.validTo, kernelKeepsPages && f.validTo != math.MaxUint64 && n.BeginStore()
}
