package costs

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
)

const (
	// A wave ends after quietPolls polls in a row have found no activity. One poll is not enough,
	// because it does not see all threads at the same instant.
	pollInterval, quietPolls = time.Millisecond, 2
	// maxHold bounds the delay of a reply, because a server may be waiting for its effect. It is
	// below the front ends' timeouts.
	maxHold = time.Second
)

// Cost is what a front end asks of the servers for one piece of work.
type Cost struct {
	Queries int `json:"queries"` // of metadata
	Entries int `json:"entries"` // commands, each of which is one entry in the Raft log
	Puts    int `json:"puts"`    // of shards
	Gets    int `json:"gets"`    // of shards
	Trips   int `json:"trips"`   // serial round trips until the work returns
}

// counter returns the field that counts an operation. It returns nil for all others, such as
// heartbeats, which depend on the time that passes.
func (c *Cost) counter(op wire.Op) *int {
	switch op {
	case wire.OpQuery:
		return &c.Queries
	case wire.OpCommand:
		return &c.Entries
	case wire.OpPutShard:
		return &c.Puts
	case wire.OpGetShard:
		return &c.Gets
	}
	return nil
}

// meter counts requests, and the length of their longest chain. The depth of a request is one
// more than that of the deepest reply released before it.
type meter struct {
	mu        sync.Mutex
	cost      Cost  // Trips is the depth of the deepest reply released
	inTransit int   // requests without a reply, handshakes, and replies that are being written
	events    int   // counts the changes of inTransit
	wave      *wave // nil unless measure is running
}

// wave is a set of replies that are released together.
type wave struct {
	released       chan struct{}
	replies, depth int
	oldest         time.Time
}

func newWave() *wave { return &wave{released: make(chan struct{})} }

// transit records that n more things, or fewer if n is negative, are on their way.
func (m *meter) transit(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inTransit += n
	m.events++
}

// request counts a request and returns its depth, or 0 if it is not measured. A measured request
// is in transit until the caller ends that.
func (m *meter) request(op wire.Op) (depth int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	counter := m.cost.counter(op)
	if counter == nil {
		return 0
	}
	*counter++
	m.inTransit++
	m.events++
	return m.cost.Trips + 1
}

// hold blocks until the reply to a request may pass. The reply is then in transit again.
func (m *meter) hold(depth int) {
	m.mu.Lock()
	w := m.wave
	if w == nil {
		m.mu.Unlock()
		return
	}
	if w.replies == 0 {
		w.oldest = time.Now()
	}
	w.replies, w.depth = w.replies+1, max(w.depth, depth)
	m.inTransit--
	m.events++
	m.mu.Unlock()
	<-w.released
}

// release lets the held replies pass, and starts the next wave. The caller holds mu.
func (m *meter) release(next *wave) {
	if w := m.wave; w != nil {
		m.cost.Trips = max(m.cost.Trips, w.depth)
		m.inTransit += w.replies
		m.events++
		close(w.released)
	}
	m.wave = next
}

// measure runs work and returns its cost. The requests that follow its end without a pause count
// too, but add no round trips. idle reports whether the front end and its client are waiting.
func (m *meter) measure(ctx context.Context, idle func() (bool, error), work func() error) (Cost, error) {
	// Earlier work must not leave its requests to this one.
	if err := m.drain(ctx, idle); err != nil {
		return Cost{}, err
	}
	m.mu.Lock()
	m.cost, m.wave = Cost{}, newWave()
	m.mu.Unlock()

	pacing, stop := context.WithCancel(ctx)
	paced := make(chan error, 1)
	go func() {
		err := m.pace(pacing, idle)
		// Without the pacer, a held reply would block the work for ever.
		m.mu.Lock()
		defer m.mu.Unlock()
		m.release(nil)
		paced <- err
	}()
	err := work()
	trips := m.read().Trips
	stop()
	if paceErr := <-paced; err == nil {
		err = paceErr
	}
	if err == nil {
		err = m.drain(ctx, idle)
	}
	cost := m.read()
	cost.Trips = trips
	return cost, err
}

func (m *meter) read() Cost {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cost
}

// pace releases waves until ctx ends.
func (m *meter) pace(ctx context.Context, idle func() (bool, error)) error {
	return m.poll(ctx, idle, func(quiet bool) bool {
		if w := m.wave; w.replies > 0 && (quiet || time.Since(w.oldest) > maxHold) {
			m.release(newWave())
		}
		return true
	})
}

// drain waits until the front end is quiet.
func (m *meter) drain(ctx context.Context, idle func() (bool, error)) error {
	if err := m.poll(ctx, idle, func(quiet bool) bool { return !quiet }); err != nil {
		return err
	}
	return ctx.Err()
}

// poll calls step at intervals, with mu held, until it returns false or ctx ends.
func (m *meter) poll(ctx context.Context, idle func() (bool, error), step func(quiet bool) bool) (err error) {
	streak, events := 0, -1
	for more := true; more && ctxtime.Sleep(ctx, pollInterval) == nil; {
		m.mu.Lock()
		quiet := m.inTransit == 0
		if m.events != events {
			streak, events = 0, m.events
		}
		m.mu.Unlock()
		// idle is expensive, so it comes last.
		if quiet {
			if quiet, err = idle(); err != nil {
				return err
			}
		}
		m.mu.Lock()
		streak++
		// A thread may have sent a request and blocked while idle looked at the others.
		if !quiet || m.events != events {
			streak = 0
		}
		more = step(streak >= quietPolls)
		m.mu.Unlock()
	}
	return nil
}
