package client

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// A program may visit listed entries in any order. The predictors in this file follow each order
// separately, and prefetch in the one that was last seen to fit.

// entriesOfType returns the entries of p that have a file type, in an order. It returns false if p
// is only part of its directory and in another order, because the entries' neighbors are then
// unknown.
func entriesOfType(p *metacache.Page, typ uint32, order metacache.Order) ([]cfs.Dirent, bool) {
	if order != p.After.Order && !p.IsWhole() {
		return nil, false
	}
	var entries []cfs.Dirent
	for i := range p.Entries {
		if p.Entries[i].Mode&cfs.ModeType == typ {
			if entries = append(entries, p.Entries[i]); len(entries) == maxFollowed {
				break
			}
		}
	}
	if order != p.After.Order {
		metacache.SortEntries(entries, order)
	}
	return entries, true
}

// openAhead predicts which files are opened next.
type openAhead struct {
	by    [metacache.Orders]followers
	order atomic.Uint32 // the order that fits
}

// listed records the files of a page.
func (o *openAhead) listed(p *metacache.Page) {
	for order := range o.by {
		if files, ok := entriesOfType(p, cfs.ModeRegular, metacache.Order(order)); ok {
			o.by[order].listed(files)
		}
	}
}

// withListing returns how many files to open together with the listing of a directory.
func (o *openAhead) withListing() uint32 { return o.by[o.order.Load()].listing() }

// next returns the files that are likely to be read after i.
func (o *openAhead) next(i cfs.Ino) []cfs.Ino { return o.by[o.order.Load()].next(i) }

// around returns the other files that were listed with i, starting with those that follow it.
func (o *openAhead) around(i cfs.Ino) (files []cfs.Ino, listed bool) {
	for k := range o.by {
		f := &o.by[(int(o.order.Load())+k)%len(o.by)]
		f.mu.Lock()
		p, ok := f.at.Peek(i)
		f.mu.Unlock()
		if ok {
			after := p.list.files[p.at+1:]
			before := p.list.files[max(0, p.at-dirPage):p.at]
			return slices.Concat(after[:min(len(after), dirPage)], before), true
		}
	}
	return nil, false
}

// opening records that i is being opened, and returns the files to open with it.
func (o *openAhead) opening(i cfs.Ino) []cfs.Ino {
	var next [metacache.Orders][]cfs.Ino
	var fits [metacache.Orders]bool
	for order := range o.by {
		next[order] = o.by[order].after(i)
		fits[order] = o.by[order].follows(i)
	}
	return next[choose(&o.order, fits)]
}

// choose keeps the current order if it fits or none does, and otherwise switches to one that fits.
func choose(current *atomic.Uint32, fits [metacache.Orders]bool) metacache.Order {
	order := current.Load()
	if other := slices.Index(fits[:], true); !fits[order] && other >= 0 {
		order = uint32(other)
		current.Store(order)
	}
	return metacache.Order(order)
}

// follows reports whether i was listed, and files are being opened in the listed order.
func (f *followers) follows(i cfs.Ino) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, listed := f.at.Peek(i)
	return listed && f.many > 0
}

// maxLookupCredit is how many lookups in a row may open a file in vain.
const maxLookupCredit = 32

// lookupOpens predicts whether a lookup is followed by an open for reading, as in a shuffled pass
// over a data set. One query then serves both. It says yes while that holds for over half of the
// files.
type lookupOpens struct {
	credit atomic.Int32
	recent [256]atomic.Uint64 // files that the leader has looked up, by hash
}

func (p *lookupOpens) slot(i cfs.Ino) *atomic.Uint64 { return &p.recent[metacache.HashIno(i)>>56] }

// predict returns the value of Query.OpenListed for a lookup.
func (p *lookupOpens) predict() uint32 {
	if p.credit.Load() > 0 {
		return 1
	}
	return 0
}

// found records the result of a lookup.
func (p *lookupOpens) found(a *cfs.Attr) {
	if !a.IsRegular() {
		return
	}
	if p.slot(a.Ino).Store(uint64(a.Ino)); p.credit.Load() > 0 {
		p.credit.Add(-1)
	}
}

// opened records an open for reading.
func (p *lookupOpens) opened(i cfs.Ino) {
	if p.slot(i).CompareAndSwap(uint64(i), 0) && p.credit.Load() < maxLookupCredit {
		p.credit.Add(2)
	}
}

// dirAhead predicts which directories a walk of a tree lists next.
type dirAhead struct {
	by    [metacache.Orders]walks
	order atomic.Uint32 // the order that fits
}

// await waits while a directory is being prefetched, or until ctx ends.
func (d *dirAhead) await(ctx context.Context, dir cfs.Ino) {
	for order := range d.by {
		d.by[order].begin(ctx, dir)
	}
}

// prefetchDirs records the first page of a directory. If the listing was predicted, it starts to
// prefetch the directories that follow.
func (c *Client) prefetchDirs(dir cfs.Ino, p *metacache.Page) {
	var first [metacache.Orders]cfs.Ino
	var turn [metacache.Orders]uint64
	var fits [metacache.Orders]bool
	for order := range c.dirAhead.by {
		dirs, _ := entriesOfType(p, cfs.ModeDir, metacache.Order(order))
		first[order], turn[order] = c.dirAhead.by[order].listed(dir, dirs)
		fits[order] = turn[order] != 0
	}
	if order := choose(&c.dirAhead.order, fits); fits[order] {
		c.wg.Go(func() { c.walk(order, turn[order], dir, first[order]) })
	}
}

// walk lists into the cache the directories that follow dir, whose first subdirectory is first.
func (c *Client) walk(order metacache.Order, turn uint64, dir, first cfs.Ino) {
	w := &c.dirAhead.by[order]
	start := metacache.Pos{Order: metacache.ByName}
	if order == metacache.ByCookie {
		start.Order = metacache.ByCookie
	}
	for next := w.next(turn, dir, first); next != 0; next = w.next(turn, dir, first) {
		var dirs []cfs.Dirent
		p, err := c.readPage(c.ctx, next, start, c.foreignRemovals.firstPageMode(c.leases.Now()))
		if err == nil {
			dirs, _ = entriesOfType(p, cfs.ModeDir, order)
		}
		w.end(next, dirs)
		if err != nil || !c.inodes.holdsLease(next) && !c.local.hasListing(next) {
			c.log.Debug("directory prefetch stopped", "ino", uint64(next), "err", err)
			return
		}
	}
}
