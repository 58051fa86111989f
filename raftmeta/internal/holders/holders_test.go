package holders

import (
	"fmt"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// leader is a state machine whose commands feed an index.
type leader struct {
	t       *testing.T
	x       *Index
	store   kv.Store
	machine fsm.Machine
	index   uint64
	seqs    map[cfs.SessionID]uint64
	rows    int // that views have read
	// afterView, if set, is called once, when the next view has been taken.
	afterView func()
}

func newLeader(t *testing.T) *leader {
	l := &leader{t: t, x: New(), store: kv.NewMem(), seqs: map[cfs.SessionID]uint64{}}
	b := l.store.NewBatch()
	l.must(fsm.Bootstrap(b, "test", 1))
	l.must(b.Commit())
	l.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	return l
}

func (l *leader) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *leader) do(id cfs.SessionID, op cfs.Op) cfs.Result {
	l.t.Helper()
	l.index++
	l.seqs[id]++
	b := l.store.NewBatch()
	reply, err := l.machine.Apply(b, l.index, 1, &cfs.Command{Session: id, Seq: l.seqs[id], LowWater: l.seqs[id], Ops: []cfs.Op{op}})
	l.must(err)
	if reply.Kind != cfs.KindOK {
		l.t.Fatalf("%v: %v", op.Kind, reply.Kind)
	}
	l.must(b.Commit())
	var changes []Change
	for place := range l.machine.ChangedLeasePlaces {
		changes = append(changes, Change{place, id})
	}
	l.x.Apply(changes)
	return reply.Results[0]
}

func (l *leader) open() cfs.SessionID {
	id := l.do(0, cfs.Op{Kind: cfs.OpOpenSession, Name: "client"}).Session
	l.x.Add(id, Complete)
	return id
}

// create adds an inode. The session keeps its exclusive lease.
func (l *leader) create(id cfs.SessionID, dir cfs.Ino, name string, mode uint32) cfs.Ino {
	return l.do(id, cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Exclusive: true, Lease: true, Attr: cfs.Attr{Mode: mode}}).Attr.Ino
}

func (l *leader) surrender(id cfs.SessionID, i cfs.Ino) {
	l.do(id, cfs.Op{Kind: cfs.OpSurrender, Ino: i})
}

// mkdir adds a directory with some files, and leaves no lease.
func (l *leader) mkdir(id cfs.SessionID, parent cfs.Ino, name string, files int) cfs.Ino {
	dir := l.create(id, parent, name, cfs.ModeDir)
	l.surrender(id, dir)
	for i := range files {
		l.surrender(id, l.create(id, dir, fmt.Sprint(i), cfs.ModeRegular))
	}
	return dir
}

type countingReader struct {
	fsm.Reader
	rows *int
}

func (r countingReader) Get(key []byte) ([]byte, bool, error) {
	*r.rows++
	return r.Reader.Get(key)
}

func (r countingReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		*r.rows++
		return fn(k, v)
	})
}

func (l *leader) view(fn func(fsm.Reader) error) error {
	v := l.store.View()
	defer v.Close()
	if after := l.afterView; after != nil {
		l.afterView = nil
		after()
	}
	return fn(countingReader{v, &l.rows})
}

// expect checks the result of a search, and returns the number of rows that it has read.
func (l *leader) expect(root cfs.Ino, except cfs.SessionID, want ...cfs.SessionID) int {
	l.t.Helper()
	before := l.rows
	got, err := l.x.Find(l.view, []cfs.Ino{root}, except)
	l.must(err)
	if !slices.Equal(got, want) {
		l.t.Fatalf("found sessions %v, want %v", got, want)
	}
	return l.rows - before
}

func TestFindFollowsALease(t *testing.T) {
	// The search walks down if the trees have fewer entries than others have anchors.
	for name, size := range map[string]struct{ files, anchors int }{"down": {0, 20}, "up": {20, 0}} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t)
			renamer, writer, busy := l.open(), l.open(), l.open()
			for i := range size.anchors {
				l.create(busy, cfs.RootIno, fmt.Sprint("busy", i), cfs.ModeDir)
			}
			a, b := l.mkdir(renamer, cfs.RootIno, "a", size.files), l.mkdir(renamer, cfs.RootIno, "b", size.files)
			sub := l.mkdir(renamer, a, "sub", 0)
			l.create(renamer, sub, "own", cfs.ModeRegular)
			l.expect(a, renamer)

			file := l.create(writer, sub, "file", cfs.ModeRegular)
			l.expect(a, renamer, writer)
			l.expect(b, renamer)

			l.do(renamer, cfs.Op{Kind: cfs.OpRename, Dir: a, Name: "sub", NewDir: b, NewName: "sub"})
			l.expect(a, renamer)
			l.expect(b, renamer, writer)

			l.do(writer, cfs.Op{Kind: cfs.OpLink, Ino: file, Dir: a, Name: "link"})
			l.expect(a, renamer, writer)
			l.expect(b, renamer, writer)

			l.do(writer, cfs.Op{Kind: cfs.OpUnlink, Dir: sub, Name: "file"})
			l.expect(a, renamer, writer)
			l.expect(b, renamer)

			l.do(writer, cfs.Op{Kind: cfs.OpUnlink, Dir: a, Name: "link"})
			l.expect(a, renamer)

			dir := l.create(writer, a, "dir", cfs.ModeDir)
			l.expect(a, renamer, writer)
			l.expect(dir, renamer, writer)
			l.surrender(writer, dir)
			l.expect(a, renamer)

			l.create(writer, a, "left", cfs.ModeRegular)
			l.x.Remove(writer)
			l.expect(a, renamer)
			l.x.Remove(busy)
			if l.x.HasOthers(renamer) || l.x.leases != 1 {
				t.Errorf("%d leases are left, want only the renamer's", l.x.leases)
			}
		})
	}
}

func TestFindCostsTheSmallerOfTreeAndAnchors(t *testing.T) {
	const clients = 1000
	l := newLeader(t)
	renamer := l.open()
	small, large := l.mkdir(renamer, cfs.RootIno, "small", 3), l.mkdir(renamer, cfs.RootIno, "large", 4*clients)

	busy := l.open()
	work := l.create(busy, cfs.RootIno, "work", cfs.ModeDir)
	for i := range 1000 {
		l.create(busy, work, fmt.Sprint(i), cfs.ModeRegular)
	}
	if rows := l.expect(large, renamer); rows > 5 {
		t.Errorf("a large tree took %d rows beside one client", rows)
	}

	for i := range clients {
		id := l.open()
		l.create(id, l.create(id, work, fmt.Sprint("rank", i), cfs.ModeDir), "shard", cfs.ModeRegular)
	}
	if rows := l.expect(small, renamer); rows > 8 {
		t.Errorf("a small tree took %d rows beside %d clients", rows, clients)
	}
	if rows := l.expect(large, renamer); rows > 3*clients {
		t.Errorf("a large tree took %d rows beside %d clients", rows, clients)
	}
}

func TestFindSeesALeaseThatMovesDuringTheSearch(t *testing.T) {
	l := newLeader(t)
	renamer, writer := l.open(), l.open()
	tree := l.mkdir(renamer, cfs.RootIno, "tree", 10)
	old := l.create(writer, tree, "old", cfs.ModeDir)
	l.afterView = func() { // The first view is that of the walk down.
		l.afterView = func() {
			l.create(writer, old, "new", cfs.ModeDir)
			l.surrender(writer, old)
		}
	}
	l.expect(tree, renamer, writer)
}

func TestIncompleteEntryCountsUntilItsListIsLoaded(t *testing.T) {
	l := newLeader(t)
	renamer, writer := l.open(), l.open()
	small, large, used := l.mkdir(renamer, cfs.RootIno, "small", 3), l.mkdir(renamer, cfs.RootIno, "large", 20), l.mkdir(renamer, cfs.RootIno, "used", 3)
	kept, returned := l.create(writer, used, "kept", cfs.ModeRegular), l.create(writer, large, "returned", cfs.ModeRegular)
	others := l.create(renamer, large, "others", cfs.ModeRegular)

	l.x.maxWalk = 10
	l.x.Add(writer, Incomplete)
	if !l.x.HasOthers(renamer) || !l.x.NeedsList(writer) {
		t.Fatal("the entry counts as complete")
	}
	l.expect(small, renamer)
	l.expect(used, renamer, writer)
	l.expect(large, renamer, writer)

	l.afterView = func() { l.surrender(writer, returned) }
	l.must(l.x.Load(l.view, writer, []cfs.Ino{kept, returned, others, kept + 1000}))
	if l.x.NeedsList(writer) {
		t.Error("the entry still needs a list")
	}
	l.expect(used, renamer, writer)
	l.expect(large, renamer)
}

func TestLoadDoesNotCompleteAReplacedEntry(t *testing.T) {
	l := newLeader(t)
	writer := l.open()
	file := l.create(writer, cfs.RootIno, "file", cfs.ModeRegular)
	l.x.Add(writer, Incomplete)
	l.afterView = func() { l.x.Add(writer, Incomplete) }
	l.must(l.x.Load(l.view, writer, []cfs.Ino{file}))
	if !l.x.NeedsList(writer) || l.x.leases != 0 || l.x.incomplete != 1 {
		t.Errorf("the index has %d leases and %d incomplete entries, want 0 and 1", l.x.leases, l.x.incomplete)
	}
}

func TestFullIndexStillFindsHolders(t *testing.T) {
	l := newLeader(t)
	renamer, first, second := l.open(), l.open(), l.open()
	tree := l.mkdir(renamer, cfs.RootIno, "tree", 10)
	l.x.maxLeases = 4
	for i := range l.x.maxLeases {
		l.create(first, cfs.RootIno, fmt.Sprint(i), cfs.ModeRegular)
	}
	l.create(second, tree, "file", cfs.ModeRegular)
	if l.x.leases > l.x.maxLeases || l.x.NeedsList(second) {
		t.Errorf("the index has %d leases, and needs a list: %v", l.x.leases, l.x.NeedsList(second))
	}
	l.expect(tree, renamer, second)
	l.x.Remove(first)
	if !l.x.NeedsList(second) {
		t.Error("the index has room, but needs no list")
	}
}
