package dirty

import (
	"fmt"
	"sort"

	"github.com/claudefs/claudefs/cfs"
)

// File is the uncommitted data and attribute changes of a file. The zero value has none.
type File struct {
	chunks  []*Chunk // oldest first
	open    int      // the number of open chunks, which are the newest
	lastSeq uint64   // of the newest chunk that it has ever had
	commit  *Commit  // the one that is queued or in flight, or nil
	index   *index   // nil until a query finds many chunks

	wroteNS int64 // the time of the last write
	mtimeNS int64 // the same, unless the mtime was set since
	// fullEnd is the end of the last full chunk, where a sequential writer continues.
	fullEnd uint64

	attrs deferredAttrs
}

// Env carries out the effects of an event. A File calls it before the event's method returns, and
// it must not call a method that changes that File.
type Env interface {
	// Free releases the buffer, the stripes and the reserved space of a chunk. It is called once for
	// each chunk, when nothing uses that any more.
	Free(*Chunk)
	// Salvage is called with a lost chunk while its bytes are still there. Lose follows.
	Salvage(k *Chunk, cause error)
	// Lose reports that accepted changes will never be committed. Later changes of names that wait
	// for the file's data must fail. One event may report the same cause several times.
	Lose(cause error)
	// ReleaseNames lets the changes of names that wait for the file go ahead. It may precede Lose.
	ReleaseNames()
	// PutAgain starts the puts of chunks whose stripes cannot be committed.
	PutAgain([]*Chunk)
	// IsAbandoned reports whether a request's client has given up, or its deadline has passed.
	IsAbandoned(*Request) bool
}

// Mark is a position in the history of a file's changes. The zero Mark precedes all of them.
type Mark struct{ seq, changes uint64 }

// Mark returns the position after everything that has been accepted so far.
func (f *File) Mark() Mark { return Mark{f.lastSeq, f.attrs.accepted} }

// IsDone reports whether everything up to m has been committed or has failed.
func (f *File) IsDone(m Mark) bool { return f.noChunkUpTo(m.seq, 0) && f.attrs.done >= m.changes }

// noChunkUpTo reports whether no chunk up to seq is left, apart from the skip oldest.
func (f *File) noChunkUpTo(seq uint64, skip int) bool {
	return len(f.chunks) == skip || f.chunks[skip].seq > seq
}

// WaitsFor reports whether IsDone(m) cannot become true before a chunk is committed.
func (f *File) WaitsFor(m Mark, k *Chunk) bool {
	attrsWait := m.changes > f.attrs.done && f.attrs.afterSeq >= k.seq
	return m.seq >= k.seq || attrsWait
}

// HasData reports whether the file has any chunk.
func (f *File) HasData() bool { return len(f.chunks) > 0 }

// IsEmpty reports whether nothing is left to commit.
func (f *File) IsEmpty() bool { return !f.HasData() && !f.HasAttrs() }

// HasRanged reports whether a chunk up to m was written under a range lease.
func (f *File) HasRanged(m Mark) bool {
	return !f.noChunkUpTo(m.seq, 0) && f.chunks[0].key.Mode.ranged()
}

// MayAddRanged reports whether a ranged chunk may be added. Only the others can wait for another
// client, so no ranged chunk may follow them: serving a recall would wait too.
func (f *File) MayAddRanged() bool { return !f.HasData() || f.newest().key.Mode.ranged() }

func (f *File) newest() *Chunk { return f.chunks[len(f.chunks)-1] }

// Open returns the open chunks, oldest first. The caller must not change or keep the slice.
func (f *File) Open() []*Chunk { return f.chunks[len(f.chunks)-f.open:] }

// countUpTo returns the number of chunks up to a position.
func (f *File) countUpTo(seq uint64) int {
	return sort.Search(len(f.chunks), func(i int) bool { return f.chunks[i].seq > seq })
}

// BytesBetween returns the size of the chunks after from, up to to.
func (f *File) BytesBetween(from, to Mark) (bytes int64) {
	first, end := f.countUpTo(from.seq), f.countUpTo(to.seq)
	if x, _ := f.indexed(); x != nil && first < min(end, x.count) {
		last := f.chunks[min(end, x.count)-1]
		bytes = last.bytesBefore + int64(last.Len()) - f.chunks[first].bytesBefore
		first = x.count
	}
	for ; first < end; first++ {
		bytes += int64(f.chunks[first].Len())
	}
	return bytes
}

// End returns where the next append goes, in a file with the given committed size.
func (f *File) End(committed uint64) uint64 {
	end := f.attrs.size(committed)
	x, rest := f.indexed()
	if x != nil {
		end = max(end, x.all.greatest())
	}
	for _, k := range rest {
		end = max(end, k.end())
	}
	return end
}

// Size returns the size that reads and stat see. Unlike End, it leaves out contended appends.
func (f *File) Size(committed uint64) uint64 {
	size := f.attrs.size(committed)
	x, rest := f.indexed()
	if x != nil {
		size = max(size, x.visible.greatest())
	}
	for _, k := range rest {
		if k.key.Mode.visible() {
			size = max(size, k.end())
		}
	}
	return size
}

// Apply makes the changes to committed attributes, but does not count the chunks' blocks.
func (f *File) Apply(a *cfs.Attr) {
	if f.attrs.emptied {
		a.Size, a.Blocks = 0, 0
	}
	f.attrs.sent.Apply(a)
	f.attrs.pending.Apply(a)
	a.Size = f.Size(a.Size)
	if f.HasData() {
		a.MtimeNS = f.mtimeNS
		a.CtimeNS = max(a.CtimeNS, f.wroteNS)
	}
}

// LastChangeNS returns the latest ctime that the file's changes have set.
func (f *File) LastChangeNS() int64 {
	return max(f.attrs.sent.attr.CtimeNS, f.attrs.pending.attr.CtimeNS, f.wroteNS)
}

// Verify returns an error if one of the invariants of the package doc does not hold.
func (f *File) Verify() error {
	if f.open < 0 || f.open > min(MaxOpen, len(f.chunks)) {
		return fmt.Errorf("%d of %d chunks are open", f.open, len(f.chunks))
	}
	previous := &Chunk{state: committing, key: Key{Mode: Ranged}}
	for i, k := range f.chunks {
		inCommit := k.state == committing && previous.state == committing && f.commit != nil
		switch {
		case k.seq <= previous.seq || k.state == dropped || k.data == nil:
			return fmt.Errorf("chunk %d after %d is in state %d", k.seq, previous.seq, k.state)
		case k.key.Mode.ranged() && !previous.key.Mode.ranged():
			return fmt.Errorf("ranged chunk %d follows one that is not", k.seq)
		case k.state == committing && !inCommit:
			return fmt.Errorf("chunk %d commits out of order", k.seq)
		case (k.state == open) != (i >= len(f.chunks)-f.open):
			return fmt.Errorf("chunk %d is in state %d, and the newest %d are open", k.seq, k.state, f.open)
		}
		previous = k
	}
	a := &f.attrs
	someLeft := a.done < a.accepted && f.HasAttrs()
	if a.done != a.accepted && !someLeft {
		return fmt.Errorf("%d of %d attribute changes are done, and none is left", a.done, a.accepted)
	}
	return nil
}
