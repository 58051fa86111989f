package stripeio

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/bufpool"
	"github.com/claudefs/claudefs/ec"
)

func TestDataShardsMatchASplit(t *testing.T) {
	c, rng := &Client{buffers: bufpool.New()}, rand.New(rand.NewPCG(1, 2))
	data := make([]byte, 200<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for range 500 {
		g := []cfs.Geometry{cfs.Geo1p2, cfs.Geo4p2, {K: 3, M: 2}, {K: 8, M: 2}}[rng.IntN(4)]
		var p Pieces
		for rest := data; len(rest) > 0; {
			n := min(len(rest), 1+rng.IntN(1<<rng.IntN(19)))
			p, rest = append(p, rest[:n]), rest[n:]
		}
		dropped := rng.IntN(len(data))
		p.Drop(dropped)
		n := 1 + rng.IntN(p.Len())
		padded := make([]byte, ec.StripeBytes(g, uint32(n)))
		copy(padded, data[dropped:][:n])
		want, err := ec.Split(nil, g, uint32(n), padded)
		must(t, err)

		got := make([][]byte, g.K)
		copies := c.dataShards(got, g, p, n, nil)
		if !slices.EqualFunc(got, want, bytes.Equal) {
			t.Fatalf("%v, %d bytes from %d on, in %d pieces: wrong shards", g, n, dropped, len(p))
		}
		copies.Free()
	}
}

func TestWholeShardsAreNotCopied(t *testing.T) {
	c, mib := &Client{buffers: bufpool.New()}, make([]byte, 1<<20)
	for _, tc := range []struct {
		p      Pieces
		copied int
	}{
		{Pieces{mib}, 0},
		{Pieces{mib, mib, mib, mib}, 0},
		{Pieces{mib[1:]}, 256 << 10},
		{Pieces{mib, mib, mib}, 2 * 768 << 10},
	} {
		copies := c.dataShards(make([][]byte, 4), cfs.Geo4p2, tc.p, tc.p.Len(), nil)
		if len(copies.Bytes) != tc.copied {
			t.Errorf("of %d bytes in %d pieces, %d are copied, want %d", tc.p.Len(), len(tc.p), len(copies.Bytes), tc.copied)
		}
		copies.Free()
	}
}
