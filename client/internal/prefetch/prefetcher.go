package prefetch

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// changingFor is how long another client counts as changing a directory after a recall.
const changingFor = time.Second

// Prefetcher follows the programs of one client. Its zero value is ready, and it is safe for
// concurrent use.
type Prefetcher struct {
	// These have their own locks, or are atomic.
	recent recentLookups
	files  listedFiles
	hits   hitCounters

	mu       sync.Mutex
	dirs     histories
	shuffled shuffledOpens
	walks    walks
	foreign  foreignRemovals
	changes  changeRun
}

// Lookup is a lookup that the leader has answered.
type Lookup struct {
	Dir  cfs.Ino
	Name string
	Attr *cfs.Attr // nil if the name does not exist
	// Foreign is set if another client has the file's exclusive lease.
	Foreign bool
	// Leased is set if this client has the directory's exclusive lease.
	Leased bool
	// MayCache is set if names like this one would stay in the cache without that lease.
	MayCache bool
	Now      int64
}

// Hit records a lookup that the cache has answered.
func (p *Prefetcher) Hit(dir cfs.Ino, name string, a *cfs.Attr) {
	p.hits.count(dir)
	if a.IsRegular() && a.Owner == 0 {
		p.recent.hit(a.Ino, cfs.Link{Dir: dir, Name: name})
	}
}

// Missed records a lookup that the leader has answered, and returns the queries for those that are
// likely to follow.
func (p *Prefetcher) Missed(l Lookup) []*Query {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.dirs.use(l.Dir)
	defer p.resized(h)
	if l.Foreign {
		h.foreignName = l.Name
	}
	names, numbered := h.numbered.miss(l.Name, l.Leased || l.MayCache && l.Now >= h.quietAt)
	if l.Attr != nil && l.Attr.IsRegular() {
		p.recent.missed(l.Attr, cfs.Link{Dir: l.Dir, Name: l.Name}, !numbered)
	}
	switch {
	case len(names) > 0:
		return []*Query{{Kind: Attrs, Dir: l.Dir, After: metacache.Pos{Order: metacache.ByName}, Limit: len(names), Names: names, answered: p.addFiles(h)}}
	case numbered || l.Attr == nil:
		return nil
	}
	return p.missedInOrder(h, l.Name, l.Attr.Ino)
}

// Recalled records that another client changes a directory's entries. Names that were fetched ahead
// would not last there, and the other client would have to wait for their recall.
func (p *Prefetcher) Recalled(dir cfs.Ino, now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h := p.dirs.byDir[dir]; h != nil {
		h.quietAt = now + int64(changingFor)
	}
}

// Listed records a page that a program has listed. It returns the queries for the directories that
// are likely to follow, which the caller sends in the background. Before it returns the page to
// the program, it waits for ready, unless that is nil.
func (p *Prefetcher) Listed(dir cfs.Ino, page *metacache.Page, now int64) (queries []*Query, ready <-chan struct{}) {
	files, subdirs := newFileList(page), sortedInos(page, cfs.ModeDir) // Sorting needs no lock.
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.dirs.use(dir)
	defer p.resized(h)
	if page.IsWhole() {
		p.dropFiles(h, len(h.lists))
	}
	p.addFileList(h, files)
	h.ordered.listed(page)
	h.place.record(page, subdirs)
	if !page.After.IsStart() || !p.visit(h, now) {
		return nil, nil
	}
	if r := p.removalAbove(h, now); r != nil && r.pays() && !p.changes.isPaused(now) {
		return p.sweepFrom(h, r)
	}
	return p.listAhead(h, h.place.visited), nil
}

// Answered records the result of a query, and returns the queries that follow from it. They may be
// sent concurrently.
func (p *Prefetcher) Answered(q *Query, r Result, now int64) []*Query {
	if q.answered == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return q.answered(r, now)
}

// resized charges a history's present size to the budget, and drops the oldest others beyond it.
func (p *Prefetcher) resized(h *history) {
	p.dirs.charge(h)
	for old := p.dirs.evict(h); old != nil; old = p.dirs.evict(h) {
		p.dropFiles(old, len(old.lists))
		p.hits.forget(old)
		p.shuffled.forget(old)
	}
}
