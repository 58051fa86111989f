package restripequeue

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const (
	session  = 1
	whenIdle = 1 << 62
)

// leader applies commands to a state, and makes the restriper's passes.
type leader struct {
	*testing.T
	kv.Batch
	machine      fsm.Machine
	queue        *Queue
	index, since uint64
	rows         int // read so far
}

func newLeader(t *testing.T) *leader {
	l := &leader{T: t, Batch: kv.NewMem().NewBatch(), queue: New(0)}
	l.must(fsm.Bootstrap(l, "test", 0))
	l.do(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}, cfs.Op{Kind: cfs.OpReap}, cfs.Op{Kind: cfs.OpOpenSession})
	for id := cfs.NodeID(1); id <= 6; id++ {
		l.do(cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: id, Addr: fmt.Sprint("node:", id), State: cfs.StateUp}},
			cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: cfs.MakeDeviceID(id, 0), UUID: cfs.UUID{byte(id)}, State: cfs.StateUp, Capacity: 1 << 40}})
	}
	m, err := fsm.ReadMap(l)
	l.must(err)
	l.do(cfs.Op{Kind: cfs.OpSetGroups, MapVersion: m.Version, Groups: fsm.PlanGroups(m, func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{} })})
	return l
}

func (l *leader) must(err error) {
	if l.Helper(); err != nil {
		l.Fatal(err)
	}
}

func (l *leader) Get(key []byte) ([]byte, bool, error) {
	l.rows++
	return l.Batch.Get(key)
}

func (l *leader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return l.Batch.Scan(lo, hi, func(k, v []byte) (bool, error) {
		l.rows++
		return fn(k, v)
	})
}

func (l *leader) do(ops ...cfs.Op) cfs.Ino {
	l.Helper()
	l.index++
	cmd := &cfs.Command{Ops: ops}
	if !ops[0].Kind.OfLeader() {
		cmd.Session, cmd.Seq, cmd.LowWater = session, l.index, l.index
	}
	reply, err := l.machine.Apply(l, l.index, 1, cmd)
	if l.must(err); reply.Kind != cfs.KindOK {
		l.Fatalf("%v: %v", ops[reply.Failed].Kind, reply.Kind)
	}
	l.queue.Note(&l.machine, l.index, cmd)
	return reply.Results[0].Attr.Ino
}

// write creates a file that is one of the parts of a stripe, which have 128 KiB each.
func (l *leader) write(name string, stripe uint64, part, parts uint32) {
	l.Helper()
	const size = 128 << 10
	ino := l.do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: name, Attr: cfs.Attr{Mode: cfs.ModeRegular}})
	x := cfs.Extent{Len: size, Kind: cfs.ExtentStripe, PG: 1, Stripe: cfs.StripeID{Session: session, Counter: stripe}, StripeOff: part * size, StripeLen: parts * size}
	l.do(cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{x}, Epochs: []cfs.PGEpoch{{PG: 1, Epoch: 1}}})
}

// pass checks how many windows a pass lists, and returns the rows that it reads.
func (l *leader) pass(beforeNS int64, want int) (rows int) {
	l.Helper()
	l.do(cfs.Op{Kind: cfs.OpReap})
	q, found, before := &cfs.Query{Kind: cfs.QueryWindows, BeforeNS: beforeNS, Since: l.since}, 0, l.rows
	for more := true; more; {
		a, err := l.queue.Read(l, q)
		l.must(err)
		found, more, q.Ino, q.Off = found+len(a.Windows), a.More, a.Next.Ino, a.Next.Off
	}
	if l.since = l.index; found != want {
		l.Fatalf("the pass lists %d windows, want %d", found, want)
	}
	return l.rows - before
}

func TestPassReadsOnlyChangedFiles(t *testing.T) {
	l := newLeader(t)
	l.pass(whenIdle, 0)
	for i := range filesPerPage + 100 {
		l.write(fmt.Sprint(i), l.index, 0, 1)
	}
	l.write("wasteful", l.index, 0, 2)
	l.pass(whenIdle, 1) // on the second page
	l.write("another", l.index, 0, 2)
	// Files stay queued while they are busy, and until they have been rewritten.
	if rows := max(l.pass(0, 0), l.pass(0, 0), l.pass(whenIdle, 2), l.pass(whenIdle, 2)); rows > 300 {
		t.Errorf("a pass reads %d rows", rows)
	}
	l.queue = New(l.index + 1) // as on a new leader
	l.pass(whenIdle, 2)
}

func TestPassFindsNeighborsOfDeletedFiles(t *testing.T) {
	l := newLeader(t)
	for i := range uint32(4) {
		l.write(fmt.Sprint(i), 1, i, 4)
	}
	l.pass(whenIdle, 0)
	l.do(cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "0"})
	l.pass(0, 0)
	l.pass(whenIdle, 3)
}

func TestPassFindsFilesOfDeletedSnapshots(t *testing.T) {
	l := newLeader(t)
	l.write("wasteful", 1, 0, 2)
	l.do(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	l.pass(whenIdle, 0)
	l.do(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno, Name: "s"})
	l.pass(whenIdle, 1)
}
