package fsm

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// rowReads counts point reads and the rows of scans.
type rowReads struct {
	Reader
	n int
}

func (r *rowReads) Get(key []byte) ([]byte, bool, error) {
	r.n++
	return r.Reader.Get(key)
}

func (r *rowReads) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		r.n++
		return fn(k, v)
	})
}

// census runs c to its end. It checks the cost of each step, and that the result adds up.
func (h *harness) census(c *Census) (result *Holdings, steps int) {
	h.t.Helper()
	for ; result == nil; steps++ {
		var err error
		reads := &rowReads{Reader: h.kv}
		if result, err = c.Step(reads); err != nil || reads.n > censusPage+100 {
			h.t.Fatalf("step %d read %d rows: %v", steps, reads.n, err)
		}
	}
	sum := result.Files + result.Parity
	for _, part := range []Holding{result.Open, result.Snapshots, result.Outbox, result.Pending, result.Backups, result.Dead} {
		sum += part.Bytes
	}
	if raw := inspect(h.kv).Counter(schema.RawBytes); sum != raw {
		h.t.Fatalf("the parts add up to %d, want %d: %+v", sum, raw, result)
	}
	return result, steps
}

func (h *harness) wantHoldings(want Holdings) {
	h.t.Helper()
	got, _ := h.census(NewCensus())
	if want.Index, want.Parity = h.index, got.Parity; !reflect.DeepEqual(*got, want) {
		h.t.Fatalf("the census is\n%+v\nwant\n%+v", *got, want)
	}
}

func unlinkOp(dir cfs.Ino, name string) cfs.Op {
	return cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: name}
}

func (h *harness) completeBackup(scheduled bool) uint64 {
	id := h.do(0, cfs.Op{Kind: cfs.OpSetBackup, Exclusive: scheduled}).Index
	h.do(0, cfs.Op{Kind: cfs.OpSetBackup, Index: id, Flags: uint32(cfs.BackupComplete)})
	return id
}

func TestCensusOfSnapshots(t *testing.T) {
	h, s := newVolumesHarness(t)
	home := h.mkdir(s, cfs.RootIno, "home")
	h.makeVolume(home)
	write := func(name string, size uint64) cfs.Ino {
		i := h.do(s, createOp(home, name)).Results[0].Attr.Ino
		h.writeStripe(s, i, 0, size)
		return i
	}
	snapshot := func(kind cfs.OpKind, dir cfs.Ino, name string) { h.do(0, cfs.Op{Kind: kind, Ino: dir, Name: name}) }
	ofHome, ofRoot := SnapshotSet{Dir: home}, SnapshotSet{Dir: cfs.RootIno}

	write("in all", 1000)
	h.truncate(s, write("truncated", 50), 20)
	snapshot(cfs.OpCreateSnapshot, cfs.RootIno, "r")
	write("in home", 200)
	partial := write("partial", 70)
	snapshot(cfs.OpCreateSnapshot, home, "a")
	snapshot(cfs.OpCreateSnapshot, home, "b")
	h.wantHoldings(Holdings{Files: 1290, Dead: Holding{30, 30}})

	// The root's snapshot shares the first file, and a live extent the stripe of the third.
	h.do(s, unlinkOp(home, "in all"), unlinkOp(home, "in home"))
	h.writeStripe(s, partial, 0, 5)
	want := Holdings{Files: 90, Dead: Holding{30, 30}, Snapshots: Holding{1205, 1200}, Sets: []SetHolding{{ofHome, Holding{1205, 200}}}}
	h.wantHoldings(want)

	// The result does not depend on whether the images have been handed down yet.
	snapshot(cfs.OpDeleteSnapshot, home, "b")
	h.wantHoldings(want)
	h.reapAll()
	h.wantHoldings(want)

	snapshot(cfs.OpDeleteSnapshot, home, "a")
	want.Snapshots, want.Sets, want.Pending = Holding{1000, 1000}, []SetHolding{{ofRoot, Holding{1000, 1000}}}, Holding{205, 200}
	h.wantHoldings(want)
	h.reapAll()
	want.Pending, want.Dead = Holding{}, Holding{35, 35}
	h.wantHoldings(want)

	h.completeBackup(true)
	want.Snapshots.Freed, want.Sets[0].Freed, want.Dead.Freed = 0, 0, 0
	h.wantHoldings(want)
}

func TestCensusOfBackups(t *testing.T) {
	h, s := newVolumesHarness(t)
	h.writeStripe(s, h.create(s, "old"), 0, 100)
	manual := h.completeBackup(false)
	h.writeStripe(s, h.create(s, "new"), 0, 20)
	scheduled := h.completeBackup(true)
	h.do(s, unlinkOp(cfs.RootIno, "old"), unlinkOp(cfs.RootIno, "new"))
	h.wantHoldings(Holdings{Backups: Holding{120, 20}})
	h.do(0, cfs.Op{Kind: cfs.OpDropBackup, Index: scheduled})
	h.wantHoldings(Holdings{Backups: Holding{100, 0}, Pending: Holding{20, 20}})
	before, _ := Deleting(h.kv)
	h.reapAll()
	if after, err := Deleting(h.kv); !before || after || err != nil {
		t.Errorf("Deleting is %v before the reap and %v after it: %v", before, after, err)
	}
	h.do(0, cfs.Op{Kind: cfs.OpDropBackup, Index: manual})
	h.reapAll()
	h.wantHoldings(Holdings{})
}

func TestCensusOfOpenFilesAndOutbox(t *testing.T) {
	h, s := newVolumesHarness(t)
	h.writeStripe(s, h.create(s, "open"), 0, 100)
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "open", Hold: true})
	h.wantHoldings(Holdings{Open: Holding{100, 100}})

	h, s = newPairedHarness(t)
	h.writeStripe(s, h.create(s, "kept"), 0, 100)
	h.writeStripe(s, h.create(s, "deleted"), 0, 20)
	h.do(s, unlinkOp(cfs.RootIno, "deleted"))
	h.wantHoldings(Holdings{Files: 100, Outbox: Holding{20, 20}})
}

// writeStripes appends n stripes of 100 bytes to a new file.
func (h *harness) writeStripes(s cfs.SessionID, name string, n uint64) {
	for i, file := uint64(0), h.create(s, name); i < n; i++ {
		if h.writeStripe(s, file, 100*i, 100); i%1000 == 0 { // A session's stored replies are limited.
			h.apply(&cfs.Command{Session: s, LowWater: h.seq[s], Ops: []cfs.Op{{Kind: cfs.OpSetAttr, Ino: file}}})
		}
	}
}

func TestCensusIsPagedAndSampled(t *testing.T) {
	const stripes, bytes = 3000, 100 * 3000
	h, s := newVolumesHarness(t)
	h.writeStripes(s, "saved", stripes)
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	h.do(s, unlinkOp(cfs.RootIno, "saved"))
	h.reapAll()
	for i := range 2 {
		h.writeStripes(s, fmt.Sprint(i), stripes)
	}
	h.do(s, unlinkOp(cfs.RootIno, "0"))
	exact, steps := h.census(NewCensus())
	if exact.Files != bytes || exact.Snapshots.Bytes != bytes || exact.Pending.Bytes < bytes*9/10 || exact.Estimated || steps < 2 {
		t.Errorf("after %d steps, the census is %+v", steps, exact)
	}

	c := NewCensus()
	c.sample.limit = 1000
	sampled, _ := h.census(c)
	near := func(got, want uint64) bool { return got > want*85/100 && got < want*115/100 }
	if !sampled.Estimated || len(c.sample.stripes) > c.sample.limit || !near(sampled.Files, exact.Files) ||
		!near(sampled.Snapshots.Bytes, exact.Snapshots.Bytes) || !near(sampled.Pending.Bytes, exact.Pending.Bytes) {
		t.Errorf("with a sample of %d stripes, the census is %+v, want about %+v", len(c.sample.stripes), sampled, exact)
	}
}
