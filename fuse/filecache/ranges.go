package filecache

import (
	"iter"
	"slices"
	"sort"
)

// span is the byte range [start, end).
type span struct{ start, end uint64 }

// ranges is a set of bytes. Its spans are sorted, and neither overlap nor touch.
type ranges []span

// touching returns the index range of the spans that overlap or touch s.
func (r ranges) touching(s span) (from, to int) {
	from = sort.Search(len(r), func(i int) bool { return r[i].end >= s.start })
	to = sort.Search(len(r), func(i int) bool { return r[i].start > s.end })
	return from, to
}

// accepts reports whether adding s keeps the set within maxRanges.
func (r ranges) accepts(s span) bool {
	from, to := r.touching(s)
	return from < to || len(r) < maxRanges
}

// gaps returns the parts of s that are not in the set.
func (r ranges) gaps(s span) iter.Seq[span] {
	return func(yield func(span) bool) {
		at := s.start
		from, to := r.touching(s)
		for _, have := range r[from:to] {
			if at < have.start && !yield(span{at, have.start}) {
				return
			}
			at = have.end
		}
		if at < s.end {
			yield(span{at, s.end})
		}
	}
}

// add adds s, which must not be empty, and returns the span that contains it afterwards.
func (r *ranges) add(s span) span {
	from, to := r.touching(s)
	if from < to {
		s = span{min(s.start, (*r)[from].start), max(s.end, (*r)[to-1].end)}
	}
	*r = slices.Replace(*r, from, to, s)
	return s
}

// firstGap returns the first span below size that is not in the set. It is empty if there is none.
func (r ranges) firstGap(size uint64) span {
	gap := span{0, size}
	if len(r) > 0 && r[0].start == 0 {
		gap.start, r = r[0].end, r[1:]
	}
	if len(r) > 0 {
		gap.end = r[0].start
	}
	return gap
}
