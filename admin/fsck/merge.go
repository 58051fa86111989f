package fsck

import (
	"container/heap"
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// item is an entry of a list: a row of the stripe table, or a shard on a device.
type item struct {
	stripe cfs.StripeID
	isRow  bool
	row    cfs.StripeInfo
	shard  shard
}

// less orders the items of one list.
func (i *item) less(o *item) bool {
	if i.stripe != o.stripe {
		return i.stripe.Less(o.stripe)
	}
	return !i.isRow && i.shard.index < o.shard.index
}

// list is a cursor over a sorted, paged list. It prefetches one page, so it holds at most two.
type list struct {
	pages chan []item
	err   error // set by the producer before it closes pages
	page  []item
	pos   int
	// onError, if set, receives the list's error, and the merge continues without the list.
	onError func(error)
}

// pageFunc returns the page that follows an item, or the first page if after is nil.
type pageFunc func(ctx context.Context, after *item) (page []item, more bool, err error)

// startList starts to fetch a list. The producer runs until the list or ctx ends.
func startList(ctx context.Context, name string, fetch pageFunc, onError func(error)) *list {
	l := &list{pages: make(chan []item), onError: onError}
	go func() {
		defer close(l.pages)
		var last *item
		for more := true; more; {
			var page []item
			page, more, l.err = fetch(ctx, last)
			if l.err == nil {
				l.err = checkOrder(name, last, page, more)
			}
			if l.err != nil || len(page) == 0 {
				return
			}
			last = &page[len(page)-1]
			select {
			case l.pages <- page:
			case <-ctx.Done():
				l.err = cfs.ContextError(ctx, "")
				return
			}
		}
	}()
	return l
}

// checkOrder rejects a page that would make the merge wrong or endless.
func checkOrder(name string, last *item, page []item, more bool) error {
	if more && len(page) == 0 {
		return cfs.Errorf(name, cfs.BadRequest, "empty page before the end of the list")
	}
	for i := range page {
		if last != nil && !last.less(&page[i]) {
			return cfs.Errorf(name, cfs.BadRequest, "stripe %v is listed after %v", page[i].stripe, last.stripe)
		}
		last = &page[i]
	}
	return nil
}

// next advances to the next item, and reports whether there is one.
func (l *list) next() (bool, error) {
	if l.pos++; l.pos < len(l.page) {
		return true, nil
	}
	page, ok := <-l.pages
	if l.page, l.pos = page, 0; ok {
		return true, nil
	}
	if l.err != nil && l.onError != nil {
		l.onError(l.err)
		return false, nil
	}
	return false, l.err
}

func (l *list) item() *item { return &l.page[l.pos] }

// listHeap orders lists by the stripe of their current item.
type listHeap []*list

// Len implements heap.Interface.
func (h listHeap) Len() int { return len(h) }

// Less implements heap.Interface.
func (h listHeap) Less(i, j int) bool { return h[i].item().stripe.Less(h[j].item().stripe) }

// Swap implements heap.Interface.
func (h listHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Push implements heap.Interface.
func (h *listHeap) Push(x any) { *h = append(*h, x.(*list)) }

// Pop implements heap.Interface.
func (h *listHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// merge calls visit for each stripe ID in order, with the items that all lists have for it. The
// observation is valid only during the call.
func merge(lists []*list, visit func(*observation) error) error {
	var h listHeap
	for _, l := range lists {
		if ok, err := l.next(); err != nil {
			return err
		} else if ok {
			h = append(h, l)
		}
	}
	heap.Init(&h)
	var o observation
	for len(h) > 0 {
		o = observation{stripe: h[0].item().stripe, rows: o.rows[:0], shards: o.shards[:0]}
		for len(h) > 0 && h[0].item().stripe == o.stripe {
			if it := h[0].item(); it.isRow {
				o.rows = append(o.rows, it.row)
			} else {
				o.shards = append(o.shards, it.shard)
			}
			switch ok, err := h[0].next(); {
			case err != nil:
				return err
			case ok:
				heap.Fix(&h, 0)
			default:
				heap.Pop(&h)
			}
		}
		if err := visit(&o); err != nil {
			return err
		}
	}
	return nil
}
