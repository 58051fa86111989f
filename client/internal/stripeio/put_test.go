package stripeio

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestPreferredGeometryHasNoFallback(t *testing.T) {
	m := &cfs.Map{}
	var slots []cfs.Slot
	for i := range 6 {
		m.Nodes = append(m.Nodes, cfs.Node{ID: device(i).Node(), State: cfs.StateUp})
		m.Devices = append(m.Devices, cfs.Device{ID: device(i), State: cfs.StateUp})
		slots = append(slots, cfs.Slot{Device: device(i)})
	}
	m.Groups = []cfs.PG{
		{ID: 1, Geometry: cfs.Geo4p2, Writable: true, Slots: slots},
		{ID: 2, Geometry: cfs.Geo1p2, Writable: true, Slots: slots[:3]},
	}
	l, c := newLayout(m), &Client{}
	const size = cfs.SmallStripe + 1
	if g := c.pickGroup(l, size, false); g == nil || g.ID != 1 {
		t.Errorf("with all devices usable: group %+v, want 1", g)
	}
	c.full.until = map[cfs.DeviceID]time.Time{device(5): time.Now().Add(time.Hour)}
	c.full.n.Add(1)
	if g := c.pickGroup(l, size, true); g == nil || g.ID != 2 {
		t.Errorf("in any geometry: group %+v, want 2", g)
	}
	if g := c.pickGroup(l, size, false); g != nil {
		t.Errorf("in the preferred geometry: group %+v, want none", g)
	}
}
