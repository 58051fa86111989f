package dirty

import (
	"cmp"
	"slices"
)

const (
	// minIndexed is the number of chunks that are not open from which a file has an index. Fewer are
	// cheaper to look at one by one.
	minIndexed = 32
	// regionBytes is the size of the aligned ranges of a file by which an index finds chunks.
	regionBytes = 64 << 10
)

// index answers reads and stat without a look at every chunk. It covers the oldest chunks of a
// file, none of which is open.
//
// It follows only the two ordinary events: chunks are sealed, and the oldest are committed. Any
// other change to those chunks discards it. The next query then builds a new one, so a file that is
// only written never has one.
type index struct {
	count int // of the chunks that it covers
	// all and visible have the ends of all chunks, and of those that reads and stat see.
	all, visible ends
	// regions has the visible chunks that overlap each region, oldest first. It leaves out a chunk
	// if a later one covers its part of the region, so rewriting a block does not lengthen the list.
	regions map[uint64][]*Chunk
	bytes   int64 // of all chunks that it has ever covered
}

func newIndex() *index { return &index{regions: map[uint64][]*Chunk{}} }

// ends gives the greatest end of a queue of chunks. It has those chunks that end after all newer
// ones, oldest first.
type ends []*Chunk

func (e ends) greatest() uint64 {
	if len(e) == 0 {
		return 0
	}
	return e[0].end()
}

func (e *ends) add(k *Chunk) {
	n := len(*e)
	for n > 0 && (*e)[n-1].end() <= k.end() {
		n--
	}
	*e = append((*e)[:n], k)
}

// withoutOldest removes k from a list of chunks in which no older one is left.
func withoutOldest(list []*Chunk, k *Chunk) []*Chunk {
	if len(list) > 0 && list[0] == k {
		list[0] = nil
		return list[1:]
	}
	return list
}

// regionsOf returns the first and the last region of a range that is not empty.
func regionsOf(off, end uint64) (first, last uint64) {
	return off / regionBytes, (end - 1) / regionBytes
}

// add covers the next chunk of the file.
func (x *index) add(k *Chunk) {
	x.count++
	k.bytesBefore = x.bytes
	x.bytes += int64(k.Len())
	x.all.add(k)
	if !k.key.Mode.visible() {
		return
	}
	x.visible.add(k)
	for r, last := regionsOf(k.off, k.end()); r <= last; r++ {
		isCovered := func(older *Chunk) bool {
			return k.off <= max(older.off, r*regionBytes) && min(older.end(), (r+1)*regionBytes) <= k.end()
		}
		x.regions[r] = append(slices.DeleteFunc(x.regions[r], isCovered), k)
	}
}

// removeOldest stops covering k, which is the oldest chunk of the file.
func (x *index) removeOldest(k *Chunk) {
	x.count--
	x.all, x.visible = withoutOldest(x.all, k), withoutOldest(x.visible, k)
	for r, last := regionsOf(k.off, k.end()); r <= last; r++ {
		if list := withoutOldest(x.regions[r], k); len(list) > 0 {
			x.regions[r] = list
		} else {
			delete(x.regions, r)
		}
	}
}

// overlapping returns the chunks that a read of a range must see, oldest first.
func (x *index) overlapping(off, end uint64) (found []*Chunk) {
	for r, last := regionsOf(off, end); r <= last; r++ {
		for _, k := range x.regions[r] {
			if k.overlaps(off, end) {
				found = append(found, k)
			}
		}
	}
	slices.SortFunc(found, func(a, b *Chunk) int { return cmp.Compare(a.seq, b.seq) })
	return slices.Compact(found)
}

// indexed brings the file's index up to date. It returns that, or nil if the file needs none, and
// the chunks that it does not cover.
func (f *File) indexed() (x *index, rest []*Chunk) {
	closed := len(f.chunks) - f.open
	if f.index == nil {
		if closed < minIndexed {
			return nil, f.chunks
		}
		f.index = newIndex()
	}
	for _, k := range f.chunks[f.index.count:closed] {
		f.index.add(k)
	}
	return f.index, f.Open()
}
