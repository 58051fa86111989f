package stripeio

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Every write asks, so the result must not come from a scan of the devices.
func TestAnyFullScansNoDevices(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		c := &Client{maps: &MapCache{}}
		want := func(what string, full bool) {
			if c.AnyFull() != full {
				t.Errorf("%s: AnyFull = %v", what, !full)
			}
		}
		for _, full := range []bool{true, false} {
			l := newLayout(&cfs.Map{Nodes: []cfs.Node{{ID: 1}}, Devices: []cfs.Device{{ID: device(0), Full: full}}})
			l.devices = nil
			c.maps.current.Store(l)
			want("by the map", full)
		}
		c.noteFailure(device(0), cfs.NoSpace)
		want("after a failed put", true)
		time.Sleep(2 * avoidFor)
		want("later", false)
	})
}
