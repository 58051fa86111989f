// Package deletefeed gives each server the part of the delete feed that concerns it.
//
// A freed stripe has shards on a few servers, however large the cluster is. Each server subscribes
// to the groups of which it has shards, and waits for entries. The [Router] reads every new row
// once and queues it for the subscribers of its group. A server that is behind its queue reads the
// rows from the state instead.
//
// The server chooses the groups, not the map: a device that was away still has the shards of slots
// that have moved since.
package deletefeed

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// maxQueued bounds the entries that are queued for one server.
	maxQueued = 16 << 10
	// maxWait bounds the wait of one query.
	maxWait = 10 * time.Second
)

// State is the replicated state.
type State interface {
	View(func(fsm.Reader) error) error
}

// Router routes the delete feed during one term. It is safe for concurrent use.
type Router struct {
	state State
	grown chan struct{}

	mu      sync.Mutex
	routed  uint64 // the position of the last row that was routed
	servers map[cfs.NodeID]*subscriber
	byGroup map[cfs.PGID][]*subscriber
}

// subscriber is guarded by Router.mu. Its id and groups never change.
type subscriber struct {
	id      uint64
	groups  []cfs.PGID  // sorted
	after   uint64      // queue has every entry after this position
	queue   []cfs.Freed // in order
	changed notify.Notifier
}

// New returns a Router without subscribers.
func New(state State) *Router {
	return &Router{state: state, grown: make(chan struct{}, 1), servers: map[cfs.NodeID]*subscriber{}, byGroup: map[cfs.PGID][]*subscriber{}}
}

// Grown notifies the router of new rows in the feed. It never blocks.
func (r *Router) Grown() {
	select {
	case r.grown <- struct{}{}:
	default:
	}
}

// Run routes new rows until ctx ends.
func (r *Router) Run(ctx context.Context) {
	for {
		select {
		case <-r.grown:
			for r.routePage() && ctx.Err() == nil {
			}
		case <-ctx.Done():
			return
		}
	}
}

func (r *Router) read(q *cfs.Query, wanted func(cfs.PGID) bool) (a *cfs.Answer, err error) {
	err = r.state.View(func(v fsm.Reader) error {
		a, err = fsm.ReadFeed(v, q, wanted)
		return err
	})
	return a, err
}

// routePage queues the next rows, and reports whether there are more.
func (r *Router) routePage() (more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.servers) == 0 {
		return false
	}
	a, err := r.read(&cfs.Query{Off: r.routed}, func(cfs.PGID) bool { return true })
	if err != nil || a.Next.Off > r.routed+1 {
		// The servers subscribe again, and then find the error or the gap in the state.
		for id := range r.servers {
			r.unsubscribe(id)
		}
		return false
	}
	for _, f := range a.Freed {
		for _, s := range r.byGroup[f.PG] {
			if len(s.queue) == maxQueued {
				s.after, s.queue = f.Pos-1, nil
			}
			s.queue = append(s.queue, f)
			s.changed.Notify()
		}
	}
	r.routed = a.Next.End
	return a.More
}

func (r *Router) unsubscribe(server cfs.NodeID) {
	s := r.servers[server]
	if s == nil {
		return
	}
	for _, pg := range s.groups {
		if r.byGroup[pg] = slices.DeleteFunc(r.byGroup[pg], func(o *subscriber) bool { return o == s }); len(r.byGroup[pg]) == 0 {
			delete(r.byGroup, pg)
		}
	}
	delete(r.servers, server)
	s.changed.Notify()
}

// subscribe replaces the subscription of a server.
func (r *Router) subscribe(server cfs.NodeID, to cfs.Subscription) error {
	s := &subscriber{id: to.ID, groups: slices.Compact(slices.Sorted(slices.Values(to.Groups)))}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.servers) == 0 { // Routing starts at the end of the feed.
		a, err := r.read(&cfs.Query{Off: ^uint64(0)}, nil)
		if err != nil {
			return err
		}
		r.routed = a.Next.End
	}
	r.unsubscribe(server)
	s.after, r.servers[server] = r.routed, s
	for _, pg := range s.groups {
		r.byGroup[pg] = append(r.byGroup[pg], s)
	}
	return nil
}

// Read answers a server's cfs.QueryFeed that has a Subscription.
func (r *Router) Read(ctx context.Context, server cfs.NodeID, q *cfs.Query) (*cfs.Answer, error) {
	if q.Subscription.Listed {
		if err := r.subscribe(server, q.Subscription); err != nil {
			return nil, err
		}
	}
	a, s, changed := r.take(server, q)
	if a != nil && a.Kind == cfs.KindOK && len(a.Freed) == 0 && q.WaitMS > 0 {
		timeout := time.NewTimer(min(time.Duration(q.WaitMS)*time.Millisecond, maxWait))
		defer timeout.Stop()
		select {
		case <-changed:
		case <-timeout.C:
		case <-ctx.Done():
		}
		a, s, _ = r.take(server, q)
	}
	if a != nil {
		return a, nil
	}
	return r.read(q, func(pg cfs.PGID) bool {
		_, ok := slices.BinarySearch(s.groups, pg)
		return ok
	})
}

// take answers a query from the server's queue. The answer is nil if the queue starts too late.
func (r *Router) take(server cfs.NodeID, q *cfs.Query) (_ *cfs.Answer, _ *subscriber, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.servers[server]
	if s == nil || s.id != q.Subscription.ID {
		return &cfs.Answer{Kind: cfs.Stale}, nil, nil
	}
	if q.Off < s.after {
		return nil, s, nil
	}
	for len(s.queue) > 0 && s.queue[0].Pos <= q.Off {
		s.after, s.queue = s.queue[0].Pos, s.queue[1:]
	}
	limit := fsm.MaxListing
	if q.Limit > 0 {
		limit = min(limit, int(q.Limit))
	}
	a := &cfs.Answer{Freed: slices.Clone(s.queue[:min(limit, len(s.queue))]), Next: cfs.Window{Off: s.after + 1, End: r.routed}}
	if a.More = len(s.queue) > limit; a.More {
		a.Next.End = s.queue[limit].Pos - 1
	}
	return a, s, s.changed.Next()
}
