package raftmeta

import (
	"fmt"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// applier applies commands of one session to a state store, as a voter's loop does.
type applier struct {
	b          *testing.B
	store      kv.Store
	m          fsm.Machine
	index, seq uint64
	lag        uint64 // replies that the session keeps
}

func newApplier(b *testing.B, lag int) *applier {
	store, err := kv.OpenPebble(b.TempDir(), kv.Options{})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { store.Close() })
	a := &applier{b: b, store: store, lag: uint64(lag)}
	a.batch(func(kvb kv.Batch) {
		if err := fsm.Bootstrap(kvb, "bench", 0); err != nil {
			b.Fatal(err)
		}
		a.apply(kvb, &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpOpenSession, Name: "x"}}})
		a.apply(kvb, &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}, {Kind: cfs.OpReap}}})
	})
	return a
}

// batch commits what fn applies.
func (a *applier) batch(fn func(kv.Batch)) {
	kvb := a.store.NewBatch()
	fn(kvb)
	if err := kvb.Commit(); err != nil {
		a.b.Fatal(err)
	}
	kvb.Close()
}

func (a *applier) apply(kvb kv.Batch, c *cfs.Command) *cfs.Reply {
	a.index++
	r, err := a.m.Apply(kvb, a.index, int64(a.index), c)
	if err != nil || r.Kind != cfs.KindOK {
		a.b.Fatal(r, err)
	}
	return r
}

// do applies an operation of the session.
func (a *applier) do(kvb kv.Batch, ops ...cfs.Op) *cfs.Reply {
	a.seq++
	return a.apply(kvb, &cfs.Command{Session: 1, Seq: a.seq, LowWater: max(a.seq, a.lag+1) - a.lag, Ops: ops})
}

// create makes file i; the names come in no order.
func (a *applier) create(kvb kv.Batch, i int, lease bool) cfs.Ino {
	op := createOp(fmt.Sprintf("file-%x", uint32(i)*0x9E3779B1))
	op.Lease = lease
	return a.do(kvb, op).Results[0].Attr.Ino
}

// measure runs fn as the benchmark and reports the processor time of all threads too.
func measure(b *testing.B, fn func()) {
	cpuNS := func() int64 {
		var u unix.Rusage
		if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return u.Utime.Nano() + u.Stime.Nano()
	}
	b.ReportAllocs()
	before := cpuNS()
	b.ResetTimer()
	fn()
	b.StopTimer()
	b.ReportMetric(float64(cpuNS()-before)/1e3/float64(b.N), "cpu-us/op")
}

// BenchmarkApply applies creates to the state store, some of them as one batch: what
// each voter does for them besides logging.
func BenchmarkApply(b *testing.B) {
	for _, batch := range []int{1, 16} {
		b.Run(fmt.Sprint("batch=", batch), func(b *testing.B) {
			a := newApplier(b, batch)
			measure(b, func() {
				for i := 0; i < b.N; {
					a.batch(func(kvb kv.Batch) {
						for range min(batch, b.N-i) {
							i++
							a.create(kvb, i, false)
						}
					})
				}
			})
		})
	}
}

// BenchmarkApplySurrender is BenchmarkApply of creates under a lease, each of which is given
// up 5,000 creates later, 64 in a command.
func BenchmarkApplySurrender(b *testing.B) {
	const batch, behind, together = 16, 5000, 64
	a := newApplier(b, batch)
	var inos []cfs.Ino
	measure(b, func() {
		for i := 0; i < b.N; {
			a.batch(func(kvb kv.Batch) {
				for range min(batch, b.N-i) {
					i++
					inos = append(inos, a.create(kvb, i, true))
				}
				if len(inos) < behind+together {
					return
				}
				ops := make([]cfs.Op, together)
				for j := range ops {
					ops[j] = cfs.Op{Kind: cfs.OpSurrender, Ino: inos[j]}
				}
				a.do(kvb, ops...)
				inos = inos[together:]
			})
		}
	})
}

// BenchmarkApplyFile applies what a mount sends for a small file: its create, its inline data, and the return of its lease 5,000 files later.
func BenchmarkApplyFile(b *testing.B) {
	const together, behind = 64, 5000
	for _, size := range []int{100, 4000} {
		b.Run(fmt.Sprint("bytes=", size), func(b *testing.B) {
			a := newApplier(b, 2)
			a.batch(func(kvb kv.Batch) {
				a.apply(kvb, &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetInlineLimit, Index: 1 << 40}}})
			})
			data := []cfs.Extent{{Len: uint64(size), Kind: cfs.ExtentInline, Inline: make([]byte, size)}}
			ops := make([]cfs.Op, together)
			each := func(op func(j int) cfs.Op) (r *cfs.Reply) {
				for j := range ops {
					ops[j] = op(j)
				}
				a.batch(func(kvb kv.Batch) { r = a.do(kvb, ops...) })
				return r
			}
			var leased []cfs.Ino
			measure(b, func() {
				for i := 0; i < b.N; i += together {
					created := each(func(j int) cfs.Op {
						op := createOp(fmt.Sprintf("file-%x", uint32(i+j)*0x9E3779B1))
						op.Lease = true
						return op
					})
					each(func(j int) cfs.Op {
						leased = append(leased, created.Results[j].Attr.Ino)
						return cfs.Op{Kind: cfs.OpWrite, Ino: created.Results[j].Attr.Ino, Lease: true, Extents: data}
					})
					if len(leased) > behind {
						each(func(j int) cfs.Op { return cfs.Op{Kind: cfs.OpSurrender, Ino: leased[j]} })
						leased = leased[together:]
					}
				}
			})
		})
	}
}

// BenchmarkApplyExtent applies the interleaved records of two writers, 64 in a command.
func BenchmarkApplyExtent(b *testing.B) {
	const together, size = 64, 16
	a := newApplier(b, 2)
	op := cfs.Op{Kind: cfs.OpWrite, Extents: make([]cfs.Extent, together)}
	a.batch(func(kvb kv.Batch) { op.Ino = a.create(kvb, 0, false) })
	measure(b, func() {
		for turn := range b.N / together {
			for j := range op.Extents {
				record := (turn/2*together+j)*2 + turn%2
				op.Extents[j] = cfs.Extent{Off: uint64(record * size), Len: size, Kind: cfs.ExtentInline, Inline: make([]byte, size)}
			}
			a.batch(func(kvb kv.Batch) { a.do(kvb, op) })
		}
	})
}
