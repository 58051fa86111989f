package prefetch

import (
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// maxLookupCredit is how many lookups in a row may open a file in vain.
const maxLookupCredit = 32

// recentLookups connects a later event, which has only an inode number, with the lookup that found
// the file. A slot is chosen by hash, and forgets its file when another takes it.
type recentLookups struct {
	slots [1024]recentSlot
	// credit is positive while more than half of the files that the leader looks up are then opened.
	credit atomic.Int32
}

type recentSlot struct {
	mu   sync.Mutex
	file recentFile
}

type recentFile struct {
	ino  cfs.Ino
	link cfs.Link // zero if the file had an exclusive lease
	// unopened is set from a lookup at the leader until the next open.
	unopened bool
	// shuffled is set if the next open counts for shuffledOpens, and missed if the lookup was a miss.
	shuffled, missed bool
}

// update calls change with a file's record, which is empty but for ino if the file is unknown.
func (r *recentLookups) update(i cfs.Ino, change func(*recentFile)) {
	s := &r.slots[metacache.HashIno(i)>>54]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file.ino != i {
		s.file = recentFile{ino: i}
	}
	change(&s.file)
}

func (r *recentLookups) hit(i cfs.Ino, l cfs.Link) {
	r.update(i, func(f *recentFile) { f.link, f.shuffled, f.missed = l, true, false })
}

// missed records a lookup at the leader. shuffled is false if another strategy has predicted it.
func (r *recentLookups) missed(a *cfs.Attr, l cfs.Link, shuffled bool) {
	r.update(a.Ino, func(f *recentFile) {
		f.unopened = true
		if a.Owner == 0 {
			f.link, f.shuffled, f.missed = l, shuffled, true
		}
	})
	if r.credit.Load() > 0 {
		r.credit.Add(-1)
	}
}

// opened records an open for reading, and returns the file's record from before it.
func (r *recentLookups) opened(i cfs.Ino) (was recentFile) {
	r.update(i, func(f *recentFile) {
		was = *f
		f.unopened, f.shuffled = false, false
	})
	if was.unopened && r.credit.Load() < maxLookupCredit {
		r.credit.Add(2)
	}
	return was
}

// LookupsOpen reports whether a lookup should also open its file, as in a shuffled pass over a data
// set. One query then serves both.
func (p *Prefetcher) LookupsOpen() bool { return p.recent.credit.Load() > 0 }

// NameOf returns the name by which a file was recently looked up.
func (p *Prefetcher) NameOf(i cfs.Ino) (l cfs.Link, known bool) {
	p.recent.update(i, func(f *recentFile) { l = f.link })
	return l, l.Dir != 0
}
