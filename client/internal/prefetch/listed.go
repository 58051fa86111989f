package prefetch

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// maxDirFiles bounds the listed files that one history keeps.
	maxDirFiles = 32 << 10
	// firstOpenWindow is the number of files that are opened ahead once two were opened in order.
	firstOpenWindow = 16
	// maxReordering is how far from its turn an open may come, because several threads may read a
	// directory together.
	maxReordering = 8
	// maxUnread is how many directories in a row may be listed without an open, before listings stop
	// opening their first files.
	maxUnread = 8
)

// fileList is the files of one page.
type fileList struct {
	files inosByOrder
	next  [metacache.Orders]atomic.Int32 // the file whose turn it is
}

// newFileList returns nil if the page has no files.
func newFileList(page *metacache.Page) *fileList {
	files := sortedInos(page, cfs.ModeRegular)
	if files.count() == 0 {
		return nil
	}
	return &fileList{files: files}
}

// filePlace is a file's position in the newest list that has it in an order.
type filePlace struct {
	list *fileList // nil if there is none
	at   int
}

type filePlaces [metacache.Orders]filePlace

// listedFiles predicts the opens of a program that follows a listing. Concurrent opens may lose an
// update of a window or of a list's turn, which costs at most a misprediction.
type listedFiles struct {
	shards [64]fileShard
	order  fittingOrder
	// window is the number of files to open ahead. It doubles with each open in order, and an open
	// elsewhere resets it.
	window [metacache.Orders]atomic.Int32
	// unread counts the lists since the last open of a listed file.
	unread [metacache.Orders]atomic.Int32
}

type fileShard struct {
	mu     sync.Mutex
	places map[cfs.Ino]filePlaces
}

func (f *listedFiles) shard(i cfs.Ino) *fileShard { return &f.shards[metacache.HashIno(i)>>58] }

func (f *listedFiles) find(i cfs.Ino) filePlaces {
	s := f.shard(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.places[i]
}

func (f *listedFiles) update(i cfs.Ino, change func(*filePlaces)) {
	s := f.shard(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	places := s.places[i]
	change(&places)
	if places == (filePlaces{}) {
		delete(s.places, i)
		return
	}
	if s.places == nil {
		s.places = map[cfs.Ino]filePlaces{}
	}
	s.places[i] = places
}

func (f *listedFiles) add(l *fileList) {
	for order, files := range l.files {
		if len(files) > 0 && f.unread[order].Load() <= maxUnread {
			f.unread[order].Add(1)
		}
		for at, i := range files {
			f.update(i, func(places *filePlaces) { places[order] = filePlace{l, at} })
		}
	}
}

func (f *listedFiles) remove(l *fileList) {
	// Every known order has all of the files.
	known := slices.IndexFunc(l.files[:], func(files []cfs.Ino) bool { return files != nil })
	for _, i := range l.files[known] {
		f.update(i, func(places *filePlaces) {
			for order := range places {
				if places[order].list == l {
					places[order] = filePlace{}
				}
			}
		})
	}
}

// advance records an open at a place, and returns the files that follow the list's turn.
func (f *listedFiles) advance(order metacache.Order, p filePlace) []cfs.Ino {
	window, turn := &f.window[order], &p.list.next[order]
	next := int(turn.Load())
	switch distance := p.at - next; {
	case distance > maxReordering || distance < -maxReordering:
		window.Store(0)
		next = p.at + 1
	case next > 0:
		window.Store(min(max(2*window.Load(), firstOpenWindow), cfs.MaxAhead))
		next = max(next, p.at+1)
	default: // The first open of a list keeps the window of the previous one.
		next = p.at + 1
	}
	turn.Store(int32(next))
	f.unread[order].Store(0)
	return f.from(order, p.list, next)
}

func (f *listedFiles) from(order metacache.Order, l *fileList, at int) []cfs.Ino {
	files := l.files[order][at:]
	return files[:min(len(files), int(f.window[order].Load()))]
}

// addFileList adds a list, which may be nil, to a history and to the index.
func (p *Prefetcher) addFileList(h *history, l *fileList) {
	if l == nil || h.isEvicted() {
		return
	}
	p.files.add(l)
	h.lists = append(h.lists, l)
	h.files += l.files.count()
	for h.files > maxDirFiles {
		p.dropFiles(h, 1)
	}
}

// addFiles returns a Query.answered that records the files of the page.
func (p *Prefetcher) addFiles(h *history) func(Result, int64) []*Query {
	return func(r Result, _ int64) []*Query {
		if r.Page != nil {
			p.addFileList(h, newFileList(r.Page))
			p.resized(h)
		}
		return nil
	}
}

// dropFiles removes a history's n oldest lists.
func (p *Prefetcher) dropFiles(h *history, n int) {
	for _, l := range h.lists[:n] {
		p.files.remove(l)
		h.files -= l.files.count()
	}
	h.lists = slices.Delete(h.lists, 0, n)
}

// Read records a page that the client has read for its own needs, so that Neighbors knows its
// files.
func (p *Prefetcher) Read(dir cfs.Ino, page *metacache.Page) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addFiles(p.dirs.use(dir))(Result{Page: page}, 0)
}

// Opening records that a file is being opened, and returns the files to open with it. The caller
// must not modify them.
func (p *Prefetcher) Opening(i cfs.Ino) []cfs.Ino {
	var next inosByOrder
	var fits [metacache.Orders]bool
	for order, place := range p.files.find(i) {
		if place.list != nil {
			next[order] = p.files.advance(metacache.Order(order), place)
			fits[order] = p.files.window[order].Load() > 0
		}
	}
	return next[p.files.order.choose(fits)]
}

// Following returns the files that are likely to be read after i. The caller must not modify them.
func (p *Prefetcher) Following(i cfs.Ino) []cfs.Ino {
	order := p.files.order.get()
	place := p.files.find(i)[order]
	if place.list == nil {
		return nil
	}
	return p.files.from(order, place.list, place.at+1)
}

// OpensPerListing returns how many files to open together with the listing of a directory.
func (p *Prefetcher) OpensPerListing() int {
	order := p.files.order.get()
	if p.files.unread[order].Load() > maxUnread {
		return 0
	}
	return int(p.files.window[order].Load())
}

// Neighbors returns the other files that were listed with i, starting with those that follow it.
func (p *Prefetcher) Neighbors(i cfs.Ino) (files []cfs.Ino, listed bool) {
	places, first := p.files.find(i), int(p.files.order.get())
	for k := range places {
		order := (first + k) % len(places)
		if place := places[order]; place.list != nil {
			all := place.list.files[order]
			after, before := all[place.at+1:], all[max(0, place.at-PageEntries):place.at]
			return slices.Concat(after[:min(len(after), PageEntries)], before), true
		}
	}
	return nil, false
}
