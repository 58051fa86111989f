package client_test

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/client"
)

func TestRandomWritesShareStripesAndCommits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice).withoutHooks()
		c := cl.mount(t)
		f := create(t, c, "f")
		const writes, block = 2048, 4096
		want, data := make([]byte, (2*writes-1)*block), randomBytes(1, writes*block)
		for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(writes) {
			p := data[i*block:][:block]
			write(t, f, p, uint64(2*i*block))
			copy(want[2*i*block:], p)
		}
		same(t, "before the commit", readAll(t, f, 1<<20), want)
		must(t, f.Close(t.Context()))
		if shards, commits := counter(t, c, "shards_put"), counter(t, c, "commits"); shards > 6*writes/256 || commits > writes/256 {
			t.Errorf("%d writes took %d shards and %d commits", writes, shards, commits)
		}
		check(t, cl.mount(t), "f", want)
	})
}

func TestDirtyMemoryIsReported(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var reported atomic.Int64
		c := newCluster(t, oneDevice).mount(t, func(cfg *client.Config) {
			cfg.OnDirtyMemory = func(bytes int64) { reported.Add(bytes) }
		})
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			write(t, create(t, c, name), make([]byte, 900<<10), 0)
		}
		time.Sleep(client.CommitAfter / 2)
		if got := reported.Load(); got != 4<<20 {
			t.Errorf("%d bytes are reported for five chunks of almost 1 MiB", got)
		}
		unmount(t, c)
		if got := reported.Load(); got != 0 {
			t.Errorf("%d bytes are reported after Close", got)
		}
	})
}
