package restripequeue

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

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
	l := &leader{T: t, Batch: kv.NewMem().NewBatch(), queue: New(0, fsm.Checkpoint{})}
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

// page reads a page, and moves q to the next one.
func (l *leader) page(q *cfs.Query) *cfs.Answer {
	l.Helper()
	a, err := l.queue.Read(l, &cfs.Map{}, q)
	l.must(err)
	q.Ino, q.Off = a.Next.Ino, a.Next.Off
	return a
}

func sweepQuery() *cfs.Query {
	return &cfs.Query{Kind: cfs.QueryWindows, BeforeNS: whenIdle, Scan: cfs.Scan{Kind: cfs.ScanRestripe}}
}

// list adds the windows of all pages to found, and reports whether a sweep is needed.
func (l *leader) list(q *cfs.Query, found map[cfs.Window]bool) (sweep bool) {
	for {
		a := l.page(q)
		for _, w := range a.Windows {
			found[w] = true
		}
		if !a.More {
			return a.Sweep
		}
	}
}

// pass goes through the queue, and sweeps if that is needed. It checks how many windows that lists,
// and returns the rows that it reads.
func (l *leader) pass(beforeNS int64, want int) (rows int) {
	l.Helper()
	l.do(cfs.Op{Kind: cfs.OpReap})
	found, before := map[cfs.Window]bool{}, l.rows
	if l.list(&cfs.Query{Kind: cfs.QueryWindows, Queued: true, BeforeNS: beforeNS, Since: l.since}, found) {
		q := sweepQuery()
		q.BeforeNS = beforeNS
		l.list(q, found)
	}
	if l.since = l.index; len(found) != want {
		l.Fatalf("the pass lists %d windows, want %d", len(found), want)
	}
	return l.rows - before
}

// beginSweep writes wasteful files, and reads three pages of a sweep that has many more.
func (l *leader) beginSweep() *cfs.Query {
	for i := range 10 {
		l.write(fmt.Sprint(i), l.index, 0, 2)
	}
	q := sweepQuery()
	for q.Limit = 1; q.Ino.Counter() < 5; {
		l.page(q)
	}
	return q
}

func TestQueueIsServedDuringASweep(t *testing.T) {
	l := newLeader(t)
	q := l.beginSweep()
	l.write("new", l.index, 0, 2)
	found := map[cfs.Window]bool{}
	sweep := l.list(&cfs.Query{Kind: cfs.QueryWindows, Queued: true, BeforeNS: whenIdle}, found)
	if len(found) != 11 || !sweep {
		t.Errorf("the queue lists %d windows, and wants a sweep: %v", len(found), sweep)
	}
	if at := q.Ino; l.page(q).Windows[0].Ino != at || q.Scan.Done == 0 || q.Scan.Done >= q.Scan.Total {
		t.Errorf("the sweep goes on at %+v", q)
	}
}

func TestSweepResumesUnderANewLeader(t *testing.T) {
	l := newLeader(t)
	l.beginSweep()
	if short, _ := l.queue.Positions(time.Now()); short != 0 {
		t.Errorf("a short sweep stores position %d", short)
	}
	at, _ := l.queue.Positions(time.Now().Add(storeEvery))
	l.do(fsm.Checkpoint{Sweep: at}.Op())
	stored, _, err := fsm.ReadCheckpoint(l)
	l.must(err)
	l.queue = New(l.index, stored)
	if a := l.page(sweepQuery()); !a.Resumed || a.More || len(a.Windows) >= 10 || a.Windows[0].Ino != at {
		t.Errorf("the sweep from %d lists %+v", at, a.Windows)
	}
	if done, _ := l.queue.Positions(time.Now()); done != 0 {
		t.Errorf("a finished sweep stores position %d", done)
	}
	l.pass(whenIdle, 10) // The new leader does not know what has changed in the earlier files.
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
	l.queue = New(l.index+1, fsm.Checkpoint{}) // as on a new leader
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

// patch creates a file of full stripes, and overwrites blocks of it inline.
func (l *leader) patch(stripes, blocks int) {
	l.Helper()
	const stripeBytes, blockBytes = 4 << 20, 4096
	ino := l.do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: fmt.Sprint(l.index), Attr: cfs.Attr{Mode: cfs.ModeRegular}})
	for i := range uint64(stripes) {
		x := cfs.Extent{Off: i * stripeBytes, Len: stripeBytes, Kind: cfs.ExtentStripe, PG: 1, Stripe: cfs.StripeID{Session: session, Counter: l.index}, StripeLen: stripeBytes}
		l.do(cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{x}, Epochs: []cfs.PGEpoch{{PG: 1, Epoch: 1}}})
	}
	for _, block := range rand.New(rand.NewPCG(1, 2)).Perm(stripes * stripeBytes / blockBytes)[:blocks] {
		x := cfs.Extent{Off: uint64(block) * blockBytes, Len: blockBytes, Kind: cfs.ExtentInline, Inline: make([]byte, blockBytes)}
		l.do(cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{x}})
	}
}

// A minute after the commands of a leader, whose clock stays near 0.
const aMinuteLater = int64(time.Minute)

func TestFewOverwritesWaitForALongIdleTime(t *testing.T) {
	l := newLeader(t)
	l.pass(aMinuteLater, 0)
	l.patch(32, 200)
	l.pass(aMinuteLater, 0)
	if rows := l.pass(aMinuteLater, 0); rows > 100 {
		t.Errorf("the next pass reads %d rows, so the file is still queued", rows)
	}
	found := map[cfs.Window]bool{}
	l.list(sweepQuery(), found)
	if len(found) != 32 {
		t.Errorf("a later sweep lists %d windows", len(found))
	}
}

func TestManyOverwritesAreRestripedAtOnce(t *testing.T) {
	l := newLeader(t)
	l.patch(1, 20)
	l.pass(aMinuteLater, 1)
}

func TestOverwritesAreRestripedBeforeInlineDataIsScarce(t *testing.T) {
	l := newLeader(t)
	l.patch(32, 200)
	l.pass(aMinuteLater, 0)
	l.pass(aMinuteLater, 0)
	// Small files take the rest of a quarter of the limit. They stay inline.
	data := make([]byte, cfs.MaxInline)
	for i := range fsm.MaxInlineBytes / 4 / len(data) {
		ino := l.do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: fmt.Sprint("small", i), Attr: cfs.Attr{Mode: cfs.ModeRegular}})
		l.do(cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{{Len: cfs.MaxInline, Kind: cfs.ExtentInline, Inline: data}}})
	}
	l.pass(aMinuteLater, 32)
}
