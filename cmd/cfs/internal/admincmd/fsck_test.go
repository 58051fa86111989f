package admincmd

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// fsckFake is a fake with stripes of three sessions in both groups.
func fsckFake(t *testing.T) (f *fake, victim cfs.StripeID) {
	f = newFake(t)
	for i := uint64(0); i < 10; i++ {
		f.addStripe(1, 11, i, 4<<20)
		f.addStripe(2, 11, 100+i, 20000)
		f.addStripe(1, 5, i*7, 300000)
	}
	f.addStripe(2, 1, 0, 4096) // the lowest stripe ID
	return f, cfs.StripeID{Session: 11, Counter: 4}
}

// fsck runs the command and returns its document.
func (f *fake) fsck(args ...string) (int, *fsck.Report) {
	f.t.Helper()
	code, out, stderr := runAdmin(f.t, append([]string{"fsck", "--json", "--server", f.addrs[1]}, args...)...)
	doc := &fsck.Report{}
	if err := json.Unmarshal([]byte(out), doc); err != nil {
		f.t.Fatalf("%v in %q; stderr %q", err, out, stderr)
	}
	return code, doc
}

// on matches the shard of a stripe on a device.
func on(device string, id cfs.StripeID) func(*fakeShard) bool {
	return func(s *fakeShard) bool { return s.stripe == id && s.device == dev(device) }
}

// loseServer stops server 3, a non-voter, and marks its devices out.
func loseServer(f *fake) {
	f.kill(3)
	f.m.Nodes[2].State, f.m.Nodes[2].Voter = cfs.StateDown, false
	f.device("3/0").State, f.device("3/1").State = cfs.StateOut, cfs.StateOut
}

// Fsck finds each planted fault, and no others.
func TestFsckFindsPlantedFaults(t *testing.T) {
	fault := func(kind fsck.Kind, n uint64) map[fsck.Kind]uint64 { return map[fsck.Kind]uint64{kind: n} }
	for _, c := range []struct {
		name    string
		plant   func(t *testing.T, f *fake, victim cfs.StripeID)
		faults  map[fsck.Kind]uint64
		reduced uint64
	}{
		{"nothing", func(*testing.T, *fake, cfs.StripeID) {}, nil, 0},
		{"a shard is missing", func(t *testing.T, f *fake, v cfs.StripeID) { f.drop(on("3/1", v)) }, fault(fsck.Missing, 1), 0},
		{"a shard of the first stripe is missing", func(t *testing.T, f *fake, v cfs.StripeID) { f.drop(on("1/0", cfs.StripeID{Session: 1})) }, fault(fsck.Missing, 1), 0},
		{"all shards of a device are missing", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(func(s *fakeShard) bool { return s.device == dev("2/1") })
		}, fault(fsck.Missing, 20), 0},
		{"too few shards", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(on("3/1", v))
			f.drop(on("1/1", v))
			f.drop(on("2/0", v))
		}, fault(fsck.Unreadable, 1), 0},
		{"a shard has another length", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(on("2/0", v))
			f.put(dev("2/0"), v, 1, 1, 3, 8192)
		}, fault(fsck.Mismatched, 1), 0},
		{"a shard says another group", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(on("2/0", v))
			f.put(dev("2/0"), v, 1, 2, 3, 1<<20)
		}, fault(fsck.Mismatched, 1), 0},
		{"a shard is of an epoch to come", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(on("2/0", v))
			f.put(dev("2/0"), v, 1, 1, 4, 1<<20)
		}, fault(fsck.Mismatched, 1), 0},
		{"a shard has another number", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(on("2/0", v))
			f.put(dev("2/0"), v, 2, 1, 3, 1<<20)
		}, map[fsck.Kind]uint64{fsck.Missing: 1, fsck.Misplaced: 1}, 0},
		{"a former owner has a shard", func(t *testing.T, f *fake, v cfs.StripeID) { f.put(dev("1/1"), v, 1, 1, 3, 1<<20) }, fault(fsck.Misplaced, 1), 0},
		{"a stripe in a group that is not there", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.m.Groups = append(f.m.Groups, cfs.PG{ID: 3, Geometry: cfs.Geo1p2, Slots: slots("1/0", "2/0", "3/0")})
			f.addStripe(3, 12, 1, 4096)
			f.m.Groups = f.m.Groups[:2]
		}, fault(fsck.UnknownGroup, 1), 0},
		{"a stripe in two groups", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.rows = append(f.rows, cfs.StripeInfo{StripeRef: cfs.StripeRef{PG: 2, Stripe: v}, Len: 4096})
		}, fault(fsck.DuplicateGroup, 1), 0},
		{"debris", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.put(dev("1/1"), cfs.StripeID{Session: 9, Counter: 3}, 1, 1, 3, 4096)
			f.put(dev("2/1"), cfs.StripeID{Session: 9, Counter: 3}, 2, 1, 3, 4096)
			// of a group that has gone
			f.put(dev("2/1"), cfs.StripeID{Session: 99, Counter: 3}, 2, 44, 3, 4096)
		}, fault(fsck.Unreferenced, 3), 0},
		{"a stripe that is being written", func(t *testing.T, f *fake, v cfs.StripeID) {
			id := cfs.StripeID{Session: 11, Counter: 5000}
			f.fates[id] = cfs.FatePending
			f.put(dev("1/1"), id, 3, 1, 3, 4096)
		}, nil, 0},
		{"tables that contradict each other", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.checks[3] = &wirepb.CheckReply{Faults: 31, Examples: []string{"inode 5: no such"}}
		}, fault(fsck.Inconsistent, 31), 0},
		{"damage that is not repaired", func(t *testing.T, f *fake, v cfs.StripeID) { f.info[dev("3/0")].Unrepaired = 2 }, fault(fsck.Unrepaired, 2), 0},
		{"a server that does not answer", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.onRequest = func(at cfs.NodeID, op wire.Op) error {
				if at == 3 {
					return cfs.E("fake", cfs.Unavailable, nil)
				}
				return nil
			}
		}, fault(fsck.NotChecked, 1), 31},
		{"a server that is dead, as the cluster knows", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.kill(3)
			f.m.Nodes[2].State, f.device("3/0").State, f.device("3/1").State = cfs.StateDown, cfs.StateDown, cfs.StateDown
		}, fault(fsck.NotChecked, 1), 31},
		{"a server that is gone for good", func(t *testing.T, f *fake, v cfs.StripeID) { loseServer(f) }, nil, 31},
		{"a server that is gone, one of whose devices is not out", func(t *testing.T, f *fake, v cfs.StripeID) {
			loseServer(f)
			f.device("3/1").State = cfs.StateDown
		}, fault(fsck.NotChecked, 1), 31},
		{"a server that is gone, and has a vote", func(t *testing.T, f *fake, v cfs.StripeID) {
			loseServer(f)
			f.m.Nodes[2].Voter = true
		}, fault(fsck.NotChecked, 1), 31},
		{"a device that is out", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.drop(func(s *fakeShard) bool { return s.device == dev("2/1") })
			f.device("2/1").State = cfs.StateOut
		}, nil, 20},
		{"devices that are down, and a shard missing", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.device("2/1").State, f.device("1/1").State = cfs.StateDown, cfs.StateDown
			f.drop(on("3/1", v))
		}, fault(fsck.Unreadable, 1), 19},
		{"slots being filled", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.addDevice(dev("1/2"))
			f.addDevice(dev("1/3"))
			g := &f.m.Groups[0]
			// the source has them all
			g.Slots[0] = cfs.Slot{Device: dev("1/2"), Filling: true, Source: dev("1/0")}
			// the source is lost
			g.Slots[3] = cfs.Slot{Device: dev("1/3"), Filling: true, Source: dev("1/1")}
			f.device("1/1").State = cfs.StateOut
			f.put(dev("1/2"), v, 0, 1, 3, 1<<20)
			f.put(dev("1/3"), v, 3, 1, 3, 1<<20)
		}, nil, 19},
		{"a source that lacks a shard", func(t *testing.T, f *fake, v cfs.StripeID) {
			f.addDevice(dev("1/2"))
			f.m.Groups[0].Slots[0] = cfs.Slot{Device: dev("1/2"), Filling: true, Source: dev("1/0")}
			f.drop(on("1/0", v))
		}, fault(fsck.Missing, 1), 0},
		{"a device whose list fails halfway", func(t *testing.T, f *fake, v cfs.StripeID) {
			n := 0
			f.onRequest = func(at cfs.NodeID, op wire.Op) error {
				if at != 3 || op != wire.OpListShards {
					return nil
				}
				if n++; n > 4 {
					return cfs.E("fake", cfs.IO, nil)
				}
				return nil
			}
		}, fault(fsck.NotChecked, 2), 0},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			f, victim := fsckFake(t)
			c.plant(t, f, victim)
			code, doc := f.fsck()
			got := map[fsck.Kind]uint64{}
			for _, k := range doc.Faults {
				got[k.Kind] = k.Count
				if len(k.Examples) == 0 || len(k.Examples) > fsck.MaxExamples {
					t.Errorf("%s has %d examples", k.Kind, len(k.Examples))
				}
			}
			if !maps.Equal(got, c.faults) || (code == 1) != (len(c.faults) > 0) || doc.Clean != (len(c.faults) == 0) {
				t.Errorf("exit %d, report %+v, want %v", code, doc, c.faults)
			}
			if notes := len(doc.Notes); notes > 1 || (notes == 1) != (c.name == "a server that is gone for good") {
				t.Errorf("notes %q", doc.Notes)
			}
			if c.reduced != 0 && doc.Reduced.Stripes != c.reduced || c.faults == nil && doc.Reduced.Stripes != c.reduced {
				t.Errorf("reduced: %+v, want %d stripes", doc.Reduced, c.reduced)
			}
		})
	}
}

// Fsck counts and prints its findings.
func TestFsckReport(t *testing.T) { inBubble(t, testFsckReport) }

func testFsckReport(t *testing.T) {
	f, victim := fsckFake(t)
	f.drop(on("3/1", victim))
	f.put(dev("1/1"), cfs.StripeID{Session: 9, Counter: 3}, 1, 1, 3, 4096)
	code, doc := f.fsck()
	if code != 1 || doc.Stripes != 31 || doc.Shards != 20*6+11*3 || doc.Devices != 6 || doc.Replicas != 3 || doc.Inodes != 12 || doc.Extents != 30 || !doc.Complete {
		t.Errorf("exit %d: %+v", code, doc)
	}
	code, out, stderr := runAdmin(t, "fsck", "--server", f.addrs[3])
	for _, want := range []string{"not clean", "shard 11.4/5 of group 1 is not on device 3/1", "shard 9.3/1 of group 1 on device 1/1, 4096 bytes", "6 devices"} {
		if !strings.Contains(out, want) {
			t.Errorf("the report lacks %q:\n%s", want, out)
		}
	}
	if code != 1 || !strings.Contains(stderr, "1 fault") {
		t.Errorf("exit %d, stderr %q", code, stderr)
	}
}

// Transient states of a busy cluster are not faults.
func TestFsckOnBusyCluster(t *testing.T) { inBubble(t, testFsckOnBusyCluster) }

func testFsckOnBusyCluster(t *testing.T) {
	f, _ := fsckFake(t)
	// freed after its row was read, and garbage-collected
	gone := cfs.StripeID{Session: 5, Counter: 14}
	late := cfs.StripeID{Session: 5, Counter: 15} // committed after its row would have been read
	// dead, and its shards are deleted during the check
	freed := cfs.StripeID{Session: 11, Counter: 200}
	moved := func(s *fakeShard) bool { return s.device == dev("2/1") }
	f.rows = append(f.rows, cfs.StripeInfo{StripeRef: cfs.StripeRef{PG: 1, Stripe: late}, Len: 4 << 20})
	f.put(dev("1/0"), freed, 0, 1, 3, 1<<20)
	asked := 0
	f.onRequest = func(_ cfs.NodeID, op wire.Op) error {
		if op != wire.OpListShards {
			return nil
		}
		switch asked++; asked {
		case 1:
			f.drop(func(s *fakeShard) bool { return s.stripe == gone })
		case 60:
			f.rows = slices.DeleteFunc(f.rows, func(r cfs.StripeInfo) bool { return r.Stripe == gone })
			f.drop(func(s *fakeShard) bool { return s.stripe == freed })
			for i, s := range f.m.Groups[0].Slots {
				f.put(s.Device, late, uint8(i), 1, 3, 1<<20)
			}
		}
		return nil
	}
	code, doc := f.fsck()
	if code != 0 || !doc.Clean {
		t.Errorf("exit %d: %+v", code, doc)
	}
	if asked < 60 {
		t.Errorf("only %d listings: the test has not come to its point", asked)
	}

	// The slot of a device moves while its shards are listed.
	f.addDevice(dev("2/2"))
	shards := slices.Clone(f.shards)
	for _, s := range shards {
		if moved(&s) {
			f.put(dev("2/2"), s.stripe, s.shard, s.pg, s.epoch, s.len)
		}
	}
	asked = 0
	f.onRequest = func(_ cfs.NodeID, op wire.Op) error {
		if op == wire.OpListShards {
			if asked++; asked == 40 {
				m := *f.m
				m.Groups = slices.Clone(m.Groups)
				m.Groups[0].Slots = slices.Clone(m.Groups[0].Slots)
				m.Groups[0].Slots[4].Device, m.Groups[0].Epoch = dev("2/2"), 4
				f.m = &m
				f.drop(moved)
			}
		}
		return nil
	}
	if code, doc := f.fsck(); code != 0 || !doc.Clean {
		t.Errorf("after a slot moved: exit %d: %+v", code, doc)
	}
}

// With --wait the servers reconcile, and the check is repeated until it is clean.
func TestFsckWait(t *testing.T) { inBubble(t, testFsckWait) }

func testFsckWait(t *testing.T) {
	f, _ := fsckFake(t)
	debris := cfs.StripeID{Session: 9, Counter: 3}
	f.put(dev("1/1"), debris, 1, 1, 3, 4096)
	kicks := 0
	f.onAdmin = func(_ cfs.NodeID, r *wirepb.Admin) (*wirepb.AdminReply, error) {
		if wire.Verb(r.Verb) == wire.VerbReconcile {
			if kicks++; kicks > 3 {
				f.drop(func(s *fakeShard) bool { return s.stripe == debris })
			}
		}
		return &wirepb.AdminReply{}, nil
	}
	if code, doc := f.fsck(); code != 1 || kicks != 0 || doc.Passes != 1 {
		t.Errorf("without --wait: exit %d, %d reconciled, %+v", code, kicks, doc)
	}
	if code, doc := f.fsck("--wait", testTimeout.String()); code != 0 || !doc.Clean || kicks < 4 || doc.Passes < 2 {
		t.Errorf("with --wait: exit %d, %d reconciled, %+v", code, kicks, doc)
	}
	f.put(dev("1/1"), debris, 1, 1, 3, 4096)
	f.onAdmin = nil
	if code, doc := f.fsck("--wait", "20ms"); code != 1 || doc.Clean || doc.Passes < 1 {
		t.Errorf("never clean: exit %d: %+v", code, doc)
	}
}

// Fsck retries a server that is busy with another check.
func TestFsckRetriesBusyServer(t *testing.T) { inBubble(t, testFsckRetriesBusyServer) }

func testFsckRetriesBusyServer(t *testing.T) {
	f, _ := fsckFake(t)
	asked := 0
	f.onRequest = func(at cfs.NodeID, op wire.Op) error {
		if at == 3 && op == wire.OpCheckState {
			if asked++; asked < 3 {
				return cfs.E("check state", cfs.Busy, nil)
			}
		}
		return nil
	}
	if code, doc := f.fsck(); code != 0 || !doc.Clean || asked != 3 || doc.Replicas != 3 {
		t.Errorf("exit %d, asked %d times: %+v", code, asked, doc)
	}
}

// A new leader in the middle of a check is found.
func TestFsckFollowsTheLeader(t *testing.T) { inBubble(t, testFsckFollowsTheLeader) }

func testFsckFollowsTheLeader(t *testing.T) {
	f, victim := fsckFake(t)
	f.drop(on("3/1", victim))
	queries := 0
	f.onRequest = func(_ cfs.NodeID, op wire.Op) error {
		if op == wire.OpQuery {
			if queries++; queries == 4 {
				f.leader = 3
			}
		}
		return nil
	}
	code, doc := f.fsck()
	if code != 1 || len(doc.Faults) != 1 || doc.Faults[0].Kind != fsck.Missing || doc.Faults[0].Count != 1 {
		t.Errorf("exit %d: %+v", code, doc)
	}
}

// Fsck stops after too many faults.
func TestFsckEndsEarly(t *testing.T) { inBubble(t, testFsckEndsEarly) }

func testFsckEndsEarly(t *testing.T) {
	f, _ := fsckFake(t)
	f.info[dev("3/0")].Unrepaired = fsck.MaxFaults
	if code, doc := f.fsck(); code != 1 || doc.Complete || doc.Clean || doc.Faults[0].Count < fsck.MaxFaults {
		t.Errorf("exit %d: %v complete, %+v", code, doc.Complete, doc.Faults[0].Count)
	}
}

// Only voters have a replica whose tables can be compared.
func TestFsckWithNonVoter(t *testing.T) { inBubble(t, testFsckWithNonVoter) }

func testFsckWithNonVoter(t *testing.T) {
	f, _ := fsckFake(t)
	f.m.Nodes[2].Voter = false
	f.onRequest = func(id cfs.NodeID, op wire.Op) error {
		if id == 3 && op == wire.OpCheckState {
			return wire.NotLeaderError(op.String(), f.addrs[2])
		}
		return nil
	}
	if code, doc := f.fsck(); code != 0 || doc.Replicas != 2 {
		t.Errorf("exit %d: %+v", code, doc)
	}
}
