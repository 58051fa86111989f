package contact

import (
	"context"
	"errors"
	"testing"
	"time"
)

// lose takes the leader away, and returns when the monitor has noticed.
func (c *fakeCluster) lose() {
	c.noLeader.Store(true)
	time.Sleep(MaxSilence + time.Second)
}

// returnAfter brings the leader back, so that contact is back about d from now.
func (c *fakeCluster) returnAfter(d time.Duration) {
	time.AfterFunc(d-resumeDelay, func() { c.noLeader.Store(false) })
}

func TestRules(t *testing.T) {
	const short, long = 10 * time.Second, time.Hour
	for name, c := range map[string]struct {
		kind    Kind
		outage  time.Duration // after the request has arrived
		refused bool
		took    time.Duration
	}{
		"a call is refused at once":                {Call, short, true, 0},
		"a read waits":                             {Read, 90 * time.Second, false, 90 * time.Second},
		"a read does not wait for ever":            {Read, long, true, ReadPatience},
		"a change is refused when contact is back": {Change, short, true, short},
		"a change is refused after the delay":      {Change, long, true, RefusalDelay},
	} {
		t.Run(name, func(t *testing.T) {
			withMonitor(t, func(t *testing.T, cluster *fakeCluster, m *Monitor) {
				conn := accept(t, m)
				running := conn.For(c.kind)
				cluster.lose()
				if canceled := running.Err() != nil; canceled != (c.kind != Read) {
					t.Errorf("a running request has error %v", running.Err())
				}
				cluster.returnAfter(c.outage)
				ctx, start := conn.For(c.kind), time.Now()
				err := Await(ctx)
				if err != nil {
					DelayRefusal(ctx, start)
				}
				if took := time.Since(start); errors.Is(err, ErrLost) != c.refused || (took-c.took).Abs() > 2*pollInterval {
					t.Errorf("got %v after %v, want refused = %v after %v", err, took, c.refused, c.took)
				}

				time.Sleep(c.outage + time.Second)
				start = time.Now()
				err = Await(ctx)
				DelayRefusal(ctx, start)
				if !conn.IsStale() || (err == nil) != (c.kind == Read) || time.Since(start) > 0 {
					t.Errorf("on a stale connection: got %v after %v", err, time.Since(start))
				}
			})
		})
	}
}

func TestWaitsEndWithTheConnection(t *testing.T) {
	withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
		conn := accept(t, m)
		c.lose()
		time.AfterFunc(time.Second, conn.End)
		start := time.Now()
		err := Await(conn.For(Read))
		DelayRefusal(conn.For(Change), start)
		if took := time.Since(start); !errors.Is(err, context.Canceled) || took != time.Second {
			t.Errorf("got %v after %v", err, took)
		}
	})
}

func TestProbe(t *testing.T) {
	withMonitor(t, func(t *testing.T, c *fakeCluster, m *Monitor) {
		want := func(when string, wantErr error, wantTook time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			if err := m.Probe(ctx); !errors.Is(err, wantErr) || time.Since(start) != wantTook {
				t.Errorf("%s: got %v after %v, want %v after %v", when, err, time.Since(start), wantErr, wantTook)
			}
		}
		want("in contact", nil, 0)
		c.noLeases.Store(true)
		want("during a replay", nil, 0)
		c.noLeader.Store(true)
		want("without a leader", context.DeadlineExceeded, time.Second)
		c.lose()
		want("after the loss", ErrLost, 0)
	})
}
