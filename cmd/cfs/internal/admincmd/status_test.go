package admincmd

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// shrink reduces the fake cluster to one group with the given slots, and their nodes and devices.
func (f *fake) shrink(geometry cfs.Geometry, floor cfs.Redundancy, devices ...string) {
	f.leader, f.m.Settings.Redundancy = 1, floor
	f.m.Groups = []cfs.PG{{ID: 1, Geometry: geometry, Epoch: 1, Writable: true, Slots: slots(devices...)}}
	f.m.Devices = slices.DeleteFunc(f.m.Devices, func(d cfs.Device) bool { return !slices.Contains(devices, d.ID.String()) })
	f.m.Nodes = slices.DeleteFunc(f.m.Nodes, func(n cfs.Node) bool {
		return !slices.ContainsFunc(f.m.Devices, func(d cfs.Device) bool { return d.ID.Node() == n.ID })
	})
	f.addStripe(1, 1, 1, 256<<10)
}

func oneDevice(f *fake) { f.shrink(cfs.Geo1p0, cfs.RedundancyNone, "1/0") }

func threeByOne(f *fake) {
	f.shrink(cfs.Geo4p2, cfs.RedundancyNode, "1/0", "2/0", "3/0", "1/0", "2/0", "3/0")
}

// down stops a server and marks it and its first device down.
func (f *fake) down(id cfs.NodeID) {
	f.kill(id)
	f.m.Nodes[id-1].State = cfs.StateDown
	f.device(cfs.MakeDeviceID(id, 0).String()).State = cfs.StateDown
}

func TestStatusReport(t *testing.T) {
	for _, c := range []struct {
		name     string
		prepare  func(f *fake)
		want     []string // regular expressions for whole lines, in order
		warnings int
	}{
		{"3x2", func(*fake) {}, []string{
			"HEALTH +healthy", "margin +1 node or 2 devices can fail", "devices +6 of 6 up", `layout +4\+2, survives the loss of 1 node or 2 devices`}, 0},
		{"3x2 with a device down", func(f *fake) {
			f.addStripe(1, 1, 1, 4<<20)
			f.device("2/0").State = cfs.StateDown
		}, []string{"margin +1 device can fail, but no node", "rebuild +the rebuild of 2/0 starts at an unknown time"}, 0},
		{"79% full", func(f *fake) { f.statfs.TotalBytes, f.statfs.FreeBytes = 1000, 210 }, []string{"HEALTH +healthy"}, 0},
		{"80% full", func(f *fake) { f.statfs.TotalBytes, f.statfs.FreeBytes = 1000, 200 }, []string{
			"HEALTH +healthy", "warning +the cluster is 80% full"}, 1},
		{"80% full, muted", func(f *fake) {
			f.statfs.TotalBytes, f.statfs.FreeBytes, f.m.Settings.ReclaimHeld = 1000, 200, true
			f.mutes = []*wirepb.Mute{{Code: "cluster-filling", UntilNs: 1e18, Note: "ordered"}, {Code: "data-lost"}}
		}, []string{"HEALTH +healthy\nwarning +reclaim.*\nnext step.*\nchecks +reclaim-held; .*\n" +
			`muted +cluster-filling until 2001-09-09T01:46:40Z \(ordered\): the cluster is 80% full\nmargin.*`}, 1},
		{"full", func(f *fake) { f.statfs.FreeBytes = 0 }, []string{"HEALTH +critical", " +writes blocked: the cluster is full"}, 0},
		{"device files in data directories", func(f *fake) {
			for _, name := range []string{"1/0", "1/1", "3/1"} {
				f.info[dev(name)].SharesMetadataDisk = true
			}
		}, []string{"HEALTH +healthy", "note +data and metadata share a disk on nodes 1, 3"}, 0},
		{"reclaim held", func(f *fake) { f.m.Settings.ReclaimHeld = true }, []string{"HEALTH +healthy", "warning +reclaim is held.*"}, 1},
		{"a server has just died", func(f *fake) { f.kill(3) }, []string{
			"HEALTH +degraded", "nodes +2 of 3 up, 1 unreachable", "devices +4 of 6 up, 2 unreachable"}, 0},
		{"two servers are dead", func(f *fake) {
			f.addStripe(1, 1, 1, 4<<20)
			f.kill(2)
			f.kill(3)
		}, []string{
			"HEALTH +critical", " +no quorum: 1 of 3 voters reachable, 2 required.*", "next step +Start or reconnect node 2 .* and node 3 .*",
			"effects +4.0 MiB of data in 1 group cannot be read.*",
			"warning +.*may be stale", "leader +none.*", "nodes +1 of 3 up", "devices +2 of 6 up"}, 1},
		{"the leader has just lost its quorum", func(f *fake) {
			f.leader = 1
			f.kill(2)
			f.kill(3)
			f.onRequest = func(_ cfs.NodeID, op wire.Op) error {
				if op == wire.OpQuery {
					return cfs.IO
				}
				return nil
			}
		}, []string{"HEALTH +critical", " +no quorum.*", "leader +none.*", "nodes +1 of 3 up"}, 1},
		{"only the leader is reachable, and it has a quorum", func(f *fake) {
			f.leader = 1
			f.kill(2)
			f.kill(3)
		}, []string{"HEALTH +degraded", "leader +node 1.*", "nodes +1 of 3 up, 2 unreachable"}, 0},
		{"1x1", oneDevice, []string{
			"HEALTH +healthy", "warning +no redundancy.*", "warning +1 voter.*", `layout +1\+0, no redundancy`}, 2},
		{"1x1 with a damaged shard", func(f *fake) {
			oneDevice(f)
			f.info[dev("1/0")].Unrepaired = 1
		}, []string{"HEALTH +critical", " +device 1/0 has 1 damaged shard without redundancy.*"}, 2},
		{"1x1 with its device down", func(f *fake) {
			oneDevice(f)
			f.device("1/0").State = cfs.StateDown
		}, []string{"HEALTH +critical", " +device 1/0 is down", "effects +256.0 KiB of data in 1 group cannot be read.*", " +writes blocked: .*"}, 2},
		{"data from before a second device was added", func(f *fake) {
			oneDevice(f)
			f.addDevice(dev("1/1"))
		}, []string{"HEALTH +healthy", "warning +256.0 KiB of data has no redundancy until it is restriped"}, 2},
		{"2x1", func(f *fake) { f.shrink(cfs.Geo2p2, cfs.RedundancyNode, "1/0", "2/0", "1/0", "2/0") }, []string{
			"HEALTH +healthy", "warning +2 voters: losing either one loses quorum.*", `layout +2\+2, survives the loss of 1 node`}, 1},
		{"3x1", threeByOne, []string{"HEALTH +healthy", `layout +4\+2, survives the loss of 1 node`}, 0},
		{"3x1 with a node down", func(f *fake) {
			threeByOne(f)
			f.down(3)
		}, []string{
			"HEALTH +degraded", " +node 3 is down", "next step +Start the server.*", "effects +256.0 KiB of data in 1 group has reduced redundancy", "margin +none.*",
			`layout +4\+2, with all devices up it survives the loss of 1 node; new data is written as 2\+2`}, 0},
		{"3x1 with two devices down", func(f *fake) {
			threeByOne(f)
			f.device("2/0").State, f.device("3/0").State = cfs.StateDown, cfs.StateDown
		}, []string{"HEALTH +critical", "next step +.*Do not remove.*", "effects +256.0 KiB of data in 1 group cannot be read.*", " +writes blocked: .*"}, 0},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			f := newFake(t)
			c.prepare(f)
			code, out, stderr := f.run("status")
			want := regexp.MustCompile(`(?m)^` + strings.Join(c.want, `\n(.*\n)*`) + `$`)
			if code != 0 || !want.MatchString(out) || len(f.statusDoc().Health.Warnings) != c.warnings {
				t.Errorf("exit %d, want the lines %q and %d warnings:\n%s%s", code, c.want, c.warnings, out, stderr)
			}
		})
	}
}

func TestStatusShowsAStepOnce(t *testing.T) {
	runInBubble(t, "both devices failed", func(t *testing.T) {
		f := newFake(t)
		f.shrink(cfs.Geo2p2, cfs.RedundancyNode, "1/0", "2/0", "1/0", "2/0")
		for _, id := range []string{"1/0", "2/0"} {
			f.device(id).State, f.info[dev(id)].Failed = cfs.StateDown, true
		}
		_, out, _ := f.run("status")
		steps := regexp.MustCompile(`(?m)^next step .*`).FindAllString(out, -1)
		slices.Sort(steps)
		if n := len(steps); n == 0 || len(slices.Compact(steps)) != n {
			t.Errorf("want distinct next steps:\n%s", out)
		}
	})
}

func TestFsckOnSharedDevices(t *testing.T) { inBubble(t, testFsckOnSharedDevices) }

func testFsckOnSharedDevices(t *testing.T) {
	for _, c := range []struct {
		name    string
		prepare func(*fake)
		shards  uint64
		lost    fsck.Kind // if shard 0 is lost
	}{{"1+0", oneDevice, 1, fsck.Unreadable}, {"4+2 on three devices", threeByOne, 6, fsck.Missing}} {
		f := newFake(t)
		c.prepare(f)
		if code, doc := f.fsck(); code != 0 || doc.Shards != c.shards {
			t.Errorf("%s: exit %d: %+v", c.name, code, doc)
		}
		f.mu.Lock()
		f.drop(func(s *fakeShard) bool { return s.shard == 0 })
		f.mu.Unlock()
		if code, doc := f.fsck(); code != 1 || len(doc.Faults) != 1 || doc.Faults[0].Kind != c.lost || doc.Faults[0].Count != 1 {
			t.Errorf("%s without a shard: exit %d: %+v", c.name, code, doc)
		}
	}
}

func TestFsckReportsCorruptionOnlyForDamage(t *testing.T) {
	inBubble(t, testFsckReportsCorruptionOnlyForDamage)
}

func testFsckReportsCorruptionOnlyForDamage(t *testing.T) {
	f, victim := fsckFake(t)
	f.put(dev("1/1"), cfs.StripeID{Session: 9, Counter: 3}, 1, 1, 3, 4096)
	corrupt := cfs.Corrupt.Error()
	if code, _, stderr := f.run("fsck"); code != 1 || strings.Contains(stderr, corrupt) || !strings.Contains(stderr, "1 unreferenced shard and no damage") {
		t.Errorf("an unreferenced shard: exit %d: %s", code, stderr)
	}
	f.mu.Lock()
	f.drop(on("3/1", victim))
	f.mu.Unlock()
	if code, _, stderr := f.run("fsck"); code != 1 || !strings.Contains(stderr, corrupt+": 1 fault") {
		t.Errorf("a missing shard: exit %d: %s", code, stderr)
	}
}

func TestStatusSummarizesLongLists(t *testing.T) {
	s := &admin.Status{Rebuilds: make([]admin.PendingRebuild, 10), Gateways: make([]admin.Gateway, 100)}
	s.Jobs = slices.Repeat([]admin.Job{{Kind: "rebuild", State: "running", Done: 1 << 30, Total: 4 << 30}}, 120)
	s.Jobs[0].State, s.Jobs[1].State = "paused", "done"
	var out strings.Builder
	if err := printStatus(&out, s); err != nil || strings.Count(out.String(), "\n") > 35 {
		t.Errorf("error %v, output\n%s", err, &out)
	}
	for _, want := range []string{"5 more: see", "95 more: see", "rebuild of 1 device paused", "rebuild of 118 devices running: [#####...............] 25%"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, &out)
		}
	}
}

func TestHealthCommand(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newFake(t)
		f.statfs.TotalBytes, f.statfs.FreeBytes, f.mutes = 1000, 200, []*wirepb.Mute{{Code: "job-stalled", Note: "\x1b[2J"}}
		for line, want := range map[string]string{
			"health":                            `^CODE.*\ncluster-filling +warning +failing +no +the cluster is 80% full\njob-stalled +warning +alert only +"permanently \(\\x1b.*\n$`,
			"health --all":                      `\ndata-lost +critical +ok +never +Files have lost data`,
			"health explain few-voters":         `(?s)^few-voters \(warning\).*voter add.*health.md#few-voters\n$`,
			"health explain voters":             `unknown health check "voters"`,
			"health mute few-voters --for 0":    `--for: want a duration of at least 1s`,
			"health mute few-voters --for 1.5d": `mutes need feature level 18`,
		} {
			if _, out, stderr := f.run(strings.Fields(line)...); !regexp.MustCompile(want).MatchString(out + stderr) {
				t.Errorf("%s: got %s%s, want %q", line, out, stderr, want)
			}
		}
	})
}
