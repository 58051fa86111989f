package prefetch

import (
	"slices"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// maxSorted bounds the entries of one type that are taken from a page.
const maxSorted = 32 << 10

// inosByOrder has the same inodes in each order that a program may visit them in. An order is nil
// if it is unknown.
type inosByOrder [metacache.Orders][]cfs.Ino

// sortedInos returns the entries of a page that have a file type. If the page is only a part of its
// directory, their neighbors are known in its own order alone.
func sortedInos(page *metacache.Page, typ uint32) (sorted inosByOrder) {
	var entries []cfs.Dirent
	for i := range page.Entries {
		if page.Entries[i].Mode&cfs.ModeType == typ && len(entries) < maxSorted {
			entries = append(entries, page.Entries[i])
		}
	}
	if len(entries) == 0 {
		return sorted
	}
	inos := func() []cfs.Ino {
		out := make([]cfs.Ino, len(entries))
		for i := range entries {
			out[i] = entries[i].Ino
		}
		return out
	}
	sorted[page.After.Order] = inos()
	if !page.IsWhole() {
		return sorted
	}
	for order := range metacache.Order(metacache.Orders) {
		if sorted[order] == nil {
			metacache.SortEntries(entries, order)
			sorted[order] = inos()
		}
	}
	return sorted
}

// count returns the number of inodes.
func (s *inosByOrder) count() (n int) {
	for _, inos := range s {
		n = max(n, len(inos))
	}
	return n
}

// fittingOrder is the order that programs were last seen to follow.
type fittingOrder struct{ order atomic.Uint32 }

func (f *fittingOrder) get() metacache.Order { return metacache.Order(f.order.Load()) }

// choose keeps the current order if it fits or none does, and otherwise switches to one that fits.
func (f *fittingOrder) choose(fits [metacache.Orders]bool) metacache.Order {
	if other := slices.Index(fits[:], true); other >= 0 && !fits[f.get()] {
		f.order.Store(uint32(other))
	}
	return f.get()
}
