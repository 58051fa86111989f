package prefetch

import (
	"container/list"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// budgetBytes bounds the memory of all histories. It holds two directories of the 100,000 entries
	// that GNU tools sort at a time.
	budgetBytes = 16 << 20
	// These estimate what a history and its parts take.
	historyBytes  = 512
	fileBytes     = 112 // in a fileList and in listedFiles
	subdirBytes   = 24
	hintBytes     = 40
	sequenceBytes = 96
)

// history is what the strategies know about one directory. Prefetcher.mu guards all but hits.
type history struct {
	dir  cfs.Ino
	hits atomic.Int64 // lookups that the cache has answered since the last ordered prefetch

	ordered  orderedLookups
	numbered numberedLookups
	shuffled shuffledDir
	place    treePlace
	swept    sweptDir

	lists []*fileList // oldest first
	files int         // in lists

	quietAt     int64  // when another client's last change of the entries stops counting
	foreignName string // the last file that was found under another client's lease
	recalledAt  int64  // when the leases of its files were last recalled together, or 0

	element *list.Element // in histories.recent, or nil once it is evicted
	charged int
}

func (h *history) bytes() int {
	return historyBytes + h.files*fileBytes + h.place.subdirs.count()*subdirBytes + cap(h.ordered.hints)*hintBytes +
		(len(h.numbered.sequences)+len(h.numbered.recent))*sequenceBytes
}

// histories holds the histories within their budget.
type histories struct {
	byDir  map[cfs.Ino]*history
	recent list.List // of *history; the most recently used is first
	bytes  int
}

// find returns a directory's history, or nil. That counts as a use.
func (hs *histories) find(dir cfs.Ino) *history {
	h := hs.byDir[dir]
	if h != nil {
		hs.recent.MoveToFront(h.element)
	}
	return h
}

// use is find, but starts a history if there is none.
func (hs *histories) use(dir cfs.Ino) *history {
	if h := hs.find(dir); h != nil {
		return h
	}
	if hs.byDir == nil {
		hs.byDir = map[cfs.Ino]*history{}
	}
	h := &history{dir: dir}
	h.element = hs.recent.PushFront(h)
	hs.byDir[dir] = h
	hs.charge(h)
	return h
}

// isEvicted reports whether h is no longer in the budget. A query in flight may still refer to it.
func (h *history) isEvicted() bool { return h.element == nil }

func (hs *histories) charge(h *history) {
	if !h.isEvicted() {
		hs.bytes += h.bytes() - h.charged
		h.charged = h.bytes()
	}
}

// evict removes and returns the oldest history while the budget is exceeded, unless that is keep.
func (hs *histories) evict(keep *history) *history {
	if hs.bytes <= budgetBytes {
		return nil
	}
	h := hs.recent.Back().Value.(*history)
	if h == keep {
		return nil
	}
	hs.recent.Remove(h.element)
	delete(hs.byDir, h.dir)
	hs.bytes -= h.charged
	h.element = nil
	return h
}
