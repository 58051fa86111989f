package stripeio

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

// testLoop runs a Batch of a fixture.
type testLoop struct {
	*fixture
	t       *testing.T
	batch   *Batch
	tokens  chan uint32
	reads   []*testRead
	held    int
	watches int
}

type testRead struct {
	Request
	off  int
	p    []byte
	done bool
}

type socketLoop struct{ *testLoop }

func (l socketLoop) Watch(socket int, token uint32) {
	l.watches++
	go func() {
		for n := 0; n <= 0; n, _ = unix.Poll([]unix.PollFd{{Fd: int32(socket), Events: unix.POLLIN}}, -1) {
		}
		l.Wake(token)
	}()
}

func (l *testLoop) Wake(token uint32) { l.tokens <- token }

func (l *testLoop) Done(tag uint32) {
	if l.reads[tag].done {
		l.t.Errorf("read %d has ended twice", tag)
	}
	l.reads[tag].done = true
	l.held--
}

// withLoops runs a test with a Loop and with a SocketLoop.
func withLoops(t *testing.T, cfg Config, test func(*testing.T, *testLoop)) {
	for _, name := range []string{"goroutines", "sockets"} {
		t.Run(name, func(t *testing.T) {
			l := &testLoop{fixture: newFixture(t, cfg), t: t, tokens: make(chan uint32, 64)}
			if l.batch = l.NewBatch(l); name == "sockets" {
				l.batch = l.NewBatch(socketLoop{l})
				testkit.Eventually(t, "the pool has a serial connection", func() bool {
					l.add(0, 1)
					l.runUntil(0)
					return l.watches > 0
				})
			}
			defer l.batch.Close()
			l.reads, l.hedging.vectors.n = nil, 0 // Samples must not change the delay.
			l.gets.Store(0)
			l.SetHedgeDelay(time.Hour)
			test(t, l)
		})
	}
}

func (l *testLoop) add(off, n int) *testRead {
	l.t.Helper()
	r := &testRead{off: off, p: make([]byte, n)}
	if !l.Plan(l.t.Context(), &r.Request, []cfs.Extent{l.extent}, uint64(off), r.p) || r.Filled() {
		l.t.Fatalf("the read at %d is not for a batch", off)
	}
	l.batch.Add(&r.Request, uint32(len(l.reads)))
	l.reads, l.held = append(l.reads, r), l.held+1
	return r
}

// runUntil handles events until the batch holds n reads.
func (l *testLoop) runUntil(n int) {
	for l.batch.Send(); l.held > n; l.batch.Send() {
		select {
		case token := <-l.tokens:
			l.batch.Handle(token)
		case <-time.After(testkit.Timeout):
			l.t.Fatalf("the batch still holds %d reads", l.held)
		}
	}
}

// wantFilled checks that all reads but those given have their data.
func (l *testLoop) wantFilled(except ...*testRead) {
	l.t.Helper()
	for _, r := range l.reads {
		if want := !slices.Contains(except, r); r.Filled() != want || want && !bytes.Equal(r.p, l.data[r.off:][:len(r.p)]) {
			l.t.Errorf("the read at %d has wrong data, or is filled: %v", r.off, r.Filled())
		}
	}
}

const shardBytes = stripeSize / 4

func TestBatchSharesRequests(t *testing.T) {
	for name, cfg := range map[string]Config{"plain": {}, "encrypted": encrypted(Config{})} {
		t.Run(name, func(t *testing.T) {
			withLoops(t, cfg, func(t *testing.T, l *testLoop) {
				for i := range 2 * wire.MaxVectorRanges {
					l.add(i*8*cfs.BlockSize+i, 1000)
				}
				l.add(shardBytes-5000, MaxBatchedRead) // in two shards
				l.runUntil(0)
				if l.wantFilled(); l.gets.Load() != 3 {
					t.Errorf("%d requests, want 3", l.gets.Load())
				}
			})
		})
	}
}

func TestBatchGivesUpOnlyFailedReads(t *testing.T) {
	withLoops(t, Config{}, func(t *testing.T, l *testLoop) {
		l.remove(1)
		l.mu.Lock()
		l.shards[1][2].data[0] ^= 1
		l.mu.Unlock()
		l.add(0, 100)
		missing, corrupt, partly := l.add(shardBytes, 100), l.add(2*shardBytes, 100), l.add(shardBytes-50, 100)
		l.add(3*shardBytes, 100)
		l.runUntil(0)
		if l.wantFilled(missing, corrupt, partly); l.stats.CRCFailures.Load() != 1 {
			t.Errorf("%d checksum failures", l.stats.CRCFailures.Load())
		}
	})
}

func TestBatchAvoidsOldServer(t *testing.T) {
	withLoops(t, Config{}, func(t *testing.T, l *testLoop) {
		l.old.Store(true)
		l.add(0, 100)
		ignored := l.add(2*cfs.BlockSize, 100)
		l.runUntil(0)
		l.wantFilled(ignored)
		if l.Plan(t.Context(), new(Request), []cfs.Extent{l.extent}, 0, make([]byte, 1)) {
			t.Error("the server gets another vector")
		}
	})
}

func TestLateVectorHoldsUpNothing(t *testing.T) {
	withLoops(t, Config{}, func(t *testing.T, l *testLoop) {
		unblock := l.block(t, 1)
		l.SetHedgeDelay(time.Millisecond)
		beside, slow := l.add(0, 100), l.add(shardBytes, 100)
		l.batch.Send()
		l.SetHedgeDelay(time.Hour)
		l.add(2*shardBytes, 100)
		l.runUntil(0)
		l.wantFilled(beside, slow)

		unblock()
		for slices.ContainsFunc(l.batch.vectors, func(v *vector) bool { return v != nil }) {
			l.batch.Handle(<-l.tokens)
		}
		if !bytes.Equal(slices.Concat(beside.p, slow.p), make([]byte, 200)) {
			t.Error("the late reply has written to buffers that were returned")
		}
	})
}

// Without a budget the link may be congested, and a second fetch would make that worse.
func TestLateVectorWaitsWithoutBudget(t *testing.T) {
	withLoops(t, Config{}, func(t *testing.T, l *testLoop) {
		unblock := l.block(t, 0)
		l.SetHedgeDelay(time.Millisecond)
		l.hedging.budget.balance.Store(0)
		l.add(0, 100)
		l.batch.Send()
		for !l.batch.vectors[0].late {
			l.batch.Handle(<-l.tokens)
		}
		unblock()
		l.runUntil(0)
		l.wantFilled()
	})
}
