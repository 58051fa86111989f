package client_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestNoHedge checks that a client with NoHedge waits for a slow node.
func TestNoHedge(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testNoHedge)
}

func testNoHedge(t *testing.T) {
	cl := newCluster(t, threeNodes)
	data := randomBytes(1, 8<<20)
	slow := cl.dataShards(put(t, cl.mount(t), "f", data))[0].dev.Node()
	c := cl.mount(t, func(cfg *client.Config) { cfg.NoHedge = true })
	f := open(t, c, "f", unix.O_RDONLY)
	client.Stripeio(c).SetHedgeDelay(stripeio.MinHedgeDelay)
	cl.faults[slow].lateReads.Store(int64(20 * time.Millisecond))
	p := make([]byte, 4096)
	_, err := f.Read(t.Context(), p, 0)
	must(t, err)
	same(t, "the first block", p, data[:len(p)])
	if hedges, asked := c.Stats().Hedges(), cl.nodeReads.count(slow); hedges != 0 || asked != 1 {
		t.Errorf("%d hedges and %d requests to the slow node, want 0 and 1", hedges, asked)
	}
}

// TestHedgeWins: a node answers long after others could; reads do not wait for it, and
// what it sends late goes nowhere.
func TestHedgeWins(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testHedgeWins)
}

func testHedgeWins(t *testing.T) {
	cl := newCluster(t, threeNodes)
	data := randomBytes(1, 8<<20)
	ino := put(t, cl.mount(t), "f", data)
	slow := cl.dataShards(ino)[0].dev.Node()
	c := cl.mount(t)
	f := open(t, c, "f", unix.O_RDONLY)
	client.Stripeio(c).SetHedgeDelay(stripeio.MinHedgeDelay)
	cl.faults[slow].lateReads.Store(int64(150 * time.Millisecond))
	rng := rand.New(rand.NewPCG(1, 2))
	var bufs [][]byte
	for i := range 40 {
		n := 4096
		if i%8 == 0 {
			n = 3 << 20
		}
		off := rng.IntN(len(data) - n)
		p := make([]byte, n)
		_, err := f.Read(t.Context(), p, uint64(off))
		must(t, err)
		same(t, fmt.Sprint("at ", off), p, data[off:off+n])
		for j := range p {
			p[j] = 0xaa
		}
		bufs = append(bufs, p)
	}
	if c.Stats().HedgeWins() == 0 || cl.nodeReads.count(slow) == 0 {
		t.Errorf("%d hedges, %d won; the slow node was asked %d times", c.Stats().Hedges(), c.Stats().HedgeWins(), cl.nodeReads.count(slow))
	}
	cl.faults[slow].lateReads.Store(0)
	time.Sleep(200 * time.Millisecond) // until the late answers are there
	for i, p := range bufs {
		if !bytes.Equal(p, bytes.Repeat([]byte{0xaa}, len(p))) {
			t.Errorf("a late answer changed the memory of read %d", i)
		}
	}
	if client.Stripeio(c).AnyFailed() {
		t.Error("a slow device is suspected to have failed")
	}
	must(t, f.Close(t.Context()))
}

// TestDegradedReadsFetchOnce: while a node is down a sequential reader fetches about as
// many bytes as it reads, whatever the size of its reads, several of them at a time.
func TestDegradedReadsFetchOnce(t *testing.T) {
	inBubble(t, testDegradedReadsFetchOnce)
}

func testDegradedReadsFetchOnce(t *testing.T) {
	cl := newCluster(t, threeNodes).withoutHooks()
	data := randomBytes(1, 32<<20+12345)
	put(t, cl.mount(t), "f", data)
	cl.Servers[1].Kill()
	cl.markDown(2)
	for _, c := range []struct {
		piece, first, readers int
	}{{8 << 20, 0, 1}, {4 << 20, 0, 2}, {1 << 20, 0, 8}, {1 << 20, 300_000, 4}, {3 << 20, 0, 1}} {
		runStep(t, fmt.Sprintf("%dKiB from %d by %d", c.piece>>10, c.first, c.readers), func(t *testing.T) {
			m := cl.mount(t)
			client.Stripeio(m).SetHedgeDelay(time.Hour)
			f := open(t, m, "f", unix.O_RDONLY)
			offs := make(chan int)
			var wg sync.WaitGroup
			for range c.readers {
				wg.Go(func() {
					p := make([]byte, c.piece)
					for off := range offs {
						n, err := f.Read(t.Context(), p, uint64(off))
						if want := data[off:min(off+c.piece, len(data))]; err != nil || !bytes.Equal(p[:n], want) {
							t.Errorf("at %d: %d bytes, %v", off, n, err)
						}
					}
				})
			}
			for off := c.first; off < len(data); off += c.piece {
				offs <- off
			}
			close(offs)
			wg.Wait()
			if ratio := float64(m.Stats().BytesFetched()) / float64(len(data)-c.first); ratio > 1.3 || m.Stats().ShardsReconstructed() == 0 {
				t.Errorf("%.2f bytes fetched for each byte read, %d shards reconstructed", ratio, m.Stats().ShardsReconstructed())
			}
			must(t, f.Close(t.Context()))
		})
	}
	// A small read of a stripe does not fetch it whole.
	m := cl.mount(t)
	client.Stripeio(m).SetHedgeDelay(time.Hour)
	f := open(t, m, "f", unix.O_RDONLY)
	for off := 0; off < 4<<20; off += 1 << 19 {
		p := make([]byte, 4096)
		_, err := f.Read(t.Context(), p, uint64(off))
		must(t, err)
		same(t, "small", p, data[off:off+4096])
	}
	if got := m.Stats().BytesFetched(); got > 8*4*4096 {
		t.Errorf("%d bytes fetched for 8 small reads", got)
	}
	must(t, f.Close(t.Context()))
}

// Parallel readers reach a file in any order, so read-ahead may begin in the middle of a stripe.
func TestReorderedDegradedReadsFetchOnce(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const piece, first, readers = 1 << 20, 300_000, 4
		cl := newCluster(t, threeNodes).withoutHooks()
		data := randomBytes(1, 32<<20)
		put(t, cl.mount(t), "f", data)
		cl.Servers[1].Kill()
		cl.markDown(2)
		p := make([]byte, piece)
		for seed := range uint64(4) {
			m := cl.mount(t)
			client.Stripeio(m).SetHedgeDelay(time.Hour)
			f := open(t, m, "f", unix.O_RDONLY)
			rng := rand.New(rand.NewPCG(seed, 0))
			var waiting []int
			for next := first; next < len(data) || len(waiting) > 0; {
				for ; next < len(data) && len(waiting) < readers; next += piece {
					waiting = append(waiting, next)
				}
				i := rng.IntN(len(waiting)) * rng.IntN(2) // Most reads are in order.
				off := waiting[i]
				waiting = slices.Delete(waiting, i, i+1)
				n, err := f.Read(t.Context(), p, uint64(off))
				must(t, err)
				same(t, fmt.Sprint("at ", off), p[:n], data[off:min(off+piece, len(data))])
			}
			if got := m.Stats().BytesFetched(); int(got) > len(data) {
				t.Errorf("order %d: fetched %d bytes of a file of %d", seed, got, len(data))
			}
			must(t, f.Close(t.Context()))
			must(t, m.Close(t.Context()))
		}
	})
}
