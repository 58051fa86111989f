package lease

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestKeepQuietlyRefusesRatherThanWaitOrOverflow(t *testing.T) {
	const maxOpens = 3
	tab := NewTable(Config{Term: 1, LeaseTime: time.Second, MaxKeys: 100, MaxAll: 100, MaxOpens: maxOpens})
	tab.AddSession(1, true)
	tab.AddSession(2, true)

	var removal Change
	tab.Begin(&removal, 2, false, []Key{{Kind: Open, Ino: 7}}, 0)
	if tab.KeepQuietly(1, 7) {
		t.Error("a file is kept although its removal has already asked the keepers")
	}
	for n := range cfs.Ino(maxOpens + 1) {
		if got, want := tab.KeepQuietly(1, 10+n), n < maxOpens; got != want {
			t.Errorf("with %d of %d records in use, KeepQuietly is %v", n, maxOpens, got)
		}
	}
}
