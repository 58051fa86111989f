package stripeio

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// probeTimeout is how long a probe may make no progress.
	probeTimeout = 2 * time.Second
	// probePause is the time between two probes of a node.
	probePause = 250 * time.Millisecond
	// probeBytes exceeds a jumbo frame, because a link with a wrong MTU still passes small packets.
	probeBytes = 10 << 10
)

// links tracks the nodes that this client cannot reach, whatever the map says of them. Such a node
// gets only probes, so that no read or write has to time out to find that it is still unreachable.
type links struct {
	mu sync.Mutex
	// suspects are being probed. The value is true once a probe has failed.
	suspects map[cfs.NodeID]bool
	n        atomic.Int32 // len(suspects), so that an empty set needs no lock
}

func (l *links) update(fn func(suspects map[cfs.NodeID]bool)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn(l.suspects)
	l.n.Store(int32(len(l.suspects)))
}

func (l *links) suspected(id cfs.NodeID) (found bool) {
	if l.n.Load() > 0 {
		l.update(func(suspects map[cfs.NodeID]bool) { _, found = suspects[id] })
	}
	return found
}

// Unreachable returns the nodes that this client has failed to reach, for the leader to plan groups
// without them.
func (c *Client) Unreachable() (nodes []uint32) {
	c.links.update(func(suspects map[cfs.NodeID]bool) {
		for id, confirmed := range suspects {
			if confirmed {
				nodes = append(nodes, uint32(id))
			}
		}
	})
	slices.Sort(nodes)
	return nodes
}

// Suspect avoids a node until it answers a probe.
func (c *Client) Suspect(id cfs.NodeID) {
	c.links.update(func(suspects map[cfs.NodeID]bool) {
		if _, probing := suspects[id]; !probing && c.ctx.Err() == nil {
			suspects[id] = false
			c.wg.Go(func() { c.probe(id) })
		}
	})
}

// probe pings a node until it answers, or until the map has it down.
func (c *Client) probe(id cfs.NodeID) {
	defer c.links.update(func(suspects map[cfs.NodeID]bool) { delete(suspects, id) })
	ctx, padding := wire.WithStallTimeout(c.ctx, probeTimeout), &wirepb.PutShard{Crcs: make([]byte, probeBytes)}
	for ; ctx.Err() == nil; ctxtime.Sleep(ctx, probePause) {
		nodes := c.maps.Current().Nodes
		i := slices.IndexFunc(nodes, func(n cfs.Node) bool { return n.ID == id && n.State <= cfs.StateSuspect })
		if i < 0 {
			return
		}
		if _, err := c.cfg.Pool.Call(ctx, nodes[i].Addr, wire.OpPing, padding, nil, nil, nil); err == nil {
			return
		}
		c.links.update(func(suspects map[cfs.NodeID]bool) { suspects[id] = true })
	}
}
