package stripeio

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// encrypted returns a Config that makes newFixture's group an encrypted one.
func encrypted(cfg Config) Config {
	cfg.FetchKeys = func(context.Context) (GroupKeys, error) {
		return GroupKeys{{ID: 1}: bytes.Repeat([]byte{7}, stripeKeyBytes)}, nil
	}
	return cfg
}

func TestEncryptedReads(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *fixture){
		"healthy":  func(*testing.T, *fixture) {},
		"degraded": func(_ *testing.T, f *fixture) { f.remove(0, 2) },
		"hedged":   func(t *testing.T, f *fixture) { f.block(t, 1); f.SetHedgeDelay(0) },
		"cached": func(t *testing.T, f *fixture) {
			f.Prefetch([]cfs.Extent{f.extent})
			testkit.Eventually(t, "the stripe is cached", func() bool { return f.Cached(&f.extent) })
			f.remove(0, 1, 2, 3, 4, 5)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, encrypted(Config{}))
			prepare(t, f)
			r := rand.New(rand.NewPCG(1, 2))
			for i := range 40 {
				off, n := 0, stripeSize
				if i > 0 {
					off = r.IntN(stripeSize)
					n = 1 + r.IntN(min(stripeSize-off, 1<<(i%23)))
				}
				p := make([]byte, n)
				err := f.Read(t.Context(), []cfs.Extent{f.extent}, uint64(off), p, name == "degraded")
				if err != nil || !bytes.Equal(p, f.data[off:off+n]) {
					t.Fatalf("Read of %d bytes at %d returned wrong data or an error: %v", n, off, err)
				}
			}
		})
	}
}

func TestStripesShareNoKeyStream(t *testing.T) {
	f := newFixture(t, encrypted(Config{}))
	const n = 100_001
	buf := bytes.Repeat([]byte("x"), n)
	seen := map[string]bool{}
	for range 2 {
		x, _, err := f.Put(t.Context(), f, buf, n)
		must(t, err)
		f.mu.Lock()
		shards := maps.Clone(f.shards[x.Stripe.Counter])
		f.mu.Unlock()
		for i, s := range shards {
			if bytes.Contains(s.data, buf[:8]) || seen[string(s.data[:16])] {
				t.Errorf("shard %d holds plain text or repeats a key stream", i)
			}
			seen[string(s.data[:16])] = true
		}
	}
	if bytes.Count(buf, []byte("x")) != len(buf) {
		t.Error("Put changed the caller's buffer")
	}
}

func TestReadOfDroppedGroupReportsMissingShard(t *testing.T) {
	f := newFixture(t, encrypted(Config{}))
	c := New(t.Context(), Config{Maps: f.maps, Pool: f.cfg.Pool, FetchKeys: func(context.Context) (GroupKeys, error) { return nil, nil }})
	defer c.Close()
	if err := c.Read(t.Context(), []cfs.Extent{f.extent}, 0, make([]byte, 10), false); !errors.Is(err, ErrShardMissing) {
		t.Errorf("got %v, want ErrShardMissing", err)
	}
}
