package store

import (
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// fillBacklogs holds the stripes that a device's fills have listed and not yet stored.
//
// The delete feed names a stripe once. A copy that arrives later stays until the next reclaim, and
// after a restart nothing explains it to the reclaim guard. So the backlogs note which stripes
// are freed, and those are not stored. The zero value is ready for use.
type fillBacklogs struct {
	mu     sync.Mutex
	byFill map[*fill]fillBacklog
}

// fillBacklog says for each listed stripe whether it has been freed.
type fillBacklog map[cfs.StripeID]bool

// add records a page of stripes, until they are taken or the fill ends.
func (b *fillBacklogs) add(f *fill, page []cfs.StripeInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byFill == nil {
		b.byFill = map[*fill]fillBacklog{}
	}
	if b.byFill[f] == nil {
		b.byFill[f] = fillBacklog{}
	}
	for i := range page {
		b.byFill[f][page[i].Stripe] = false
	}
}

// take removes a stripe from a fill's backlog, and reports whether it has been freed.
func (b *fillBacklogs) take(f *fill, stripe cfs.StripeID) (freed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	freed = b.byFill[f][stripe]
	delete(b.byFill[f], stripe)
	return freed
}

// free notes freed stripes in the backlogs that have them.
func (b *fillBacklogs) free(stripes []cfs.StripeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, backlog := range b.byFill {
		for _, stripe := range stripes {
			if _, listed := backlog[stripe]; listed {
				backlog[stripe] = true
			}
		}
	}
}

// end drops a fill's backlog.
func (b *fillBacklogs) end(f *fill) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.byFill, f)
}
