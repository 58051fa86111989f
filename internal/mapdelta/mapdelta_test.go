package mapdelta

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func newGroup(id cfs.PGID) cfs.PG {
	g := cfs.PG{ID: id, Geometry: cfs.Geometry{K: 4, M: 2}, Epoch: 1}
	for i := range 6 {
		g.Slots = append(g.Slots, cfs.Slot{Device: cfs.DeviceID(1<<16 + int(id)%200 + i)})
	}
	return g
}

// newMap returns a map with one device and one job for every six groups, and twelve devices a node.
func newMap(groups int) *cfs.Map {
	m := &cfs.Map{ClusterID: "test", Version: 1, Level: cfs.LevelBase}
	for i := range groups {
		m.Groups = append(m.Groups, newGroup(cfs.PGID(i+1)))
		node := cfs.NodeID(i/72 + 1)
		if i%72 == 0 {
			m.Nodes = append(m.Nodes, cfs.Node{ID: node, Addr: "server:9400", State: cfs.StateUp})
			m.Revoked = append(m.Revoked, fmt.Sprint("key", node))
		}
		if id := cfs.MakeDeviceID(node, uint16(i/6%12)); i%6 == 0 {
			m.Devices = append(m.Devices, cfs.Device{ID: id, UUID: cfs.UUID{1}, State: cfs.StateUp})
			m.Jobs = append(m.Jobs, cfs.Job{Device: id, Kind: cfs.JobRebalance, State: cfs.JobDone})
		}
	}
	return m
}

func next(m *cfs.Map) *cfs.Map {
	out := *m
	out.Version, out.Groups, out.Jobs = m.Version+1, slices.Clone(m.Groups), slices.Clone(m.Jobs)
	out.Nodes, out.Devices = slices.Clone(m.Nodes), slices.Clone(m.Devices)
	return &out
}

// send sends m to a peer that has base, checks the result, and returns the last message. A peer
// that is not sparse is one of release 0.3.0.
func send(t testing.TB, e *Encoder, m, base *cfs.Map, sparse bool) (sent []byte) {
	t.Helper()
	e.Observe(m)
	got, err := Fetch(base, func(q *wirepb.Query) (*wirepb.Map, error) {
		q.SparseMap = sparse
		pb, err := e.Encode(m, q)
		if err == nil {
			sent, err = proto.Marshal(pb)
		}
		received := &wirepb.Map{}
		return received, errors.Join(err, proto.Unmarshal(sent, received))
	})
	if want, _ := wire.MapFromPB(wire.MapToPB(m)); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("version %d after version %d differs; error: %v", m.Version, base.Version, err)
	}
	return sent
}

// Peers of any age converge while rows change, change back, come and go, and leaders change.
func TestPeersGetTheLeadersMap(t *testing.T) {
	testkit.Bulk(t)
	rng := rand.New(rand.NewPCG(1, 2))
	e, m := &Encoder{}, newMap(80)
	history := []*cfs.Map{{}}
	for step := range 600 {
		m = next(m)
		g, d, id := rng.IntN(len(m.Groups)), rng.IntN(len(m.Devices)), cfs.NodeID(100+step)
		switch rng.IntN(14) {
		case 0:
			e.Reset()
		case 1:
			m.Groups = append(m.Groups, newGroup(cfs.PGID(100+step)))
		case 2:
			m.Groups = slices.Delete(m.Groups, g, g+1)
		case 3:
			m.Nodes = append(m.Nodes[rng.IntN(2):], cfs.Node{ID: id, State: cfs.StateUp})
		case 4:
			m.Devices = append(slices.Delete(m.Devices, d, d+1), cfs.Device{ID: cfs.MakeDeviceID(id, 0), State: cfs.StateUp})
		case 5:
			m.Jobs = append(m.Jobs[1:], cfs.Job{Device: cfs.MakeDeviceID(id, 0), Kind: cfs.JobDrain, State: cfs.JobRunning})
		case 6:
			m.Revoked = []string{"a", "b"}[:1+rng.IntN(2)]
		case 7, 8:
			m.Devices[d%2].Full = !m.Devices[d%2].Full
		default:
			m.Groups[g%4].Writable = !m.Groups[g%4].Writable
		}
		if base := history[max(0, len(history)-1-rng.IntN(10))]; rng.IntN(4) > 0 {
			send(t, e, m, base, rng.IntN(4) > 0)
		}
		history = append(history, m)
	}
}

func TestDeltaDoesNotGrowWithTheMap(t *testing.T) {
	testkit.Bulk(t)
	var sizes []int
	for _, groups := range []int{36, 7200} {
		e, m := &Encoder{}, newMap(groups)
		e.Observe(m) // as a follower does, before it leads
		changed := next(m)
		changed.Groups[7].Epoch++
		changed.Devices[2].State = cfs.StateDown
		sizes = append(sizes, len(send(t, e, changed, m, true)))
	}
	if sizes[0] != sizes[1] || sizes[1] > 150 {
		t.Errorf("a changed group and device take %v bytes at 6 and at 1,200 devices", sizes)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	testkit.Bulk(t)
	e, first := &Encoder{}, newMap(maxChanges/8)
	e.Observe(first)
	m := first
	for range 9 {
		m = next(m)
		for i := range m.Groups {
			m.Groups[i].Epoch++
		}
		e.Observe(m)
	}
	if send(t, e, m, first, true); len(e.groups.changes) > maxChanges {
		t.Errorf("%d changes are remembered", len(e.groups.changes))
	}
	if _, err := e.Encode(first, &wirepb.Query{}); err != ErrStale {
		t.Errorf("Encode of an old map = %v", err)
	}
}

// An old copy of the state can reach the same version with other devices. A server must not take
// its own map's devices for that cluster's.
func TestFetchDistrustsAnotherHistory(t *testing.T) {
	for _, differ := range []func(*cfs.Map){
		func(m *cfs.Map) { m.Devices[1].UUID[0]++ },
		func(m *cfs.Map) { m.Devices = m.Devices[1:] },
		func(m *cfs.Map) { m.Groups[3].Slots[0].Device++ },
		func(m *cfs.Map) { m.Identity[0], m.Nodes[0].Addr = 1, "other:9400" },
	} {
		other := newMap(20)
		differ(other)
		send(t, &Encoder{}, other, newMap(20), true)
	}
}

func TestDecodeRejectsAnotherBase(t *testing.T) {
	if _, err := decode(&wirepb.Map{Version: 3, BaseVersion: 2}, newMap(1)); cfs.KindOf(err) != cfs.BadRequest {
		t.Errorf("decode = %v, want a bad request", err)
	}
}

func TestFetchDistrustsVersionsFromBeforeARecovery(t *testing.T) {
	var asked []uint64
	m, err := Fetch(newMap(2), func(q *wirepb.Query) (*wirepb.Map, error) {
		known := q.KnownMapVersion
		asked = append(asked, known)
		return &wirepb.Map{Version: 5, BaseVersion: known, Settings: &wirepb.Settings{Recoveries: 1}}, nil
	})
	if err != nil || len(m.Groups) != 0 || !slices.Equal(asked, []uint64{1, 0}) {
		t.Errorf("Fetch = %+v, %v after asking with the versions %v", m, err, asked)
	}
}

func FuzzDecode(f *testing.F) {
	e, base := &Encoder{}, newMap(3)
	f.Add(send(f, e, base, &cfs.Map{}, true))
	m := next(base)
	m.Groups = append(m.Groups[1:], newGroup(9))
	f.Add(send(f, e, m, base, true))
	f.Fuzz(func(t *testing.T, b []byte) {
		pb := &wirepb.Map{}
		if proto.Unmarshal(b, pb) != nil {
			return
		}
		if m, err := decode(pb, base); err == nil && len(m.Groups) > len(base.Groups)+len(pb.Groups) {
			t.Errorf("%d groups came from %d and %d", len(m.Groups), len(base.Groups), len(pb.Groups))
		}
	})
}

func BenchmarkEncode(b *testing.B) {
	e, base := &Encoder{}, newMap(5000)
	e.Observe(base)
	m := next(base)
	m.Groups[7].Epoch++
	e.Observe(m)
	for name, encode := range map[string]func() (*wirepb.Map, error){
		"uncached": func() (*wirepb.Map, error) { return wire.MapToPB(m), nil },
		"whole":    func() (*wirepb.Map, error) { return e.Encode(m, &wirepb.Query{SparseMap: true}) },
		"delta": func() (*wirepb.Map, error) {
			return e.Encode(m, &wirepb.Query{SparseMap: true, KnownMapVersion: base.Version})
		},
	} {
		b.Run(name, func(b *testing.B) {
			var buf []byte
			for b.Loop() {
				pb, err := encode()
				if err == nil {
					buf, err = proto.MarshalOptions{}.MarshalAppend(buf[:0], pb)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(buf)), "bytes")
		})
	}
}
