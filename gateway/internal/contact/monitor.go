package contact

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/ratelimit"
)

const (
	// MaxSilence is how long a gateway goes on without evidence of a leader. It outlasts an
	// election. With the 1.5 s for which a heartbeat counts as evidence, it is shorter than the 10 s
	// after which other clients stop waiting for the gateway's session.
	MaxSilence = 7 * time.Second
	// pollInterval is how often the monitor looks for evidence.
	pollInterval = 250 * time.Millisecond
	// resumeDelay is how long the gateway keeps refusing requests after contact is back. It uses
	// that time to accept the connections that have queued up during a pause.
	resumeDelay = time.Second
)

// ErrLost means that the gateway has lost contact with the cluster.
var ErrLost = cfs.Errorf("", cfs.Unavailable, "the gateway cannot reach the cluster")

// Cluster is the part of client.Client that a Monitor uses.
type Cluster interface {
	InContactFor() time.Duration
	OpsLimit() uint64
	Statfs(context.Context) (cfs.Statfs, error)
}

// Monitor tracks a gateway's contact with its cluster. A nil Monitor is always in contact.
type Monitor struct {
	cluster Cluster
	log     *slog.Logger
	stop    context.CancelFunc
	wg      sync.WaitGroup

	heard   atomic.Pointer[time.Time] // the time of the latest evidence
	probing atomic.Bool

	mu      sync.Mutex // serializes changes of heard and current
	current atomic.Pointer[period]
	// resumeAt is when the current period ends. It is zero unless contact is back after a loss.
	resumeAt time.Time
}

// period is a time of contact, and the loss that follows it.
type period struct {
	serving, open context.Context // serving ends at the loss, and open when contact is back
	lose, close   context.CancelFunc
	admission     admission // An outage ends an overload, so each period starts without a limit.
}

func (m *Monitor) newPeriod() *period {
	p := &period{admission: admission{opsLimit: m.cluster.OpsLimit, log: m.log}}
	p.open, p.close = context.WithCancel(context.Background())
	p.serving, p.lose = context.WithCancel(p.open)
	return p
}

// Start returns a Monitor for a gateway that has just reached its cluster. The caller closes it.
func Start(c Cluster, log *slog.Logger) *Monitor {
	ctx, stop := context.WithCancel(context.Background())
	m := &Monitor{cluster: c, log: log, stop: stop}
	m.heard.Store(new(time.Now()))
	m.current.Store(m.newPeriod())
	m.wg.Go(func() { ctxtime.Every(ctx, pollInterval, func(time.Time) { m.poll(ctx) }) })
	return m
}

// Close stops the Monitor.
func (m *Monitor) Close() {
	m.stop()
	m.wg.Wait()
}

// Err returns ErrLost while the gateway has lost contact, and otherwise nil.
func (m *Monitor) Err() error {
	if m == nil {
		return nil
	}
	m.noticeSilence()
	if m.current.Load().serving.Err() != nil {
		return ErrLost
	}
	return nil
}

// noticeSilence loses contact if the latest evidence is too old. After a pause, a request may run
// before the next poll, so it has to read the clock itself.
func (m *Monitor) noticeSilence() {
	if m.isSilent(time.Now()) {
		m.mu.Lock()
		m.expireLocked(time.Now())
		m.mu.Unlock()
	}
}

// Probe returns an error if the gateway has lost contact, or if the leader does not answer before
// ctx ends. It does not wait behind the gateway's requests.
func (m *Monitor) Probe(ctx context.Context) error {
	// Heartbeats have no queue to wait in, so they are the best evidence.
	if err := m.Err(); err != nil || m.cluster.InContactFor() > 0 {
		return err
	}
	return m.askLeader(ctx)
}

func (m *Monitor) askLeader(ctx context.Context) error {
	_, err := m.cluster.Statfs(ratelimit.Exempt(ctx))
	return err
}

// isSilent reports whether the latest evidence is too old. It also asks the wall clock, because the
// monotonic one stands still while the machine is suspended.
func (m *Monitor) isSilent(now time.Time) bool {
	heard := *m.heard.Load()
	return max(now.Sub(heard), now.Round(0).Sub(heard)) > MaxSilence
}

// expireLocked starts to refuse requests if the latest evidence is too old.
func (m *Monitor) expireLocked(now time.Time) {
	if !m.isSilent(now) {
		return
	}
	m.resumeAt = time.Time{}
	if p := m.current.Load(); p.serving.Err() == nil {
		p.lose()
		m.log.Warn("the gateway has lost contact with the cluster; telling clients to retry")
	}
}

func (m *Monitor) poll(ctx context.Context) {
	if now := time.Now(); m.cluster.InContactFor() > 0 {
		m.noteEvidence(now)
		return
	}
	m.noticeSilence()

	// A session has no leases while it replays its writes after an absence, which can take long on
	// a slow link or in a full cluster. The leader still answers it.
	if m.probing.Swap(true) {
		return
	}
	m.wg.Go(func() {
		defer m.probing.Store(false)
		ctx, cancel := context.WithTimeout(ctx, MaxSilence)
		defer cancel()
		sent := time.Now() // The reply may have waited in a socket during a pause.
		if m.askLeader(ctx) == nil {
			m.noteEvidence(sent)
		}
	})
}

// noteEvidence records that the gateway was in contact at some time since t.
func (m *Monitor) noteEvidence(t time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.expireLocked(now) // New evidence must not hide a pause.
	if t.After(*m.heard.Load()) {
		m.heard.Store(&t)
	}
	switch p := m.current.Load(); {
	case p.serving.Err() == nil || m.isSilent(now):
	case m.resumeAt.IsZero():
		m.resumeAt = now.Add(resumeDelay)
	case !now.Before(m.resumeAt):
		m.resumeAt = time.Time{}
		m.current.Store(m.newPeriod())
		p.close()
		m.log.Info("the gateway is in contact with the cluster again; closing its old connections")
	}
}
