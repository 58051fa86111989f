package nlm

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// maxPeers bounds the monitored clients.
	maxPeers = 4096
	// idlePeerTimeout is how long a client without locks stays monitored. Recording it again costs
	// a disk flush.
	idlePeerTimeout = 30 * time.Minute
	// storeTimeout bounds a change of the records.
	storeTimeout = 10 * time.Second
)

// peer is a client's address, and the address by which it knows this server.
type peer struct{ client, server netip.Addr }

// String returns the name of the peer's record.
func (p peer) String() string { return p.client.String() + "_" + p.server.String() }

func parsePeer(name string) (p peer, ok bool) {
	client, server, _ := strings.Cut(name, "_")
	p.client, _ = netip.ParseAddr(client)
	p.server, _ = netip.ParseAddr(server)
	return p, p.client.IsValid() && p.server.IsValid()
}

// monitor keeps the clients to notify when their locks are lost, and the server's NSM state, an odd
// number that rises with each such loss.
type monitor struct {
	warnings rate.Sometimes

	// changing serializes the changes, and is held while they are stored. It comes before mu.
	changing chan struct{}
	store    monitorStore

	mu    sync.Mutex
	state uint32
	peers map[peer]time.Time // with the time of the latest request
}

func openMonitor(ctx context.Context, store monitorStore) (*monitor, error) {
	stored, err := store.load()
	if err != nil {
		return nil, err
	}
	m := &monitor{
		store: store, changing: make(chan struct{}, 1), state: stored.state, peers: map[peer]time.Time{},
		warnings: rate.Sometimes{First: 10, Interval: time.Second},
	}
	for _, p := range stored.peers {
		m.peers[p] = time.Now()
	}
	return m, m.advance(ctx)
}

// change runs fn while no other change does.
func (m *monitor) change(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	select {
	case m.changing <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-m.changing }()
	return fn(ctx)
}

// advance starts a new state. If the stored one was lost, the clock still gives a new one.
func (m *monitor) advance(ctx context.Context) error {
	m.mu.Lock()
	m.state = max(m.state+2, uint32(time.Now().Unix()/2)) | 1
	m.mu.Unlock()
	return m.change(ctx, func(ctx context.Context) error { return m.store.save(ctx, m.current()) })
}

// current returns the state and the monitored clients.
func (m *monitor) current() monitorRecords {
	m.mu.Lock()
	defer m.mu.Unlock()
	return monitorRecords{m.state, slices.Collect(maps.Keys(m.peers))}
}

// touch reports whether a client is recorded, and if so notes its request.
func (m *monitor) touch(p peer) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, known := m.peers[p]
	if known {
		m.peers[p] = time.Now()
	}
	return known
}

// add makes sure that a client is recorded durably.
func (m *monitor) add(ctx context.Context, p peer) error {
	if m.touch(p) {
		return nil
	}
	return m.change(ctx, func(ctx context.Context) error {
		if m.touch(p) {
			return nil
		}
		next := m.current()
		if len(next.peers) >= maxPeers {
			return fmt.Errorf("the limit of %d clients with locks is reached", maxPeers)
		}
		next.peers = append(next.peers, p)
		if err := m.store.save(ctx, next); err != nil {
			return err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.peers[p] = time.Now()
		return nil
	})
}

// sweep forgets the clients that are not in use and have made no request since a time.
func (m *monitor) sweep(ctx context.Context, inUse map[peer]bool, since time.Time) error {
	return m.change(ctx, func(ctx context.Context) error {
		m.mu.Lock()
		maps.DeleteFunc(m.peers, func(p peer, used time.Time) bool { return !inUse[p] && !used.After(since) })
		m.mu.Unlock()
		return m.store.save(ctx, m.current())
	})
}
