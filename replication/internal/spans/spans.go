// Package spans maps ranges of a file to values.
package spans

import (
	"iter"
	"slices"
	"sort"
)

// Span is the range [Off, End) and its value.
type Span[T any] struct {
	Off, End uint64
	Value    T
}

// Map holds spans that do not overlap, by offset. The zero Map is empty.
type Map[T any] []Span[T]

// find returns the first span that ends after an offset.
func (m Map[T]) find(off uint64) int {
	return sort.Search(len(m), func(i int) bool { return m[i].End > off })
}

// Set gives a range a value.
func (m *Map[T]) Set(off, end uint64, v T) { m.replace(off, end, Span[T]{off, end, v}) }

// Clear removes a range.
func (m *Map[T]) Clear(off, end uint64) { m.replace(off, end) }

func (m *Map[T]) replace(off, end uint64, with ...Span[T]) {
	if off >= end {
		return
	}
	all := *m
	first, last := all.find(off), all.find(end)
	if first < len(all) && all[first].Off < off {
		with = slices.Insert(with, 0, Span[T]{all[first].Off, off, all[first].Value})
	}
	if last < len(all) {
		all[last].Off = max(all[last].Off, end)
	}
	*m = slices.Replace(all, first, last, with...)
}

// Cover yields consecutive spans that cover a range exactly. Those without a value have the zero T.
func (m Map[T]) Cover(off, end uint64) iter.Seq[Span[T]] {
	return func(yield func(Span[T]) bool) {
		for at, rest := off, m[m.find(off):]; at < end; {
			next := Span[T]{Off: at, End: end}
			if len(rest) > 0 && rest[0].Off <= at {
				next.End, next.Value, rest = min(end, rest[0].End), rest[0].Value, rest[1:]
			} else if len(rest) > 0 {
				next.End = min(end, rest[0].Off)
			}
			if at = next.End; !yield(next) {
				return
			}
		}
	}
}
