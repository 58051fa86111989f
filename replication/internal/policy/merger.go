package policy

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/replication/internal/localsite"
)

const (
	// fetchEvery is the pause between the rounds that no response has asked for. They let a grant
	// lose access while the stream is stuck.
	fetchEvery = time.Second
	// localSpacing is the least time between two looks at this site's state.
	localSpacing = 20 * time.Millisecond
)

// Config connects a Merger to its site, for one pairing. Only IDs may be nil.
type Config struct {
	Pairing    uint64
	Site, Peer string // their names
	State      localsite.State
	IDs        localsite.IDMap
	Log        *slog.Logger
	// Fetch sends an encoded Request to the peer. It must fail while replication is paused, unless the
	// sites keep separate policies.
	Fetch func(ctx context.Context, request []byte) ([]byte, error)
	// PeerLevel returns the peer's feature level, or 0 if it has not reported one yet.
	PeerLevel func() cfs.Level
	// SetEpoch stores a higher epoch that the peer has.
	SetEpoch func(repl.PolicyEpoch) error
	// FollowGrant is raftmeta.Leadership.FollowGrant.
	FollowGrant func(ctx context.Context, old, next *cfs.Grant) error
}

// Summary describes the end of a round.
type Summary struct {
	// Changes counts the changes of both sites that the merger has seen.
	Changes uint64
	// Waiting is set if a grant waits for the stream or for a volume.
	Waiting bool
	// Differences has a line for each of the first Differing keys. Compared is set if they are known.
	Differences []string
	Differing   int
	Compared    bool
	// Problem is why the last fetch has failed, or else why a policy could not be stored.
	Problem error
}

// Merger merges or compares the peer's policies with this site's. It is safe for concurrent use.
type Merger struct {
	round
	wake  chan struct{}
	ended notify.Notifier // fires after each round

	mu sync.Mutex
	// asked counts the calls of Sync, and served those that a round has answered with err.
	asked, served uint64
	err           error
	merged        repl.PolicyState // of the peer, as of the last round that fetched and succeeded
	summary       Summary
	stopped       bool
}

// NewMerger returns a merger. The caller starts Run.
func NewMerger(cfg Config) *Merger {
	return &Merger{round: round{Config: cfg, dirty: keySet{}, differing: keySet{}, waiting: keySet{}}, wake: make(chan struct{}, 1)}
}

// Run executes rounds until ctx ends.
func (m *Merger) Run(ctx context.Context) {
	defer m.publish(func() { m.stopped = true })
	var fetched time.Time
	for ctx.Err() == nil {
		changed := m.State.Changed()
		due := time.Since(fetched) >= fetchEvery
		if due {
			fetched = time.Now()
		}
		m.Step(ctx, due)
		m.idle(ctx, changed, fetched)
	}
}

// Step executes one round, if there is work for it. It fetches if fetch is set or Sync has been
// called. Calls must not overlap, with each other or with Run.
func (m *Merger) Step(ctx context.Context, fetch bool) {
	why := onChange
	m.mu.Lock()
	asked := m.asked
	if asked > m.served {
		why = onRequest
	} else if fetch {
		why = onTimer
	}
	m.mu.Unlock()
	res := m.run(ctx, why)
	if res.skipped {
		return
	}
	m.publish(func() {
		m.summary = m.round.summary
		if why == onRequest {
			m.served, m.err = asked, res.err
		}
		if res.current {
			m.merged = m.theirs.state
		}
	})
}

// idle returns when a round may have work.
func (m *Merger) idle(ctx context.Context, changed <-chan struct{}, fetched time.Time) {
	poll := time.NewTimer(fetchEvery - time.Since(fetched))
	defer poll.Stop()
	if !m.epoch.Shared() {
		changed = nil
	}
	select {
	case <-changed:
		spacing, cancel := context.WithTimeout(ctx, localSpacing)
		defer cancel()
		select {
		case <-spacing.Done():
		case <-m.wake:
		}
	case <-m.wake:
	case <-poll.C:
	case <-ctx.Done():
	}
}

func (m *Merger) publish(change func()) {
	m.mu.Lock()
	change()
	m.mu.Unlock()
	m.ended.Notify()
}

// Sync returns after a round that has fetched the peer's present policies. If it succeeds, no grant
// allows more than those do, unless this site has changed it since.
func (m *Merger) Sync(ctx context.Context) (Summary, error) {
	m.mu.Lock()
	m.asked++
	ticket := m.asked
	m.mu.Unlock()
	select {
	case m.wake <- struct{}{}:
	default:
	}
	for {
		ended := m.ended.Next()
		m.mu.Lock()
		done, stopped, summary, err := m.served >= ticket, m.stopped, m.summary, m.err
		m.mu.Unlock()
		switch {
		case done:
			return summary, err
		case stopped:
			return summary, cfs.Errorf("", cfs.Unavailable, "the pairing or the leader has changed")
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return summary, cfs.ContextError(ctx, "")
		}
	}
}

// Await is like Sync, but returns at once if a round has merged a state of the peer already.
func (m *Merger) Await(ctx context.Context, peer repl.PolicyState) error {
	m.mu.Lock()
	done := m.merged.Continues(peer)
	m.mu.Unlock()
	if done {
		return nil
	}
	_, err := m.Sync(ctx)
	return err
}

// Summary returns that of the last round.
func (m *Merger) Summary() Summary {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.summary
}

// PeerGrants returns the modes with which the peer's grants list a directory, by their names.
func (m *Merger) PeerGrants(dir cfs.Ino) map[string]cfs.GrantMode { return m.peer.grantsOf(dir) }
