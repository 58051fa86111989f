package admin

import (
	"testing"
	"time"
)

func TestRateMeter(t *testing.T) {
	var m rateMeter
	for i, c := range []struct{ bytes, want uint64 }{{100, 0}, {100, 0}, {300, 100}, {300, 100}, {900, 300}, {10, 0}} {
		if got := m.observe(c.bytes, time.Unix(100+int64(i), 0)); got != c.want {
			t.Errorf("after %d s: %d bytes/s, want %d", i, got, c.want)
		}
	}
}
