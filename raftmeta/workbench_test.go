package raftmeta

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const benchPairing = 9

// workbench builds large states in a real store, and measures single commands.
type workbench struct {
	tb          testing.TB
	store       kv.Store
	machine     fsm.Machine
	index       uint64
	seq         map[cfs.SessionID]uint64
	session     cfs.SessionID
	dir         cfs.Ino
	group       cfs.PG
	stripes     uint64 // the last counter
	paired      bool
	clockLeadNS int64

	// The maxima of the commands so far.
	mostRows int
	longest  time.Duration // CPU time, if the goroutine is locked to its thread
}

func newWorkbench(tb testing.TB, level cfs.Level) *workbench {
	store, err := kv.OpenPebble(tb.TempDir(), kv.Options{CacheBytes: 64 << 20})
	w := &workbench{tb: tb, store: store, seq: map[cfs.SessionID]uint64{}}
	w.must(err)
	tb.Cleanup(func() { w.must(store.Close()) })
	b := store.NewBatch()
	w.must(fsm.Bootstrap(b, "bench", 0), b.Commit(), b.Close())
	w.do(cfs.Op{Kind: cfs.OpSetLevel, Level: level}, cfs.Op{Kind: cfs.OpSetCA, CA: benchCA})
	w.addNodes(3, 2)
	w.do(w.planGroups())
	w.group = w.clusterMap().Groups[0]
	w.session = w.do(cfs.Op{Kind: cfs.OpOpenSession, Hold: true})[0].Session
	w.dir = w.do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "dir", Attr: cfs.Attr{Mode: cfs.ModeDir}})[0].Attr.Ino
	return w
}

var benchCA = cfs.CA{Cert: []byte("cert"), Key: []byte("key")}

func (w *workbench) must(errs ...error) {
	w.tb.Helper()
	for _, err := range errs {
		if err != nil {
			w.tb.Fatal(err)
		}
	}
}

func (w *workbench) threadTime() time.Duration {
	var ts unix.Timespec
	w.must(unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts))
	return time.Duration(ts.Nano())
}

// try applies one command, of the session unless its operations are the leader's.
func (w *workbench) try(ops ...cfs.Op) *cfs.Reply {
	c := &cfs.Command{Ops: ops}
	if !ops[0].Kind.OfLeader() {
		w.seq[w.session]++
		c.Session, c.Seq, c.LowWater, c.Floor = w.session, w.seq[w.session], w.seq[w.session], w.stripes+1
	}
	w.index++
	rows, start, b := w.machine.Rows(), w.threadTime(), w.store.NewBatch()
	reply, err := w.machine.Apply(b, w.index, int64(w.index)+w.clockLeadNS, c)
	w.must(err, b.Commit(), b.Close())
	w.mostRows, w.longest = max(w.mostRows, w.machine.Rows()-rows), max(w.longest, w.threadTime()-start)
	return reply
}

// do applies operations, in as few commands as possible.
func (w *workbench) do(ops ...cfs.Op) (results []cfs.Result) {
	w.tb.Helper()
	for part := range slices.Chunk(ops, fsm.MaxOps) {
		reply := w.try(part...)
		if reply.Kind != cfs.KindOK {
			w.tb.Fatalf("operation %d, %v: %v", reply.Failed, part[reply.Failed].Kind, reply.Kind)
		}
		results = append(results, reply.Results...)
	}
	return results
}

func readBench[T any](w *workbench, read func(fsm.Reader) (T, error)) T {
	v := w.store.View()
	result, err := read(v)
	w.must(err, v.Close())
	return result
}

func (w *workbench) clusterMap() *cfs.Map { return readBench(w, fsm.ReadMap) }

func (w *workbench) reapAll() {
	for readBench(w, fsm.ReadUsage).Reapable {
		w.do(cfs.Op{Kind: cfs.OpReap})
	}
}

// opsOf returns n operations.
func opsOf(n int, op func(i int) cfs.Op) []cfs.Op {
	ops := make([]cfs.Op, n)
	for i := range ops {
		ops[i] = op(i)
	}
	return ops
}

func nodeOp(i int) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: cfs.NodeID(i + 1), Addr: fmt.Sprintf("n%d:1", i), State: cfs.StateUp, Voter: i < 3}}
}

func deviceOp(node, index int) cfs.Op {
	d := cfs.Device{ID: cfs.MakeDeviceID(cfs.NodeID(node+1), uint16(index)), State: cfs.StateUp, Capacity: 30 << 40}
	copy(d.UUID[:], d.ID.String())
	return cfs.Op{Kind: cfs.OpSetDevice, Device: d}
}

func (w *workbench) addNodes(nodes, devices int) {
	w.do(opsOf(nodes, nodeOp)...)
	w.do(opsOf(nodes*devices, func(i int) cfs.Op { return deviceOp(i/devices, i%devices) })...)
}

func (w *workbench) planGroups() cfs.Op {
	m := w.clusterMap()
	return cfs.Op{Kind: cfs.OpSetGroups, MapVersion: m.Version, Groups: fsm.PlanGroups(m, func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{} })}
}

// pair makes the cluster a site whose outbox records.
func (w *workbench) pair() {
	if !w.paired {
		w.paired = true
		w.do(cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&repl.Config{Revision: 1, Pairing: benchPairing})})
		w.do(cfs.Op{Kind: cfs.OpReplicate, Value: repl.Encode(&repl.Control{Pairing: benchPairing, Start: true})})
	}
}

func (w *workbench) createOps(n int, mode uint32) []cfs.Op {
	return opsOf(n, func(i int) cfs.Op {
		return cfs.Op{Kind: cfs.OpCreate, Dir: w.dir, Name: fmt.Sprint(i), Attr: cfs.Attr{Mode: mode}}
	})
}

// files creates files that are named by their numbers, each with some stripes.
func (w *workbench) files(n, stripes int) (inos []cfs.Ino) {
	for _, r := range w.do(w.createOps(n, cfs.ModeRegular)...) {
		inos = append(inos, r.Attr.Ino)
		for first := 0; first < stripes; first += cfs.MaxCommandExtents {
			w.do(w.writeOp(r.Attr.Ino, first, min(stripes-first, cfs.MaxCommandExtents), benchStripe))
		}
	}
	return inos
}

// benchStripe is the size of the extents of workbench.files.
const benchStripe = 4096

// writeOp writes n new stripes of a size, from the first-th on. It must go into the next command.
func (w *workbench) writeOp(ino cfs.Ino, first, n int, size uint64) cfs.Op {
	op := cfs.Op{Kind: cfs.OpWrite, Ino: ino, Epochs: []cfs.PGEpoch{{PG: w.group.ID, Epoch: w.group.Epoch}}}
	for i := range n {
		w.stripes++
		op.Extents = append(op.Extents, cfs.Extent{
			Off: uint64(first+i) * size, Len: size, Kind: cfs.ExtentStripe, PG: w.group.ID,
			Stripe: cfs.StripeID{Session: w.session, Counter: w.stripes}, StripeLen: uint32(size),
		})
	}
	return op
}

// onEach returns a copy of op for each inode.
func onEach(inos []cfs.Ino, op cfs.Op) []cfs.Op {
	return opsOf(len(inos), func(i int) cfs.Op {
		op.Ino = inos[i]
		return op
	})
}

// onNames returns a copy of op for each of the first n names of the directory.
func (w *workbench) onNames(n int, op cfs.Op) []cfs.Op {
	return opsOf(n, func(i int) cfs.Op {
		op.Dir, op.Name = w.dir, fmt.Sprint(i)
		return op
	})
}

// lockOps locks n separate bytes of a file.
func lockOps(ino cfs.Ino, n int) []cfs.Op {
	return opsOf(n, func(i int) cfs.Op {
		at := uint64(2 * i)
		return cfs.Op{Kind: cfs.OpLock, Ino: ino, Lock: cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockRead, Start: at, End: at}}
	})
}
