package raftmeta

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// countedStore counts the rows that are read through its views and batches.
type countedStore struct {
	kv.Store
	rows *atomic.Int64
}

type countedReader struct {
	r    fsm.Reader
	rows *atomic.Int64
}

func (c countedReader) Get(key []byte) ([]byte, bool, error) {
	c.rows.Add(1)
	return c.r.Get(key)
}

func (c countedReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return c.r.Scan(lo, hi, func(k, v []byte) (bool, error) {
		c.rows.Add(1)
		return fn(k, v)
	})
}

func (s countedStore) View() kv.View {
	type closer struct{ kv.View }
	v := s.Store.View()
	return struct {
		countedReader
		closer
	}{countedReader{v, s.rows}, closer{v}}
}

func (s countedStore) NewBatch() kv.Batch {
	type writer struct{ kv.Batch }
	b := s.Store.NewBatch()
	return struct {
		countedReader
		writer
	}{countedReader{b, s.rows}, writer{b}}
}

// farmLeader is the leader of a cluster whose servers report any number of devices.
type farmLeader struct {
	*cluster
	*testing.T
	n       *Node
	rows    atomic.Int64
	feedPos atomic.Uint64 // of every device
}

func newFarmLeader(t *testing.T, servers, devices int) *farmLeader {
	f := &farmLeader{cluster: newCluster(t, servers, nil), T: t}
	f.reports = func(id cfs.NodeID) (all []*wirepb.Device, _ []*wirepb.Fill) {
		for slot := range uint16(devices) {
			all = append(all, wire.DeviceToPB(cfs.Device{
				ID: cfs.MakeDeviceID(id, slot), UUID: cfs.UUID{byte(id), byte(slot), 1}, State: cfs.StateUp, Capacity: 30e12, FeedPos: f.feedPos.Load(),
			}))
		}
		return all, nil
	}
	for _, m := range f.members {
		f.beat(m)
	}
	f.n = f.leader().node
	f.wait("all devices to be in groups", func() bool { m := f.n.Map(); return len(m.Devices) == servers*devices && len(m.Groups) > 0 })
	time.Sleep(time.Second)
	f.n.loop.do(func() error { // The loop reads the field without the lock.
		f.n.state.mu.Lock()
		defer f.n.state.mu.Unlock()
		f.n.state.store = countedStore{f.n.state.store, &f.rows}
		return nil
	})
	return f
}

func (f *farmLeader) must(err error) {
	if f.Helper(); err != nil {
		f.Fatal(err)
	}
}

// requestCost is the rows that the leader reads, and the bytes of its responses.
type requestCost struct{ rows, bytes int }

// measure returns the cost of the cheapest of some calls, because background work adds rows to
// others.
func (f *farmLeader) measure(call func(send func(op wire.Op, req, resp proto.Message))) requestCost {
	var costs []requestCost
	for range 5 {
		before, bytes := f.rows.Load(), 0
		call(func(op wire.Op, req, resp proto.Message) {
			f.must(f.call(op, req, resp))
			bytes += proto.Size(resp)
		})
		costs = append(costs, requestCost{int(f.rows.Load() - before), bytes})
	}
	return slices.MinFunc(costs, func(a, b requestCost) int { return a.rows - b.rows })
}

// freeStripe returns a command that writes a stripe to a file, and frees it.
func (f *farmLeader) freeStripe(s cfs.SessionID, seq uint64, file cfs.Ino, g *cfs.PG) *cfs.Command {
	x := cfs.Extent{Len: 1, Kind: cfs.ExtentStripe, PG: g.ID, Stripe: cfs.StripeID{Session: s, Counter: seq}, StripeLen: 1}
	return &cfs.Command{Session: s, Seq: seq, LowWater: seq, Floor: seq + 1, Ops: []cfs.Op{
		{Kind: cfs.OpWrite, Ino: file, Extents: []cfs.Extent{x}, Epochs: []cfs.PGEpoch{{PG: g.ID, Epoch: g.Epoch}}},
		{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize},
	}}
}

func (f *farmLeader) everydayCosts() map[string]requestCost {
	type sender = func(wire.Op, proto.Message, proto.Message)
	s, seq := f.session(), uint64(1)
	created, err := f.command(create(s, seq, "f"))
	f.must(err)
	m := f.n.Map()
	g := &m.Groups[slices.IndexFunc(m.Groups, func(g cfs.PG) bool { return g.Writable })]
	feed := &cfs.Query{Kind: cfs.QueryFeed, Subscription: cfs.Subscription{ID: 1, Listed: true, Groups: []cfs.PGID{g.ID}}, WaitMS: 1}
	f.must(f.call(wire.OpQuery, wire.QueryToPB(feed), &wirepb.Answer{}))
	feed.Subscription, feed.WaitMS = cfs.Subscription{ID: 1}, 100
	space := &wirepb.SpaceRequest{Need: 1 << 20}
	fetchMap := func(send sender, known uint64) {
		send(wire.OpQuery, &wirepb.Query{Kind: uint32(cfs.QueryMap), KnownMapVersion: known, SparseMap: true}, &wirepb.Answer{})
	}
	costs := map[string]requestCost{}
	costs["statfs"] = f.measure(func(send sender) {
		send(wire.OpQuery, wire.QueryToPB(&cfs.Query{Kind: cfs.QueryStatfs, Ino: cfs.RootIno}), &wirepb.Answer{})
	})
	costs["reservation"] = f.measure(func(send sender) {
		time.Sleep(2 * measureSoon)
		var reply wirepb.HeartbeatReply
		if send(wire.OpHeartbeat, &wirepb.Heartbeat{Session: uint64(s), Space: space}, &reply); reply.Space.GetLimit() < space.Used+space.Need {
			f.Fatalf("no space is granted: %v", reply.Space)
		}
		space.Spent, space.Used, space.Limit = reply.Space.Limit, reply.Space.Limit, reply.Space.Limit
	})
	costs["delete"] = f.measure(func(send sender) {
		seq++
		var a wirepb.Answer
		send(wire.OpCommand, wire.CommandToPB(f.freeStripe(s, seq, created.Results[0].Attr.Ino, g)), &wirepb.Reply{})
		if send(wire.OpQuery, wire.QueryToPB(feed), &a); len(a.Freed) != 1 {
			f.Fatalf("the feed lists %v", a.Freed)
		}
		feed.Off = a.Next.End
		fetchMap(send, m.Version)
	})
	costs["change of the map"] = f.measure(func(send sender) {
		known, d := f.n.Map().Version, m.Devices[0].ID
		seq++
		f.must(control.Commit(f.Context(), f.n.raftLog, cfs.Op{Kind: cfs.OpSetJob, Job: cfs.Job{Device: d, Kind: cfs.JobRebalance, State: cfs.JobDone, RateBytes: seq}}))
		fetchMap(send, known)
	})
	f.feedPos.Store(feed.Off)
	f.wait("the feed to be trimmed", func() bool {
		a, err := f.query(&cfs.Query{Kind: cfs.QueryFeed})
		return err == nil && len(a.Freed) == 1
	})
	return costs
}

func TestRequestsDoNotGrowWithTheCluster(t *testing.T) {
	testkit.Bulk(t)
	var small, large map[string]requestCost
	inBubble(t, func(t *testing.T) { small = newFarmLeader(t, 3, 2).everydayCosts() })
	inBubble(t, func(t *testing.T) { large = newFarmLeader(t, 5, 240).everydayCosts() })
	for name, want := range small {
		got := large[name]
		t.Logf("%s: %+v at 6 devices, %+v at 1,200", name, want, got)
		if name == "change of the map" { // It reads the servers' rows, and wakes the planner.
			want.rows += 50
		}
		if got.rows > want.rows || got.bytes > want.bytes+20 {
			t.Errorf("%s costs %+v at 6 devices, and %+v at 1,200", name, want, got)
		}
	}
}

// Until enough devices have joined, the leader assumes plenty of space. A session that comes just
// after them must not get credit by that measurement.
func TestCreditFollowsTheFirstDevices(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		s, n := c.session(), c.leader().node
		for _, m := range c.members {
			c.beat(m)
		}
		for changed := n.MapChanged(); len(n.Map().Devices) < 6; changed = n.MapChanged() {
			<-changed
		}
		ls := n.leading.Load()
		version := n.Map().Version
		if _, err := ls.reserve(t.Context(), s, &wirepb.SpaceRequest{}); err != nil || ls.meter.last.Load().mapVersion < version {
			t.Errorf("credit by a measurement of map %d, not %d: %v", ls.meter.last.Load().mapVersion, version, err)
		}
	})
}

// Each scanner sends its next page when the leader allows that.
func TestScanRateDoesNotGrowWithTheCluster(t *testing.T) {
	testkit.Slow(t)
	rate := func(scanners int) (pages int64) {
		inBubble(t, func(t *testing.T) {
			c := newCluster(t, 1, nil)
			n, began := c.leader().node, time.Now()
			var count atomic.Int64
			var all sync.WaitGroup
			for range scanners {
				all.Go(func() {
					for time.Since(began) < 11*time.Second {
						a, err := n.backgroundQuery(t.Context(), &cfs.Query{Kind: cfs.QueryFates, Scan: cfs.Scan{Kind: cfs.ScanReclaim, Done: 1, Total: 4}}, nil, time.Now())
						if err != nil {
							time.Sleep(10 * time.Millisecond) // The leader is not ready.
							continue
						}
						if time.Since(began) > 6*time.Second {
							count.Add(1)
						}
						time.Sleep(time.Duration(a.PauseUs) * time.Microsecond)
					}
				})
			}
			all.Wait()
			if scans := n.Status().Scans; len(scans) != 1 || scans[0].Total != 4 {
				t.Errorf("the status has the scans %v", scans)
			}
			pages = count.Load()
		})
		return pages
	}
	const tenth = int64(5 * time.Second / 10 / pageOverhead)
	if few, many := rate(6), rate(288); max(few, many) > tenth*101/100 || min(few, many) < tenth*90/100 {
		t.Errorf("6 scanners send %d pages and 288 send %d; a tenth of the time is %d", few, many, tenth)
	}
}
