package faults

import (
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire"
)

// Every put may be late, lost with its connection, answered into the void, or come
// twice, the second time long after its file was written anew; commands come twice and
// lose their answers too. Files are what they should be.
func TestTransport(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) {
		s.Proxies = true
		s.ServerArgs = []string{"--reclaim-interval", "2s"}
	})
	mt := harness.Mount(t, c, "mnt")
	seed := harness.NewSeed(t)
	rng := harness.NewRand(seed, 100)
	m := newModel(t, mt.Point, seed)
	var mu sync.Mutex
	var delayed, cut, unanswered, twice int
	decide := func(r proxy.Request) (f proxy.Fate) {
		mu.Lock()
		defer mu.Unlock()
		put, command := r.Op == wire.OpPutShard, r.Op == wire.OpCommand
		switch n := rng.IntN(1000); {
		case !put && !command:
		case n < 6:
			cut++
			f.CutRequest = true
		case n < 12:
			unanswered++
			f.CutReply = true
		case put && n < 400:
			delayed++
			f.Delay = nemesis.Range{Max: 100 * time.Millisecond}.Pick(rng)
		case put && n < 700:
			twice++
			f.Twice, f.Again = true, nemesis.Range{Max: 3 * time.Second}.Pick(rng)
		case command && n < 100:
			twice++
			f.Twice, f.Again = true, nemesis.Range{Max: time.Second}.Pick(rng)
		}
		return f
	}
	for n := 1; n <= c.Nodes(); n++ {
		c.Proxy(n).SetFates(decide)
	}
	m.run()
	func() {
		defer m.stop()
		time.Sleep(harness.ChaosTime(6 * time.Second))
		testkit.Eventually(t, "every kind of fault has happened", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return min(delayed, cut, unanswered, twice) > 0
		})
	}()
	m.remount(mt)
	m.verify("through a bad transport")
	for n := 1; n <= c.Nodes(); n++ {
		c.Proxy(n).SetFates(nil)
	}
	mu.Lock()
	t.Logf("%d requests late, %d cut, %d unanswered, %d sent twice", delayed, cut, unanswered, twice)
	mu.Unlock()
	if err := c.WaitUsable(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.remount(mt)
	m.verify("through a good transport again")
	harness.Settle(t, c, mt)
}
