package placement

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestVerifyRejectsInvalidPlans(t *testing.T) {
	a, b, spare := cfs.MakeDeviceID(1, 0), cfs.MakeDeviceID(2, 0), cfs.MakeDeviceID(3, 0)
	old := cfs.PG{ID: 1, Geometry: cfs.Geometry{K: 1, M: 1}, Slots: []cfs.Slot{{Device: a}, {Device: b}}}
	m := &cfs.Map{Groups: []cfs.PG{old}, Devices: []cfs.Device{{ID: a}, {ID: b}, {ID: spare}}}
	for want, corrupt := range map[string]func(*cluster, *cfs.PG){
		"<nil>": func(*cluster, *cfs.PG) {},
		"(1)":   func(_ *cluster, g *cfs.PG) { g.Key++ },
		"(2)":   func(_ *cluster, g *cfs.PG) { g.Slots[1] = cfs.Slot{Device: spare} },
		"(3)":   func(_ *cluster, g *cfs.PG) { g.Writable = true },
		"(4)":   func(_ *cluster, g *cfs.PG) { g.Slots[1].Device = cfs.MakeDeviceID(1, 1) },
		"(5)":   func(c *cluster, _ *cfs.PG) { c.device(spare).incoming-- },
	} {
		c := newCluster(m, func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{RawBytes: 10} })
		c.setSlot(c.groups[0], 1, cfs.Slot{Device: spare, Filling: true, Source: b})
		plan := c.changedGroups()
		corrupt(c, &plan[0])
		if err := c.verify(plan); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("verify = %v, want %s", err, want)
		}
	}
}
