package raftmeta

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// recallFixture is a namespace with the files /file and /dir/file, the empty directory /empty, and
// an unlinked inode that the session holds.
type recallFixture struct {
	t                        *testing.T
	store                    kv.Store
	machine                  fsm.Machine
	index                    uint64
	session                  cfs.SessionID
	dir, file, owned, orphan cfs.Ino
}

var inlineExtent = []cfs.Extent{{Len: 1, Kind: cfs.ExtentInline, Inline: []byte("x")}}

func newRecallFixture(t *testing.T) *recallFixture {
	f := &recallFixture{t: t, store: kv.NewMem()}
	f.update(func(b kv.Batch) error { return fsm.Bootstrap(b, "test", 0) })
	f.session = f.apply(cfs.Op{Kind: cfs.OpOpenSession}).Session
	create := func(op cfs.Op, mode uint32) cfs.Ino {
		op.Kind, op.Attr.Mode = cfs.OpCreate, mode|0o755
		return f.apply(op).Attr.Ino
	}
	f.dir = create(cfs.Op{Dir: cfs.RootIno, Name: "dir"}, cfs.ModeDir)
	f.file = create(cfs.Op{Dir: cfs.RootIno, Name: "file"}, cfs.ModeRegular)
	f.owned = create(cfs.Op{Dir: f.dir, Name: "file", Lease: true}, cfs.ModeRegular)
	f.orphan = create(cfs.Op{Dir: f.dir, Hold: true}, cfs.ModeRegular)
	create(cfs.Op{Dir: cfs.RootIno, Name: "empty"}, cfs.ModeDir)
	f.apply(cfs.Op{Kind: cfs.OpSetXattr, Ino: f.file, Name: "user.a"})
	f.apply(cfs.Op{Kind: cfs.OpWrite, Ino: f.file, Extents: inlineExtent})
	return f
}

// pair makes the fixture a site. The links that it already has keep the zero version.
func (f *recallFixture) pair(level cfs.Level) {
	session := f.session
	f.session = 0
	f.apply(cfs.Op{Kind: cfs.OpSetLevel, Level: level})
	f.apply(cfs.Op{Kind: cfs.OpReap})
	f.apply(cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&repl.Config{Revision: 1, Pairing: 1})})
	f.session = session
}

func (f *recallFixture) update(fn func(kv.Batch) error) {
	f.t.Helper()
	b := f.store.NewBatch()
	defer b.Close()
	if err := fn(b); err != nil {
		f.t.Fatal(err)
	}
	if err := b.Commit(); err != nil {
		f.t.Fatal(err)
	}
}

func (f *recallFixture) apply(op cfs.Op) cfs.Result {
	f.t.Helper()
	var reply *cfs.Reply
	f.index++
	f.update(func(b kv.Batch) (err error) {
		reply, err = f.machine.Apply(b, f.index, int64(f.index), &cfs.Command{Session: f.session, Seq: f.index, Ops: []cfs.Op{op}})
		return err
	})
	if reply.Kind != cfs.KindOK {
		f.t.Fatalf("%v: %v", op.Kind, reply.Kind)
	}
	return reply.Results[0]
}

// cacheable returns the rows that clients cache, by the key of the lease that covers them.
func (f *recallFixture) cacheable() map[lease.Key]string {
	rows := map[lease.Key]string{}
	f.update(func(b kv.Batch) error {
		return b.Scan(nil, nil, func(k, v []byte) (bool, error) {
			switch k[0] {
			case 'D':
				dir := cfs.Ino(binary.BigEndian.Uint64(k[1:]))
				rows[lease.Key{Kind: lease.Name, Ino: dir, Name: string(k[9:])}] = string(v)
				rows[lease.Key{Kind: lease.List, Ino: dir}] += string(k) + string(v)
			case 'E', 'I', 'L', 'X':
				ino := cfs.Ino(binary.BigEndian.Uint64(k[1:]))
				rows[lease.Key{Kind: lease.Attr, Ino: ino, AttrsOnly: k[0] != 'E'}] += string(k) + string(v)
			}
			return true, nil
		})
	})
	return rows
}

// sample returns an operation of the given kind that succeeds on the fixture.
func (f *recallFixture) sample(kind cfs.OpKind) cfs.Op {
	moved := repl.Link{Place: repl.Place{Dir: f.dir, Name: "new"}, Version: cfs.Version{Time: 1}}
	op, ok := map[cfs.OpKind]cfs.Op{
		cfs.OpCreate:         {Dir: f.dir, Name: "new", Attr: cfs.Attr{Mode: cfs.ModeRegular}},
		cfs.OpLink:           {Ino: f.file, Dir: f.dir, Name: "new"},
		cfs.OpUnlink:         {Dir: cfs.RootIno, Name: "file"},
		cfs.OpRmdir:          {Dir: cfs.RootIno, Name: "empty"},
		cfs.OpRename:         {Dir: cfs.RootIno, Name: "file", NewDir: f.dir, NewName: "file"},
		cfs.OpSetAttr:        {Ino: f.file, Mask: cfs.SetMode},
		cfs.OpSetXattr:       {Ino: f.file, Name: "user.b"},
		cfs.OpRemoveXattr:    {Ino: f.file, Name: "user.a"},
		cfs.OpWrite:          {Ino: f.file, Extents: inlineExtent},
		cfs.OpSwap:           {Ino: f.file, Expect: inlineExtent, Extents: inlineExtent},
		cfs.OpRelease:        {Ino: f.orphan},
		cfs.OpSurrender:      {Ino: f.owned},
		cfs.OpLock:           {Ino: f.file, Lock: cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, End: 1}},
		cfs.OpGrantInos:      {Dir: f.dir, Index: 1},
		cfs.OpSetRangeHolder: {Ino: f.file, Hold: true},
		cfs.OpAcquire:        {Ino: f.dir, Exclusive: true},
		cfs.OpAcquireFile:    {Ino: f.file, Exclusive: true},
		cfs.OpService:        {Name: "nfs", Flags: uint32(cfs.ServiceTake)},
		cfs.OpReplicate:      {Value: repl.Encode(&repl.Control{Pairing: 1, Start: true})},
		cfs.OpStage:          {Ino: 99, Value: repl.Encode(&repl.Stage{To: 1}), Extents: inlineExtent},
		cfs.OpMerge: {
			Ino: f.file, Dir: cfs.RootIno, Name: "file", NewDir: f.dir, NewName: "new",
			Value: repl.Encode(&repl.Step{Inode: repl.Inode{Ino: f.file, Links: []repl.Link{moved}}}),
		},
	}[kind]
	if !ok {
		f.t.Fatalf("add a sample of %v to this test", kind)
	}
	op.Kind = kind
	return op
}

// The operation table must match what the state machine does: an operation recalls the lease of
// every cacheable row that it changes or deletes, and of every directory entry that it adds.
func TestOperationsRecallWhatTheyChange(t *testing.T) {
	for kind := cfs.OpCreate; kind.Valid(); kind++ {
		// Extents that were cached before a relocation read the same bytes, or are fetched again.
		if kind.Proposer() != cfs.BySession || kind == cfs.OpRelocate {
			continue
		}
		t.Run(kind.String(), func(t *testing.T) {
			f := newRecallFixture(t)
			if kind.MinLevel() >= cfs.LevelReplication {
				f.pair(kind.MinLevel())
			}
			cmd := &cfs.Command{Session: f.session, Ops: []cfs.Op{f.sample(kind)}}
			recalled, look := changeKeys(nil, cmd)
			if look {
				found, err := (&Node{state: state{store: f.store}}).behind(cmd)
				if err != nil {
					t.Fatal(err)
				}
				recalled = append(recalled, found.keys...)
			}

			if acquiresFiles(cmd) { // See lease.Table.ReachFile.
				recalled = append(recalled, lease.Key{Kind: lease.Attr, Ino: f.file, AttrsOnly: true})
			}

			before := f.cacheable()
			f.apply(cmd.Ops[0])
			after := f.cacheable()
			for key := range after {
				if _, existed := before[key]; !existed && key.Kind != lease.Attr {
					before[key] = "" // Clients cache the absence of an entry too.
				}
			}
			changed := false
			for key, row := range before {
				if after[key] == row {
					continue
				}
				// Swapped extents hold the same bytes, and nobody has a deleted file open.
				key.AttrsOnly = key.AttrsOnly || kind == cfs.OpSwap || key.Kind == lease.Attr && after[key] == ""
				whole := key
				whole.AttrsOnly = false
				if changed = true; !slices.Contains(recalled, key) && !slices.Contains(recalled, whole) {
					t.Errorf("changes %+v but recalls only %+v", key, recalled)
				}
			}
			if changed == kind.Recalls(cfs.RecallsNothing) {
				t.Errorf("the sample changed cacheable rows: %v, which contradicts the operation table", changed)
			}
		})
	}
}
