package bufpool

import (
	"slices"
	"sort"
)

// span is a range of a pool's addresses.
type span struct{ addr, size int }

func (s span) end() int { return s.addr + s.size }

// freeList has the unused spans in the order of their addresses. No two are adjacent.
type freeList []span

// take removes size bytes from the first span that has as many.
func (l *freeList) take(size int) (taken span, ok bool) {
	for i, s := range *l {
		switch {
		case s.size < size:
			continue
		case s.size == size:
			*l = slices.Delete(*l, i, i+1)
		default:
			(*l)[i] = span{s.addr + size, s.size - size}
		}
		return span{s.addr, size}, true
	}
	return span{}, false
}

// add inserts a span, and joins it with its neighbors. It panics if a part of it is free already,
// because two buffers would then share their memory.
func (l *freeList) add(s span) {
	list := *l
	from := sort.Search(len(list), func(i int) bool { return list[i].end() > s.addr })
	to := from
	if to < len(list) && list[to].addr < s.end() {
		panic("bufpool: a buffer was freed twice")
	}
	if to < len(list) && list[to].addr == s.end() {
		s.size += list[to].size
		to++
	}
	if from > 0 && list[from-1].end() == s.addr {
		from--
		s = span{list[from].addr, list[from].size + s.size}
	}
	*l = slices.Replace(list, from, to, s)
}
