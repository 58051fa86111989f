package raftmeta

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// logged returns the number of log entries that the leader applies during fn.
func (c *cluster) logged(fn func()) uint64 {
	before := c.leader().node.indexes.applied.Load()
	fn()
	return c.leader().node.indexes.applied.Load() - before
}

// This test runs in real time, because a simulated clock stops while a goroutine waits for a mutex.
func TestHeartbeatsDoNotWaitForTheLeaseTable(t *testing.T) {
	c := newCluster(t, 1, func(cfg *Config) { cfg.LeaseTime = time.Hour })
	reader, writer := c.holder(), c.holder()
	reader.leased(cfs.Query{Kind: cfs.QueryGetAttr, Ino: cfs.RootIno})
	n := c.leader().node
	l := n.leading.Load().leases
	ch := &change{l: l, cmd: &cfs.Command{Session: writer.id}}
	p := &proposal{change: ch, done: make(chan outcome, 1)}
	n.waiting.Add(1)
	func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		n.loop.do(func() error { p.fail(n, cfs.Canceled); return nil })
		passed := make(chan struct{})
		n.loop.do(func() error { close(passed); return nil })
		select {
		case <-passed:
		case <-time.After(patience):
			t.Fatal("the Raft loop waits for the table")
		}
		inSnapshot := &cfs.Query{Kind: cfs.QueryGetAttr, Ino: cfs.RootIno.InSnapshot(1)}
		if a, err := l.namespace(t.Context(), inSnapshot); err != nil || a.Kind != cfs.Stale {
			t.Errorf("a query of a missing snapshot: answer %+v, error %v", a, err)
		}
		for range 3 {
			if epoch := reader.beat(); epoch != reader.epoch {
				t.Errorf("the epoch has changed from %d to %d", reader.epoch, epoch)
			}
		}
	}()
	<-p.done
	reader.leased(cfs.Query{Kind: cfs.QueryGetAttr, Ino: cfs.RootIno})
}

func TestReadersLogOneAccessTime(t *testing.T) { inBubble(t, testReadersLogOneAccessTime) }

func testReadersLogOneAccessTime(t *testing.T) {
	c := newCluster(t, 3, nil)
	readers := lockers(c, 100)
	time.Sleep(time.Second)
	report := func(r *locker, floor uint64) {
		r.seq++
		op := cfs.Op{Kind: cfs.OpSetAttr, Ino: r.ino, Mask: cfs.SetRelatime, Attr: cfs.Attr{AtimeNS: time.Now().UnixNano() + int64(r.id)}}
		reply, err := c.command(&cfs.Command{Session: r.id, Seq: r.seq, LowWater: r.seq, Floor: floor, Ops: []cfs.Op{op}})
		if err != nil || reply.Kind != cfs.KindOK || len(reply.Results) != 1 {
			t.Errorf("reply %+v, error %v", reply, err)
		}
	}
	all := func() {
		var wg sync.WaitGroup
		for _, r := range readers {
			wg.Go(func() { report(r, 1) })
		}
		wg.Wait()
	}
	if first, second := c.logged(all), c.logged(all); first != 1 || second != 0 {
		t.Errorf("the reports took %d log entries, and then %d", first, second)
	}

	// The client relies on the marks in a command that has succeeded.
	if n := c.logged(func() { report(readers[1], 9) }); n != 1 {
		t.Errorf("a higher floor took %d log entries", n)
	}
	r := readers[2]
	r.seq++
	abandoned := create(r.id, r.seq, "late")
	report(r, 1)
	if reply, err := c.command(abandoned); err != nil || reply.Kind != cfs.Replayed {
		t.Errorf("a command below the low-water mark: reply %+v, error %v", reply, err)
	}
}

func TestUnlockWakesFewWaiters(t *testing.T) { inBubble(t, testUnlockWakesFewWaiters) }

func testUnlockWakesFewWaiters(t *testing.T) {
	const waiters = 60
	c := newCluster(t, 1, nil)
	all := lockers(c, waiters+1)
	c.leader().node.leading.Load().waits.keep = time.Hour // Only a wake ends a wait.
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	all[0].must(posix(1, cfs.LockWrite, 0))
	var wg sync.WaitGroup
	for _, l := range all[1:] {
		wg.Go(func() {
			if err := l.acquire(ctx, posix(1, cfs.LockWrite, 0)); err != nil {
				t.Error(err)
			}
			time.Sleep(20 * time.Millisecond)
			l.must(posix(1, cfs.LockNone, 0))
		})
	}
	c.wait("all to wait", func() bool { return c.waiting() == waiters })
	if n := c.logged(func() { all[0].must(posix(1, cfs.LockNone, 0)); wg.Wait() }); n > waiters*(2+2*maxWoken) {
		t.Errorf("%d log entries for %d waiters", n, waiters)
	}
}

func TestSessionsResumeTogether(t *testing.T) { inBubble(t, testSessionsResumeTogether) }

func testSessionsResumeTogether(t *testing.T) {
	const sessions = 50
	c := newCluster(t, 3, func(cfg *Config) { cfg.SessionTimeout = 2 * time.Second })
	c.wait("the current level", func() bool {
		for _, m := range c.members {
			c.beat(m)
		}
		return c.leader().node.Map().Level >= cfs.LevelSuspension
	})
	var all []*holder
	for range sessions {
		all = append(all, &holder{c: c, id: c.session()})
	}
	keeper := &c.leader().node.leading.Load().sessions
	suspended := func() int { return len(keeper.filter(func(_ cfs.SessionID, s *liveness) bool { return s.suspended })) }
	c.wait("all to be suspended", func() bool { return suspended() == sessions })
	time.Sleep(time.Second)
	n := c.logged(func() {
		var wg sync.WaitGroup
		for _, h := range all {
			wg.Go(func() { h.beat() })
		}
		wg.Wait()
	})
	if n > sessions/5 || suspended() > 0 {
		t.Errorf("%d log entries for %d sessions, of which %d are still suspended", n, sessions, suspended())
	}
}
