package contact

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/internal/testkit"
)

// fakeCluster has leases and a leader unless the test takes them away.
type fakeCluster struct{ noLeases, noLeader, throttled atomic.Bool }

func (c *fakeCluster) InContactFor() time.Duration {
	if c.noLeases.Load() || c.noLeader.Load() {
		return 0
	}
	return time.Second
}

func (c *fakeCluster) OpsLimit() uint64 {
	if c.throttled.Load() {
		return 10
	}
	return 0
}

func (c *fakeCluster) Statfs(ctx context.Context) (cfs.Statfs, error) {
	if c.noLeader.Load() {
		<-ctx.Done()
	}
	return cfs.Statfs{}, ctx.Err()
}

// socket is a connection that records whether it was closed.
type socket struct {
	*Conn
	closed atomic.Bool
}

func accept(t *testing.T, m *Monitor) *socket {
	s := new(socket)
	s.Conn = m.Accept(t.Context(), func() { s.closed.Store(true) })
	t.Cleanup(s.End)
	return s
}

func (s *socket) want(t *testing.T, when string, refused, closed bool) {
	t.Helper()
	if err := Check(s); err != nil != refused || s.closed.Load() != closed {
		t.Errorf("%s: Check = %v, closed = %v; want refused = %v, closed = %v", when, err, s.closed.Load(), refused, closed)
	}
}

func withMonitor(t *testing.T, test func(*testing.T, *fakeCluster, *Monitor)) {
	testkit.Bubble(t, func(t *testing.T) {
		c := new(fakeCluster)
		m := Start(c, slog.New(slog.DiscardHandler))
		defer m.Close()
		test(t, c, m)
	})
}

func TestOutage(t *testing.T) {
	withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
		before := accept(t, m)
		c.noLeader.Store(true)
		time.Sleep(MaxSilence - time.Second)
		c.noLeader.Store(false)
		c.noLeases.Store(true)
		time.Sleep(time.Second / 2)
		c.noLeases.Store(false)
		time.Sleep(time.Minute)
		before.want(t, "after an election", false, false)
		c.noLeases.Store(true)
		time.Sleep(time.Minute)
		before.want(t, "during a replay", false, false)

		c.noLeases.Store(false)
		c.noLeader.Store(true)
		time.Sleep(MaxSilence + time.Second)
		if before.Err() == nil || Detach(before).Err() != nil || !errors.Is(m.Err(), ErrLost) {
			t.Errorf("the errors of a request, a detached one and the monitor are %v, %v and %v", before.Err(), Detach(before).Err(), m.Err())
		}
		during := accept(t, m)
		before.want(t, "during the outage", true, false)
		during.want(t, "during the outage", true, false)

		c.noLeader.Store(false)
		time.Sleep(2 * resumeDelay)
		before.want(t, "after the outage", true, true)
		during.want(t, "after the outage", true, true)
		accept(t, m).want(t, "a new connection", false, false)
	})
}

// After a pause, the leases may be back before the monitor runs, and a request may run before it.
func TestPause(t *testing.T) {
	for _, requestFirst := range []bool{false, true} {
		withMonitor(t, func(t *testing.T, _ *fakeCluster, m *Monitor) {
			old := accept(t, m)
			m.heard.Store(new(time.Now().Add(-time.Minute)))
			if !requestFirst {
				time.Sleep(2 * pollInterval)
			}
			old.want(t, "after the pause", true, false)
			queued := accept(t, m)
			time.Sleep(2 * resumeDelay)
			old.want(t, "later", true, true)
			queued.want(t, "a connection from the backlog", true, true)
			accept(t, m).want(t, "a new connection", false, false)
		})
	}
}

func TestEndAndDeadline(t *testing.T) {
	withMonitor(t, func(t *testing.T, _ *fakeCluster, m *Monitor) {
		conn := accept(t, m)
		change, cancel := WithDeadline(conn, time.Now())
		defer cancel()
		time.Sleep(expiry.Timeout + time.Second)
		if Check(change) == nil || Check(conn) != nil {
			t.Errorf("after the deadline, the change has error %v and its connection %v", Check(change), Check(conn))
		}
		conn.End()
		conn.want(t, "after its end", true, false)
		if err := Check(Detach(change)); err != nil {
			t.Errorf("a detached change has error %v", err)
		}
	})
}
