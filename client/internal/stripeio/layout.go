package stripeio

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/layout"
)

// Layout is an indexed cluster map. It is immutable.
type Layout struct {
	cfs.Map
	Addrs []string // of all nodes that have one

	groups  map[cfs.PGID]*cfs.PG
	devices map[cfs.DeviceID]*deviceInfo
	large   []*cfs.PG // writable groups for full stripes
	small   []*cfs.PG // writable 1+2 groups
	detours []*cfs.PG // see layout.Detours
	anyFull bool      // a device is full
}

type deviceInfo struct {
	addr  string
	state cfs.State // the worse of the device's and its node's
	full  bool
}

func newLayout(m *cfs.Map) *Layout {
	l := &Layout{Map: *m, groups: make(map[cfs.PGID]*cfs.PG, len(m.Groups)), devices: make(map[cfs.DeviceID]*deviceInfo, len(m.Devices))}
	nodes := map[cfs.NodeID]*cfs.Node{}
	for i := range l.Nodes {
		n := &l.Nodes[i]
		nodes[n.ID] = n
		if n.Addr != "" { // A node that has enrolled but never started has no address.
			l.Addrs = append(l.Addrs, n.Addr)
		}
	}
	for _, d := range l.Devices {
		if n := nodes[d.ID.Node()]; n != nil {
			l.devices[d.ID] = &deviceInfo{addr: n.Addr, state: max(d.State, n.State), full: d.Full}
			l.anyFull = l.anyFull || d.Full
		}
	}
	detours := layout.Detours(m)
	for i := range l.Groups {
		g := &l.Groups[i]
		l.groups[g.ID] = g
		switch {
		case !g.Writable:
		case detours[g.ID]:
			l.detours = append(l.detours, g)
		case g.Geometry == cfs.Geo1p2:
			l.small = append(l.small, g)
		default:
			l.large = append(l.large, g)
		}
	}
	return l
}

// Group returns a placement group, or nil if the map does not have it.
func (l *Layout) Group(id cfs.PGID) *cfs.PG { return l.groups[id] }

// Geometry returns the preferred geometry for a new stripe of n bytes.
func (l *Layout) Geometry(n int) cfs.Geometry {
	if n <= cfs.SmallStripe && len(l.small) > 0 || len(l.large) == 0 {
		return cfs.Geo1p2
	}
	return l.large[0].Geometry
}

// MaxStripeBytes is the most data that this client puts into a stripe. In a group that is wider
// than 4+2, its shards are smaller than they could be. It reads stripes of any size.
const MaxStripeBytes = 4 * cfs.MaxShardSize

// StripeBytes returns the data size of a full stripe in the writable groups.
func (l *Layout) StripeBytes() int {
	return min(int(l.Geometry(cfs.SmallStripe+1).MaxData()), MaxStripeBytes)
}

// RawBytes returns the most device space that a stripe of up to n bytes can take. It never falls as
// n rises.
func (l *Layout) RawBytes(n int) uint64 {
	if n == 0 {
		return 0
	}
	cost := func(g cfs.Geometry, n int) uint64 { return uint64(g.ShardSize(uint32(n))) * uint64(g.Total()) }
	return max(cost(l.Geometry(1), min(n, cfs.SmallStripe)), cost(l.Geometry(cfs.SmallStripe+1), n))
}

// addr returns the address of a device's node.
func (l *Layout) addr(d cfs.DeviceID) (string, error) {
	if info := l.devices[d]; info != nil {
		return info.addr, nil
	}
	return "", cfs.Errorf("", cfs.Unavailable, "device %v is not in the cluster map", d)
}

// isOut reports whether a device is out, or is not in the map.
func (l *Layout) isOut(d cfs.DeviceID) bool {
	return l.devices[d] == nil || l.devices[d].state == cfs.StateOut
}

// MapCache holds the newest known cluster map. Its fields must be set before the first Refresh.
type MapCache struct {
	// Fetch requests the current map from the leader.
	Fetch func(context.Context) (*cfs.Map, error)
	// OnUpdate, if set, is called before next replaces prev. Calls do not overlap.
	OnUpdate func(prev, next *cfs.Map)

	current atomic.Pointer[Layout]

	mu         sync.Mutex
	refreshing chan struct{} // a lock that can be waited for with a context
	puts       map[*activePut]struct{}
}

// activePut is a stripe that is being written.
type activePut struct {
	pg     cfs.PGID
	epoch  cfs.Epoch
	cancel context.CancelFunc
}

// Current returns the newest layout, which is empty before the first Refresh.
func (m *MapCache) Current() *Layout {
	if l := m.current.Load(); l != nil {
		return l
	}
	return &Layout{}
}

// Refresh fetches the map. Concurrent callers share one request.
func (m *MapCache) Refresh(ctx context.Context) error {
	before := m.current.Load()
	m.mu.Lock()
	if m.refreshing == nil {
		m.refreshing = make(chan struct{}, 1)
	}
	m.mu.Unlock()
	select {
	case m.refreshing <- struct{}{}:
	case <-ctx.Done():
		return ctxsync.Error(ctx, "fetch cluster map")
	}
	defer func() { <-m.refreshing }()
	if m.current.Load() != before {
		return nil
	}
	next, err := m.Fetch(ctx)
	prev := m.Current()
	if err != nil || next.Version < prev.Version {
		return err
	}
	if m.OnUpdate != nil {
		m.OnUpdate(&prev.Map, next)
	}
	l := newLayout(next)
	m.current.Store(l)
	m.cancelStalePuts(l)
	return nil
}

// beginPut returns a context that ends when the group's epoch changes, or when end is called. A
// stripe of an old epoch cannot be committed, and the device that caused the change may never
// respond.
func (m *MapCache) beginPut(ctx context.Context, g *cfs.PG) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	put := &activePut{g.ID, g.Epoch, cancel}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.puts == nil {
		m.puts = map[*activePut]struct{}{}
	}
	m.puts[put] = struct{}{}
	return ctx, func() {
		cancel()
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.puts, put)
	}
}

func (m *MapCache) cancelStalePuts(l *Layout) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for put := range m.puts {
		if g := l.groups[put.pg]; g == nil || g.Epoch != put.epoch {
			put.cancel()
		}
	}
}
