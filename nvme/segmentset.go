package nvme

import "math/bits"

// segmentSet is an ordered set of segment numbers. Every operation takes logarithmic time.
type segmentSet struct {
	words    bitmap
	nonEmpty *segmentSet // the indexes of the words that are not zero; nil for a single word
	size     int
}

// newSegmentSet returns an empty set for the numbers below limit.
func newSegmentSet(limit int) *segmentSet {
	s := &segmentSet{words: newBitmap(uint32(limit))}
	if len(s.words) > 1 {
		s.nonEmpty = newSegmentSet(len(s.words))
	}
	return s
}

func (s *segmentSet) add(seg int) {
	if s.words.get(uint32(seg)) {
		return
	}
	s.words.set(uint32(seg))
	s.size++
	if s.nonEmpty != nil {
		s.nonEmpty.add(seg / 64)
	}
}

func (s *segmentSet) remove(seg int) {
	if !s.words.get(uint32(seg)) {
		return
	}
	s.words.clear(uint32(seg))
	s.size--
	if s.nonEmpty != nil && s.words[seg/64] == 0 {
		s.nonEmpty.remove(seg / 64)
	}
}

// assign adds or removes a segment.
func (s *segmentSet) assign(seg int, member bool) {
	if member {
		s.add(seg)
	} else {
		s.remove(seg)
	}
}

// next returns the lowest member that is at least from, or none.
func (s *segmentSet) next(from int) int {
	word := from / 64
	if word >= len(s.words) {
		return none
	}
	if rest := s.words[word] >> (from % 64); rest != 0 {
		return from + bits.TrailingZeros64(rest)
	}
	if s.nonEmpty == nil {
		return none
	}
	if word = s.nonEmpty.next(word + 1); word == none {
		return none
	}
	return word*64 + bits.TrailingZeros64(s.words[word])
}

// freeList holds the free segments. Those that were written before are used first, because writing
// the allocated blocks of a file is faster.
type freeList struct{ written, unwritten *segmentSet }

func newFreeList(segments int) freeList {
	return freeList{newSegmentSet(segments), newSegmentSet(segments)}
}

func (f *freeList) len() int { return f.written.size + f.unwritten.size }

func (f *freeList) add(seg int, written bool) {
	if written {
		f.written.add(seg)
	} else {
		f.unwritten.add(seg)
	}
}

// take removes and returns the segment to use next. The list must not be empty.
func (f *freeList) take() int {
	set := f.written
	if set.size == 0 {
		set = f.unwritten
	}
	seg := set.next(0)
	set.remove(seg)
	return seg
}
