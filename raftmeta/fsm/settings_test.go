package fsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func (h *harness) clusterMap() *cfs.Map { return h.read(&cfs.Query{Kind: cfs.QueryMap}).Map }

func (h *harness) setRedundancy(r cfs.Redundancy) {
	h.t.Helper()
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelLayouts}, cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{Redundancy: r}})
}

func (h *harness) wantConsistent() {
	h.t.Helper()
	if report, err := Check(h.kv); err != nil || report.Faults != 0 {
		h.t.Fatalf("check: %+v, %v", report, err)
	}
}

func TestIdentityNeverChanges(t *testing.T) {
	random := cfs.Op{Kind: cfs.OpSetSettings, Value: bytes.Repeat([]byte{7}, len(cfs.UUID{}))}
	seen := map[cfs.UUID]bool{{}: true}
	for i, stored := range []bool{false, false, true} {
		h := newHarness(t)
		h.kv = newMemKV()
		if err := Bootstrap(h.kv, "test", 0); err != nil {
			t.Fatal(err)
		}
		h.now += int64(i)
		h.do(0, cfs.Op{Kind: cfs.OpSetCA, CA: cfs.CA{Off: true}})
		if id := h.clusterMap().Identity; id != (cfs.UUID{}) {
			t.Fatalf("identity %s before the cluster has formed", id)
		}
		if stored {
			h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelLayouts}, random)
		}
		h.cluster(3, 2)
		id := h.clusterMap().Identity
		if seen[id] || stored != bytes.Equal(id[:], random.Value) {
			t.Errorf("cluster %d has identity %s", i, id)
		}
		seen[id] = true
		h.setRedundancy(cfs.RedundancyNode)
		if k := h.apply(&cfs.Command{Ops: []cfs.Op{random}}).Kind; k != cfs.Conflict {
			t.Errorf("a second identity: %v", k)
		}
		if err := Recover(h.kv, Recovery{Survivor: Member{ID: 1}, Index: h.index + 1000}); err != nil || h.clusterMap().Identity != id {
			t.Errorf("after upgrade and recovery: %s, was %s; error %v", h.clusterMap().Identity, id, err)
		}
		h.wantConsistent()
	}
}

func TestGroupsMustMeetTheMinimum(t *testing.T) {
	group := func(g cfs.Geometry, devices string) cfs.PG {
		pg := cfs.PG{Geometry: g, Writable: true}
		for d := range strings.FieldsSeq(devices) {
			pg.Slots = append(pg.Slots, cfs.Slot{Device: cfs.MakeDeviceID(cfs.NodeID(d[0]-'0'), uint16(d[2]-'0'))})
		}
		return pg
	}
	const never = cfs.RedundancyNone + 1
	for _, k := range []struct {
		group cfs.PG
		from  cfs.Redundancy
	}{
		{group(cfs.Geo2p2, "1/0 1/1 2/0 2/1"), cfs.RedundancyTwoDevices},
		{group(cfs.Geo2p2, "1/0 2/0 1/0 2/0"), cfs.RedundancyNode},
		{group(cfs.Geo2p2, "1/0 1/1 1/0 1/1"), cfs.RedundancyDevice},
		{group(cfs.Geo1p0, "1/0"), cfs.RedundancyNone},
		{group(cfs.Geo2p2, "1/0 1/0 1/0 2/0"), never},
		{group(cfs.Geometry{K: 2}, "1/0 2/0"), never},
	} {
		h := newHarness(t)
		h.cluster(2, 2)
		accepted := func() bool {
			op := cfs.Op{Kind: cfs.OpSetGroups, Groups: []cfs.PG{k.group}, MapVersion: h.clusterMap().Version}
			return h.apply(&cfs.Command{Ops: []cfs.Op{op}}).Kind == cfs.KindOK
		}
		if got := accepted(); got != (k.from == cfs.RedundancyTwoDevices) {
			t.Errorf("%+v at level 1: accepted %v", k.group, got)
		}
		for r := range never {
			if h.setRedundancy(r); accepted() != (r >= k.from) {
				t.Errorf("%+v with minimum %s: want accepted %v", k.group, r, r >= k.from)
			}
		}
		h.wantConsistent()
	}
}

// TestGrowthRestripesWeakerData grows a cluster of one node. Data becomes worth restriping when new
// stripes would be safer, and not when they would only be smaller but less safe.
func TestGrowthRestripesWeakerData(t *testing.T) {
	h := newHarness(t)
	h.setRedundancy(cfs.RedundancyDevice)
	h.cluster(1, 3)
	s, counter := h.open("writer"), uint64(0)
	h.lay(s, &counter, layer{1, 0, 4 * mib, 1, 0})
	want := func(when string, n int) []cfs.Window {
		t.Helper()
		windows := h.windows(0)
		if len(windows) != n {
			t.Fatalf("%s: windows %+v, want %d", when, windows, n)
		}
		return windows
	}
	want("4+2 on one node", 0)
	h.cluster(2, 6)
	for _, w := range want("with a second node", 2) {
		h.restripe(s, w, &counter)
	}
	want("2+2 on two nodes", 0)
	h.do(0, cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 2, Addr: "n2:9400", State: cfs.StateDown}})
	h.plan()
	if !slices.ContainsFunc(h.clusterMap().Groups, func(g cfs.PG) bool { return g.Writable && g.Geometry == cfs.Geo4p2 }) {
		t.Fatal("the remaining node does not write 4+2")
	}
	want("with the second node down", 0)
}

func TestCompactionTightensAsSpaceShrinks(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s, counter := h.open("writer"), uint64(0)
	hot := h.lay(s, &counter, layer{1, 0, 4 * mib, 1, 0}, layer{1, 0, mib, 1, 0})
	for _, step := range []struct{ stripes, want int }{{700, 0}, {300, 1}} { // of 1024
		h.lay(s, &counter, layer{1, 0, 4 * mib, step.stripes, 0})
		windows := h.read(&cfs.Query{Kind: cfs.QueryWindows}).Windows // Every file counts as busy.
		if len(windows) != step.want || step.want > 0 && windows[0].Ino != hot {
			t.Errorf("after %d more stripes: windows %+v, want %d", step.stripes, windows, step.want)
		}
	}
}

// TestRecoverReusesNothing compares a recovered state with the history that the lost voters had.
func TestRecoverReusesNothing(t *testing.T) {
	history := func(h *harness, files int) (s cfs.SessionID, ino cfs.Ino) {
		h.cluster(3, 2)
		for range files {
			counter := uint64(0)
			s = h.open("writer")
			ino = h.lay(s, &counter, layer{h.clusterMap().Groups[len(h.clusterMap().Groups)-7].ID, 0, mib, 2, 0}, layer{0, 0, 100, 1, 0})
			h.truncate(s, ino, mib)
		}
		return s, ino
	}
	lost, h := newHarness(t), newHarness(t)
	lostSession, lostIno := history(lost, 20)
	oldSession, kept := history(h, 10)
	h.do(0, cfs.Op{Kind: cfs.OpSetConsumer, Name: "index"})
	h.index += 1 << 20
	if err := Recover(h.kv, Recovery{Survivor: Member{ID: 2, Addr: "n2:9400"}, Index: h.index, Random: 12345}); err != nil {
		t.Fatal(err)
	}
	h.wantConsistent()
	m := h.clusterMap()
	if !m.Settings.ReclaimHeld || m.Settings.Recoveries != 1 || slices.ContainsFunc(m.Groups, func(g cfs.PG) bool { return g.Writable }) {
		t.Errorf("map after recovery: %+v", m)
	}
	if k := h.apply(&cfs.Command{Session: oldSession}).Kind; k != cfs.NoSession || !h.consumer("index").Lost {
		t.Errorf("an old session gets %v; consumer %+v", k, h.consumer("index"))
	}
	if a := h.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: kept}); a.Attr.Size != mib {
		t.Errorf("a committed file: %+v", a)
	}
	s := h.open("after")
	if ino := h.create(s, "new"); s <= lostSession || ino <= lostIno {
		t.Errorf("session %d and inode %d after recovery; the lost history reached %d and %d", s, ino, lostSession, lostIno)
	}
	for i, g := range lost.clusterMap().Groups {
		if m.Groups[i].Epoch <= g.Epoch+1000 {
			t.Errorf("group %d is at epoch %d, and was at %d in the lost history", g.ID, m.Groups[i].Epoch, g.Epoch)
		}
	}
}
