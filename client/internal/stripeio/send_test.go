package stripeio

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestSendCached(t *testing.T) {
	cfg := Config{CacheBytes: 64 << 20}
	for plain, cfg := range map[bool]Config{true: cfg, false: encrypted(cfg)} {
		f := newFixture(t, cfg)
		content := make([]byte, stripeSize+Padding)
		rand.NewChaCha8([32]byte{1}).Read(content)
		stripe, _, err := f.Put(t.Context(), f, bytes.Clone(content), stripeSize)
		must(t, err)
		const skip, at, n = 5000, 100, 70_000
		x := stripe.Slice(skip, stripeSize)
		x.Off = at
		extents := []cfs.Extent{x}
		sends := func(off uint64) bool {
			return f.SendCached(t.Context(), extents, off, n, func(p []byte) bool {
				if !bytes.Equal(p, content[off+skip-at:][:n]) {
					t.Errorf("wrong data at %d", off)
				}
				return true
			})
		}
		if sends(at) {
			t.Error("sent an uncached stripe")
		}
		f.Prefetch(extents)
		for off, within := range map[uint64]bool{at - 1: false, at: true, x.End() - n: true, x.End() - n + 1: false, x.End(): false} {
			if got := sends(off); got != (within && plain) {
				t.Errorf("plain text %v, offset %d: sent is %v", plain, off, got)
			}
		}
	}
}
