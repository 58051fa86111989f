package node

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// feedWait is how long the leader may hold a query while it has no freed stripe for this node.
	// It is well below attemptTimeout.
	feedWait = 400 * time.Millisecond
	// feedSoon is the pause between queries while stripes are being freed. The leader promises their
	// space to writers at once, so the devices must not lag far behind. The pause grows to feedRest
	// while there are none.
	feedSoon = 25 * time.Millisecond
	feedRest = 600 * time.Millisecond
	// feedBatch bounds the stripes of one answer.
	feedBatch = 1024
)

// feed follows the ordered feed of stripes that nothing references any more. Each device has a
// position, up to which it has deleted everything. That starts at what the device has stored, or
// what the cluster has recorded for a new device. Heartbeats report the stored position, so that
// the leader can drop rows. A crash makes a device forget later deletes, and it repeats them.
type feed struct {
	mu  sync.Mutex
	pos map[cfs.DeviceID]uint64

	subscribed uint64 // the ID of the subscription that the leader has; used only by followFeed
}

func newFeed(stored map[cfs.DeviceID]uint64) *feed { return &feed{pos: stored} }

// add follows the feed for another device, from the position that it has stored.
func (f *feed) add(id cfs.DeviceID, stored uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pos[id] = stored
}

// remove leaves a device out from now on.
func (f *feed) remove(id cfs.DeviceID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.pos, id)
}

// adopt takes over the positions that the cluster has recorded, where they are ahead. It returns the
// positions, or nil unless the cluster knows all of the devices.
func (f *feed) adopt(m *cfs.Map) map[cfs.DeviceID]uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	known := 0
	for i := range m.Devices {
		d := &m.Devices[i]
		if old, ours := f.pos[d.ID]; ours {
			f.pos[d.ID] = max(old, d.FeedPos)
			known++
		}
	}
	if known < len(f.pos) {
		return nil
	}
	return maps.Clone(f.pos)
}

func (f *feed) advance(id cfs.DeviceID, pos uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if old, ours := f.pos[id]; ours {
		f.pos[id] = max(old, pos)
	}
}

// followFeed deletes the shards of freed stripes until ctx ends.
func (n *Node) followFeed(ctx context.Context) {
	for pause := feedRest; ctx.Err() == nil; {
		a, err := n.feedOnce(ctx)
		if err != nil && ctx.Err() == nil {
			n.log.Debug("cannot follow the delete feed; will retry", "err", err)
		}
		if pause = min(pause+pause/2, feedRest); a != nil && len(a.Freed) > 0 {
			pause = feedSoon
		}
		if a == nil || !a.More {
			ctxtime.Sleep(ctx, pause)
		}
	}
}

// feedOnce applies one answer of the feed, and returns it. It does nothing before the cluster knows
// all of the node's devices.
func (n *Node) feedOnce(ctx context.Context) (*cfs.Answer, error) {
	// The positions come first: a device joins the feed after the store has counted its groups.
	asked := n.feed.adopt(n.raft.Map())
	if len(asked) == 0 {
		return nil, nil
	}
	least := uint64(math.MaxUint64)
	for _, pos := range asked {
		least = min(least, pos)
	}
	a, err := n.queryFeed(ctx, least)
	if err != nil || a.Next.End <= least {
		return a, err
	}
	m, err := n.leaderMap(ctx)
	if err != nil {
		return nil, err
	}
	positions := n.feed.adopt(m)
	devices := slices.DeleteFunc(slices.Sorted(maps.Keys(asked)), func(id cfs.DeviceID) bool { return positions[id] >= a.Next.End })
	for _, id := range devices {
		if err := n.checkRegistered(m, id); err != nil || positions == nil {
			return nil, err
		}
	}
	for _, id := range devices {
		if err := n.store.ApplyFeed(id, positions[id], a.Freed, a.Next.Off, a.Next.End); err != nil {
			return nil, err
		}
		n.feed.advance(id, a.Next.End)
	}
	return a, nil
}

// queryFeed lists the freed stripes after a position of which this node may have shards. The answer
// is complete from Next.Off to Next.End, which are zero if it must be repeated.
func (n *Node) queryFeed(ctx context.Context, after uint64) (*cfs.Answer, error) {
	s := cfs.Subscription{ID: n.store.GroupsGeneration()}
	if s.Listed = s.ID != n.feed.subscribed; s.Listed {
		if s.Groups = n.store.Groups(); len(s.Groups) > cfs.MaxSubscribed {
			s = cfs.Subscription{} // The node reads the whole feed.
		}
	}
	a, err := n.ask(ctx, &cfs.Query{Kind: cfs.QueryFeed, Off: after, Limit: feedBatch, Subscription: s, WaitMS: uint32(feedWait.Milliseconds())})
	if n.feed.subscribed = 0; err != nil {
		return nil, err
	}
	switch {
	case a.Kind == cfs.Stale: // The leader has changed.
		return &cfs.Answer{More: !s.Listed}, nil
	case a.Kind != cfs.KindOK:
		return nil, cfs.E("delete feed", a.Kind, nil)
	case s.ID != 0 && s.ID != n.store.GroupsGeneration(): // A stripe of a new group may have been freed.
		return &cfs.Answer{More: true}, nil
	case a.Next.End == 0 && len(a.Freed) > 0: // A leader of release 0.3.0 lists all stripes.
		a.Next = cfs.Window{Off: a.Freed[0].Pos, End: a.Freed[len(a.Freed)-1].Pos}
	}
	n.feed.subscribed = s.ID
	return a, nil
}
