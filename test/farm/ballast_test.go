package farm

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// history is a stopped voter's state, into which modelled data is written.
type history struct {
	*farm
	kv.Batch
	index uint64 // of every command, so that the log stays as it is
	m     *cfs.Map
	raw   map[cfs.PGID]uint64
	ops   []cfs.Op // so far
}

// fill stops the voters, fills a part of the capacity with modelled data, and starts them again.
func (f *farm) fill(part float64) {
	stores, index := make([]kv.Store, voters), ^uint64(0)
	applied := make([]uint64, voters)
	// after the last map
	f.must(put(f.t.Context(), f.NewClient(f.t, clientConfig).Client, cfs.RootIno, "first", 1))
	time.Sleep(time.Second)
	for _, s := range f.Servers[:voters] {
		f.must(s.Stop())
	}
	for i, s := range f.Servers[:voters] {
		var err error
		stores[i], err = kv.OpenPebble(filepath.Join(s.Config.DataDir, "raft", "kv-1"), kv.Options{})
		f.must(err)
		v := stores[i].View()
		applied[i], err = fsm.AppliedIndex(v)
		f.must(errors.Join(err, v.Close()))
		index = min(index, applied[i])
	}
	first := &history{farm: f, Batch: stores[0].NewBatch(), index: index, raw: map[cfs.PGID]uint64{}}
	first.fillTo(part)
	for i, store := range stores {
		h := first
		if i > 0 {
			h = &history{farm: f, Batch: store.NewBatch(), index: index}
			h.apply(first.ops...)
		}
		for pg, raw := range first.raw { // The rows of docs/dev/format/state.md, with 6 MiB a stripe.
			usage := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64([]byte{2}, raw/(6<<20)+1), raw)
			f.must(h.Set(binary.BigEndian.AppendUint32([]byte{'U'}, uint32(pg)), usage))
		}
		f.must(errors.Join(fsm.SetApplied(h, applied[i]), h.Commit(), h.Batch.Close(), store.Flush(), store.Close()))
	}
	used := map[cfs.DeviceID]uint64{}
	for _, g := range first.m.Groups {
		for _, s := range g.Slots {
			used[s.Device] += first.raw[g.ID] / uint64(len(g.Slots))
		}
	}
	f.ballast.Store(&used)
	for _, s := range f.Servers[:voters] {
		startLabelled(s)
	}
	time.Sleep(5 * time.Second)
	f.await(settled)
}

// apply applies each operation as a command, and reads the map.
func (h *history) apply(ops ...cfs.Op) {
	var machine fsm.Machine
	for _, op := range ops {
		reply, err := machine.Apply(h, h.index, 0, &cfs.Command{Ops: []cfs.Op{op}})
		if h.must(err); reply.Kind != cfs.KindOK {
			h.t.Fatalf("%v: %v", op.Kind, reply.Kind)
		}
	}
	var err error
	h.m, err = fsm.ReadMap(h)
	h.must(err)
	h.ops = append(h.ops, ops...)
}

func (h *history) usage(pg cfs.PGID) cfs.GroupUsage {
	return cfs.GroupUsage{PG: pg, Stripes: min(h.raw[pg], 1), RawBytes: h.raw[pg]}
}

// fillTo writes in steps, and lets the planner replace the groups that have filled.
func (h *history) fillTo(part float64) {
	h.apply()
	capacity, used := uint64(len(h.m.Devices))*driveBytes, uint64(0)
	rng := rand.New(rand.NewPCG(1, 1))
	for want := uint64(part * float64(capacity)); used+capacity/1000 < want; {
		step := min(want-used, (capacity-used)/8, capacity/20)
		writable := map[bool][]cfs.PGID{}
		for _, g := range h.m.Groups {
			if g.Writable {
				writable[g.Geometry == cfs.Geo1p2] = append(writable[g.Geometry == cfs.Geo1p2], g.ID)
			}
		}
		for copies, share := range []float64{0.95, 0.05} {
			groups := writable[copies == 1]
			for _, pg := range groups {
				n := uint64(float64(step) * share / float64(len(groups)) * (0.95 + 0.1*rng.Float64()))
				h.raw[pg], used = h.raw[pg]+n, used+n
			}
		}
		if groups := placement.PlanGroups(h.m, h.usage); groups != nil {
			h.apply(cfs.Op{Kind: cfs.OpSetGroups, Groups: groups, MapVersion: h.m.Version})
		}
	}
}
