package stripeio

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// A later release may create wider groups, and its clients may fill their stripes.
func TestWideGroups(t *testing.T) {
	for _, c := range []struct {
		cfs.Geometry
		size int
		cfg  Config
	}{
		{cfs.Geometry{K: 8, M: 3}, 8 << 20, Config{}},
		{cfs.Geometry{K: 8, M: 3}, 1<<20 + 1, encrypted(Config{})},
		{cfs.Geometry{K: 16, M: 4}, 1<<20 + 1, Config{}},
		{cfs.Geometry{K: 146, M: 4}, MaxStripeBytes, Config{}},
	} {
		t.Run(fmt.Sprint(c.Geometry, "/", c.size), func(t *testing.T) {
			f := newFixtureOf(t, c.cfg, c.Geometry, c.size)
			if got := f.maps.Current().StripeBytes(); got != MaxStripeBytes || int(f.extent.Len) != c.size {
				t.Fatalf("a full stripe has %d bytes, and Put has written %d", got, f.extent.Len)
			}
			f.verify(t, c.size)
			for i := range uint32(c.M) {
				f.remove(2*i + 1)
			}
			p := make([]byte, c.size-5000)
			if must(t, f.Read(t.Context(), []cfs.Extent{f.extent}, 5000, p, true)); !bytes.Equal(p, f.data[5000:]) {
				t.Errorf("wrong data without %d shards", c.M)
			}
		})
	}
}
