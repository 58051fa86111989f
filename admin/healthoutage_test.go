package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// farmWithoutARack has 100 nodes of 12 devices in 10 racks, 7,600 groups, and is 80 % full. The
// first rack is out.
func farmWithoutARack() *survey {
	const nodes, devices, groups, capacity = 100, 12, 7600, 30_000_000_000_000
	m := &cfs.Map{Level: cfs.MaxLevel}
	v := &survey{State: &conn.State{Map: m, FromLeader: true, Usage: map[cfs.PGID]cfs.GroupUsage{}, Reply: &wirepb.StatusReply{}}}
	for i := range nodes {
		n := cfs.Node{ID: cfs.NodeID(i + 1), State: cfs.StateUp, Domain: fmt.Sprint("rack-", i/10), Voter: i%20 == 10}
		state := cfs.StateUp
		if i < 10 {
			n.State, state = cfs.StateDown, cfs.StateOut
		}
		m.Nodes = append(m.Nodes, n)
		v.servers = append(v.servers, conn.Inspection{Node: n, Reply: &wirepb.InspectReply{Unreachable: []uint32{99}}})
		for slot := range uint16(devices) {
			id := cfs.MakeDeviceID(n.ID, slot)
			if m.Devices = append(m.Devices, cfs.Device{ID: id, State: state, Capacity: capacity}); state == cfs.StateOut {
				m.Jobs = append(m.Jobs, cfs.Job{Device: id, Kind: cfs.JobRebuild, State: cfs.JobRunning})
			}
		}
	}
	for i := range groups {
		g := cfs.PG{ID: cfs.PGID(i + 1), Geometry: cfs.Geo4p2, Writable: i%10 == 1}
		for slot := range 6 {
			g.Slots = append(g.Slots, cfs.Slot{Device: m.Devices[(i+slot)%10*120+i/10%120].ID})
		}
		m.Groups = append(m.Groups, g)
		v.Usage[g.ID] = cfs.GroupUsage{PG: g.ID, Stripes: 1, RawBytes: nodes * devices * capacity * 8 / 10 / groups}
	}
	return v
}

func TestRackOutageHasFewReasons(t *testing.T) {
	h := farmWithoutARack().health()
	var causes []Reason
	for _, r := range h.Reasons {
		if !r.Consequence && r.Severity != severityWarning {
			causes = append(causes, r)
		}
	}
	if len(h.Reasons) > 20 || len(causes) != 2+maxReasonsOfAKind+1 {
		t.Fatalf("%d reasons, with the causes %+v", len(h.Reasons), causes)
	}
	if want := "failure domain rack-0 is down: nodes 1, 2, 3, 4, 5, 6, 7, 8, 9, 10"; causes[0].Text != want {
		t.Errorf("first cause %q, want %q", causes[0].Text, want)
	}
	if r := causes[1]; !strings.Contains(r.Text, "from nodes 1, 2, 3, 4, 5, 6, 7, 8 and 2 more is waiting, to leave") || !strings.Contains(r.NextStep, `"cfs admin node drain 1"`) {
		t.Errorf("second cause %+v", r)
	}
	if want := "95 more reports about links and clients are not shown"; causes[len(causes)-1].Text != want {
		t.Errorf("last cause %+v, want %q", causes[len(causes)-1], want)
	}
	if !slices.Contains(h.Problems, "node 10 is down") || !slices.Contains(h.Problems, "node 100 cannot reach node 99") {
		t.Errorf("the problems are incomplete: %q", h.Problems)
	}
}

func BenchmarkFarmStatus(b *testing.B) {
	for b.Loop() {
		v := farmWithoutARack()
		v.health()
		v.margin()
		v.pendingRebuilds()
		newSpace(nil, newDevices(v.State, v.servers), newGroups(v.State))
	}
}
