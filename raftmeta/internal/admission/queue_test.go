package admission

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	bulkRows = 4096
	// windowTime is the most that the admitted commands of all lanes take.
	windowTime = (normalWindow + urgentWindow + backgroundWindow + 3*bulkRows) * time.Microsecond
)

// leader applies admitted commands in order, at a microsecond for each row.
type leader struct {
	*Queue
	ctx    context.Context
	thread chan struct{}
	wg     sync.WaitGroup

	mu   sync.Mutex
	rows map[cfs.SessionID]int
}

func withLeader(t *testing.T, test func(*testing.T, *leader)) {
	testkit.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		l := &leader{Queue: NewQueue(), ctx: ctx, thread: make(chan struct{}, 1), rows: map[cfs.SessionID]int{}}
		test(t, l)
		cancel()
		l.wg.Wait()
		for _, lane := range l.lanes {
			if lane.admitted != 0 || lane.waiting != 0 || len(lane.byStart) != 0 || l.Waiting() != 0 || l.waitingBytes != 0 {
				t.Errorf("a lane is not empty at the end: %+v", lane)
			}
		}
	})
}

func request(session int, class Class, rows int) Request {
	return Request{Flow: Flow{Session: cfs.SessionID(session)}, Class: class, Rows: rows, Bytes: 1}
}

// commit returns how long a command took. Like a released client, it resends it every two seconds.
func (l *leader) commit(req Request, actualRows int) time.Duration {
	start := time.Now()
	for l.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(l.ctx, 2*time.Second)
		ticket, err := l.Admit(ctx, req)
		cancel()
		if err != nil {
			time.Sleep(200 * time.Millisecond)
			continue
		}
		_ = ticket.Propose(l.ctx) // It is admitted.
		l.thread <- struct{}{}
		took := time.Duration(actualRows) * time.Microsecond
		time.Sleep(took)
		<-l.thread
		l.mu.Lock()
		l.rows[req.Flow.Session] += actualRows
		l.mu.Unlock()
		ticket.Applied(Usage{Rows: actualRows, Time: took})
		ticket.Close()
		break
	}
	return time.Since(start)
}

// flood keeps n commands in flight.
func (l *leader) flood(n int, req Request, actualRows int) {
	for range n {
		l.wg.Go(func() {
			for l.ctx.Err() == nil {
				l.commit(req, actualRows)
			}
		})
	}
}

func (l *leader) served(session cfs.SessionID) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rows[session]
}

func (l *leader) crowd(n int) {
	for i := range n {
		l.flood(1, request(100+i, Normal, bulkRows), bulkRows)
	}
}

func TestQuietAndUrgentCommandsOvertakeABurst(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		l.crowd(1000)
		for range 10 {
			time.Sleep(700 * time.Millisecond)
			quiet, urgent := l.commit(request(1, Normal, 50), 50), l.commit(request(100, Urgent, bulkRows), bulkRows)
			if max(quiet, urgent) > windowTime {
				t.Errorf("a quiet flow waits %v, and an urgent command %v", quiet, urgent)
			}
		}
		time.AfterFunc(time.Millisecond, func() { l.Expedite(Flow{Session: 101}, time.Second) })
		if took := l.commit(request(101, Normal, bulkRows), bulkRows); took > windowTime {
			t.Errorf("an expedited command waits %v", took)
		}
	})
}

func TestCostlyCommandBeforeABurstIsForgotten(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		l.commit(request(1, Normal, 50), 10*bulkRows)
		l.crowd(1000)
		time.Sleep(time.Second)
		if took := l.commit(request(1, Normal, 50), 50); took > windowTime {
			t.Errorf("a small command waits %v", took)
		}
	})
}

// A round takes longer than the clients wait before they resend.
func TestFlowsGetEqualShares(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		const flows, rounds = 800, 6
		l.crowd(flows)
		synctest.Wait()
		l.flood(100, request(1, Normal, bulkRows), bulkRows)
		l.flood(1, request(2, Normal, 50), bulkRows) // Its commands look small.
		time.Sleep(rounds * flows * bulkRows * time.Microsecond)
		for session := range cfs.SessionID(100 + flows) {
			got := l.served(session) / bulkRows
			if active := session == 1 || session == 2 || session >= 100; active && (got < rounds-2 || got > rounds+2) {
				t.Errorf("session %d has had %d commands, want about %d", session, got, rounds)
			}
		}
	})
}

func TestPausedCommandHoldsNoAdmission(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		first, err := l.Admit(l.ctx, request(1, Normal, normalWindow))
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		Pause(NewContext(l.ctx, first))
		ctx, cancel := context.WithTimeout(l.ctx, time.Second)
		defer cancel()
		second, err := l.Admit(ctx, request(2, Normal, normalWindow))
		if err = errors.Join(err, second.Propose(ctx)); err != nil {
			t.Fatal(err)
		}
		second.Close() // Its sender gives up, but it is in the log.
		if err := first.Propose(ctx); !errors.Is(err, cfs.Timeout) {
			t.Errorf("the paused command enters a full window: %v", err)
		}
		second.Applied(Usage{})
		if err := first.Propose(l.ctx); err != nil {
			t.Fatal(err)
		}
		first.Applied(Usage{})
	})
}

func TestBackgroundYields(t *testing.T) {
	for name, tt := range map[string]struct {
		clients, background int
		least, most         int // percent of the time
	}{
		"alone":         {0, 1, 95, 100},
		"beside one":    {1, 1, 15, 20},
		"several":       {1, 50, 15, 20},
		"beside a load": {500, 1, 5, 20},
		"long backlog":  {1, 2 * maxBackgroundBacklog / bulkRows, 80, 100},
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(t *testing.T, l *leader) {
				for i := range tt.clients {
					l.flood(1, request(100+i, Normal, 200), 200)
				}
				for i := range tt.background {
					req := request(1, Background, bulkRows)
					req.Flow.Key = string(rune(i))
					l.flood(1, req, bulkRows)
				}
				time.Sleep(time.Second)
				if percent := l.served(1) / 1e4; percent < tt.least || percent > tt.most {
					t.Errorf("background commands take %d %%, want %d to %d", percent, tt.least, tt.most)
				}
			})
		})
	}
}
