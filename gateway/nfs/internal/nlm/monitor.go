package nlm

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/internal/durable"
)

const (
	// maxPeers bounds the monitored clients.
	maxPeers = 4096
	// idlePeerTimeout is how long a client without locks stays monitored. Recording it again costs
	// a disk flush.
	idlePeerTimeout = 30 * time.Minute

	stateFile = "state"
)

// peer is a client's address, and the address by which it knows this server.
type peer struct{ client, server netip.Addr }

func (p peer) fileName() string { return p.client.String() + "_" + p.server.String() }

func parsePeer(name string) (p peer, ok bool) {
	client, server, _ := strings.Cut(name, "_")
	p.client, _ = netip.ParseAddr(client)
	p.server, _ = netip.ParseAddr(server)
	return p, p.client.IsValid() && p.server.IsValid()
}

// monitor keeps the clients to notify when their locks are lost, as an empty file for each, and
// the server's NSM state, an odd number that rises with each such loss.
type monitor struct {
	dir      string // empty: nothing is stored
	warnings rate.Sometimes

	mu    sync.Mutex
	state uint32
	peers map[peer]time.Time // with the time of the latest request
}

func openMonitor(dir string) (*monitor, error) {
	m := &monitor{peers: map[peer]time.Time{}, warnings: rate.Sometimes{First: 10, Interval: time.Second}}
	if dir == "" {
		return m, m.advanceLocked()
	}
	m.dir = filepath.Join(dir, "nsm")
	if err := errors.Join(os.MkdirAll(m.dir, 0o700), durable.SyncDir(dir)); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(m.dir, stateFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// If the file is missing or damaged, the clock still gives a new state.
	if state, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 32); err == nil {
		m.state = uint32(state)
	}
	entries, err := os.ReadDir(m.dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if p, ok := parsePeer(e.Name()); ok {
			m.peers[p] = time.Now()
		}
	}
	return m, m.advanceLocked()
}

func (m *monitor) advanceLocked() error {
	if m.state = max(m.state+2, uint32(time.Now().Unix()/2)) | 1; m.dir == "" {
		return nil
	}
	return durable.Replace(filepath.Join(m.dir, stateFile), fmt.Appendln(nil, m.state))
}

// advance starts a new state.
func (m *monitor) advance() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.advanceLocked()
}

// current returns the state and the monitored clients.
func (m *monitor) current() (state uint32, peers []peer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.peers {
		peers = append(peers, p)
	}
	return m.state, peers
}

// add makes sure that a client is recorded durably.
func (m *monitor) add(p peer) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch _, known := m.peers[p]; {
	case known:
	case len(m.peers) >= maxPeers:
		return fmt.Errorf("the limit of %d clients with locks is reached", maxPeers)
	case m.dir != "":
		if err := durable.Replace(filepath.Join(m.dir, p.fileName()), nil); err != nil {
			return err
		}
	}
	m.peers[p] = time.Now()
	return nil
}

// sweep forgets the clients that are not in use and have made no request since a time.
func (m *monitor) sweep(inUse map[peer]bool, since time.Time) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, used := range m.peers {
		if inUse[p] || used.After(since) {
			continue
		}
		if delete(m.peers, p); m.dir != "" {
			err = errors.Join(err, os.Remove(filepath.Join(m.dir, p.fileName())))
		}
	}
	return err
}
