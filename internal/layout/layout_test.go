package layout

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// newMap returns a new cluster whose nodes have the given numbers of devices of 1 GiB.
func newMap(devices ...int) *cfs.Map {
	m := &cfs.Map{}
	for i, n := range devices {
		id := cfs.NodeID(i + 1)
		m.Nodes = append(m.Nodes, cfs.Node{ID: id, State: cfs.StateUp})
		for slot := range n {
			m.Devices = append(m.Devices, cfs.Device{ID: cfs.MakeDeviceID(id, uint16(slot)), State: cfs.StateUp, Capacity: 1 << 30})
		}
	}
	m.Settings = cfs.Settings{Redundancy: Automatic(m), AutoRedundancy: true}
	return m
}

func describe(l Layout) string {
	if !l.OK() {
		return "blocked"
	}
	return fmt.Sprintf("%s, %s", l.Geometry, l.Protection())
}

func TestLayoutOfNewClusters(t *testing.T) {
	for _, k := range []struct {
		devices              []int
		healthy              string
		gib                  float64
		deviceDown, nodeDown string
	}{
		{[]int{1}, "1+0, no failure", 1, "blocked", "blocked"},
		{[]int{2}, "2+2, 1 device", 1, "blocked", "blocked"},
		{[]int{3}, "4+2, 1 device", 2, "2+2, 1 device", "blocked"},
		{[]int{6}, "4+2, 2 devices", 4, "3+2, 2 devices", "blocked"},
		{[]int{1, 1}, "2+2, 1 node", 1, "blocked", "blocked"},
		{[]int{2, 2}, "2+2, 1 node or 2 devices", 2, "1+2, 1 node or 2 devices", "blocked"},
		{[]int{1, 1, 1}, "4+2, 1 node", 2, "2+2, 1 node", "2+2, 1 node"},
		{[]int{2, 1, 1}, "4+2, 1 node", 2, "4+2, 1 node", "2+2, 1 node"},
		{[]int{1, 1, 1, 1}, "4+2, 1 node", 8. / 3, "4+2, 1 node", "4+2, 1 node"},
		{[]int{1, 2, 2}, "3+2, 1 node or 2 devices", 3, "2+2, 1 node or 2 devices", "2+2, 1 node or 2 devices"},
		{[]int{2, 2, 2}, "4+2, 1 node or 2 devices", 4, "3+2, 1 node or 2 devices", "2+2, 1 node or 2 devices"},
		{[]int{3, 4, 4}, "4+2, 1 node or 2 devices", 7, "4+2, 1 node or 2 devices", "2+2, 1 node or 2 devices"},
	} {
		m := newMap(k.devices...)
		want := func(when, want string) {
			l, _ := Current(m)
			if got := describe(l); got != want || (Blocked(m) == "") != l.OK() {
				t.Errorf("%v %s: %s (%q), want %s", k.devices, when, got, Blocked(m), want)
			}
			if total, _ := Space(m, nil); float64(total)/(1<<30) < k.gib*0.999 || float64(total)/(1<<30) > k.gib {
				t.Errorf("%v %s: holds %d bytes, want %.2f GiB", k.devices, when, total, k.gib)
			}
		}
		want("with all up", k.healthy)
		m.Devices[0].State = cfs.StateDown
		want("with a device down", k.deviceDown)
		m.Nodes[0].State = cfs.StateDown
		want("with a node down", k.nodeDown)
	}
}

// TestMinimumHolds checks every subset of the devices against every setting.
func TestMinimumHolds(t *testing.T) {
	all := installed(newMap(3, 2, 1, 1))
	for subset := range 1 << len(all) {
		var devices []cfs.DeviceID
		for i, d := range all {
			if subset>>i&1 != 0 {
				devices = append(devices, d)
			}
		}
		for floor := range cfs.RedundancyNone + 1 {
			l := Best(devices, floor)
			if l.OK() && (l.Redundancy() > floor || !l.Fits(devices)) || !l.OK() && floor == cfs.RedundancyNone && subset != 0 {
				t.Errorf("%v with minimum %s: %s", devices, floor, describe(l))
			}
		}
	}
}

func TestLopsidedCluster(t *testing.T) {
	m := newMap(6, 1)
	for _, want := range []string{"2+2, 1 node", "4+2, 2 devices"} {
		if got := describe(Target(m)); got != want {
			t.Errorf("with minimum %s: %s, want %s", m.Settings.Redundancy, got, want)
		}
		m.Settings = cfs.Settings{Redundancy: cfs.RedundancyDevice}
	}
}

func TestFullDevicesDoNotCostRedundancy(t *testing.T) {
	m := newMap(1, 1, 1)
	m.Settings = cfs.Settings{Redundancy: cfs.RedundancyNone}
	for _, want := range []string{"2+2, 1 node", "4+2, 1 node"} {
		for i := range m.Devices {
			if !m.Devices[i].Full {
				m.Devices[i].Full = true
				break
			}
		}
		if l, _ := Current(m); describe(l) != want {
			t.Errorf("%+v: %s, want %s", m.Devices, describe(l), want)
		}
	}
}

func TestOutageIsNotLackOfSpace(t *testing.T) {
	for _, nodes := range [][]int{{3, 3}, {1, 1, 1}, {1, 1, 1, 1, 1, 1}} {
		m := newMap(nodes...)
		for i := range m.Devices {
			m.Devices[i].State = cfs.StateOut
			l, _ := Awaited(m)
			if _, free := Space(m, nil); free == 0 || l.Room(Free(m, nil)) == 0 {
				t.Errorf("nodes %v with %d devices out: %d bytes are free, and %d in layout %v", nodes, i+1, free, l.Room(Free(m, nil)), l)
			}
		}
	}
}
