package fsm

import (
	"bytes"
	"strconv"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/check"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The tests of two sites together are in replication/internal/stream.

// replicationPrefixes are those that cfs.LevelReplication adds.
const replicationPrefixes = "ortx"

const testPairing = 9

func configOp(c repl.Config) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&c)}
}

func controlOp(c repl.Control) cfs.Op {
	c.Pairing = testPairing
	return cfs.Op{Kind: cfs.OpReplicate, Value: repl.Encode(&c)}
}

// newPairedHarness returns site 0, with an outbox that records.
func newPairedHarness(t testing.TB) (*harness, cfs.SessionID) {
	h, s := newVolumesHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelReplication}, configOp(repl.Config{Revision: 1, Pairing: testPairing}))
	h.do(s, controlOp(repl.Control{Start: true}))
	return h, s
}

func stepOp(from repl.Place, s repl.Step) cfs.Op {
	op := cfs.Op{Kind: cfs.OpMerge, Ino: s.Ino, Dir: from.Dir, Name: from.Name, Value: repl.Encode(&s)}
	if len(s.Links) > 0 {
		op.NewDir, op.NewName = s.Links[0].Dir, s.Links[0].Name
	}
	return op
}

// theirs is a version of site 1 that is later than any of the harness.
var theirs = cfs.Version{Time: 1 << 62, Site: 1, Seen: [2]uint64{0, 1 << 62}}

func birthStep(i cfs.Ino, at repl.Place) repl.Step {
	return repl.Step{Inode: repl.Inode{
		Ino: i, Birth: &repl.Birth{Type: cfs.ModeRegular}, Links: []repl.Link{{Place: at, Version: theirs}},
		Content: &repl.Content{Version: theirs, Whole: true}, Permissions: &repl.Permissions{Version: theirs}, Times: &repl.Times{Version: theirs},
	}}
}

// TestMergeRefusesWhatWasPlannedFromAnotherState also checks that a refusal leaves no trace.
func TestMergeRefusesWhatWasPlannedFromAnotherState(t *testing.T) {
	h, s := newPairedHarness(t)
	dir := h.mkdir(s, cfs.RootIno, "d")
	below := h.mkdir(s, dir, "e")
	file := h.create(s, "f")
	h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o4755}})
	d, _ := NewReplica(h.kv).Inode(dir)
	f, _ := NewReplica(h.kv).Inode(file)
	move := func(n *repl.Inode, to repl.Place, was, guard cfs.Version) cfs.Op {
		return stepOp(n.Links[0].Place, repl.Step{Inode: repl.Inode{Ino: n.Ino, Links: []repl.Link{{Place: to, Version: theirs}}}, Was: was, Guard: guard})
	}
	edit := func(c repl.Content) cfs.Op {
		c.Version, c.Cut = theirs, repl.NoCut
		return stepOp(repl.Place{}, repl.Step{Inode: repl.Inode{Ino: file, Content: &c}})
	}
	foreign, free := cfs.MakeIno(1, 0, 7), repl.Place{Dir: cfs.RootIno, Name: "free"}
	for name, tt := range map[string]struct {
		op   cfs.Op
		want cfs.Kind
	}{
		"a name that is taken":       {stepOp(repl.Place{}, birthStep(foreign, f.Links[0].Place)), cfs.Exists},
		"a missing directory":        {stepOp(repl.Place{}, birthStep(foreign, repl.Place{Dir: 999, Name: "x"})), cfs.NotFound},
		"a file as the directory":    {stepOp(repl.Place{}, birthStep(foreign, repl.Place{Dir: file, Name: "x"})), cfs.NotDir},
		"an inode that exists":       {stepOp(repl.Place{}, birthStep(file, free)), cfs.Conflict},
		"a link that was renamed":    {move(&f, free, cfs.Version{}, cfs.Version{}), cfs.Conflict},
		"a file that was written":    {move(&f, repl.Place{}, f.Links[0].Version, cfs.Version{}), cfs.Conflict},
		"a cycle":                    {move(&d, repl.Place{Dir: below, Name: "x"}, d.Links[0].Version, cfs.Version{}), cfs.Conflict},
		"a directory with entries":   {move(&d, repl.Place{}, d.Links[0].Version, cfs.Version{}), cfs.NotEmpty},
		"an edit of other content":   {edit(repl.Content{}), cfs.Conflict},
		"content that is not staged": {edit(repl.Content{Base: f.Content.Version, Whole: true, Omitted: true}), cfs.Conflict},
		"new bytes for set-user-ID":  {edit(repl.Content{Base: f.Content.Version}), cfs.Conflict},
		"a malformed step":           {cfs.Op{Kind: cfs.OpMerge, Ino: file, Value: []byte("x")}, cfs.Invalid},
		"a stage with a gap":         {cfs.Op{Kind: cfs.OpStage, Ino: file, Value: repl.Encode(&repl.Stage{From: 5, To: 9})}, cfs.Conflict},
		"another applier's inbox":    {controlOp(repl.Control{Inbox: &repl.Inbox{Serial: 7}}), cfs.NoLease},
		"another pairing":            {cfs.Op{Kind: cfs.OpReplicate, Value: repl.Encode(&repl.Control{Pairing: 1})}, cfs.NoLease},
	} {
		if got := h.apply(&cfs.Command{Session: s, Ops: []cfs.Op{tt.op}}).Kind; got != tt.want {
			t.Errorf("%s: %v, want %v", name, got, tt.want)
		}
	}
	if got := NewReplica(h.kv).Status(); got.Tombstones != 0 || got.Counters.Clock >= theirs.Time {
		t.Errorf("a refused step has left %+v", got)
	}
	h.wantSound()
}

func TestPairing(t *testing.T) {
	join := configOp(repl.Config{Revision: 1, Pairing: testPairing, Site: 1, Join: &repl.Counters{Inodes: 500}})
	h, s := newVolumesHarness(t)
	h.wantKind(cfs.Unsupported, 0, join)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelReplication})
	h.wantKind(cfs.Conflict, 0, configOp(repl.Config{Revision: 2}))
	h.wantKind(cfs.Invalid, 0, configOp(repl.Config{Revision: 1, Pairing: testPairing, Site: 1}))
	h.wantKind(cfs.Invalid, 0, configOp(repl.Config{Revision: 1, ReadOnly: true}))
	h.create(s, "f")
	h.wantKind(cfs.NotEmpty, 0, join)
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"}, cfs.Op{Kind: cfs.OpGrantInos, Dir: cfs.RootIno, Index: 10})
	h.wantKind(cfs.Busy, 0, join)
	h.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: s}, join)

	s = h.open("again")
	if got, want := h.create(s, "f"), cfs.MakeIno(1, 0, 500); got != want {
		t.Errorf("the first file is inode %x, want %x", got, want)
	}
	h.do(s, controlOp(repl.Control{Start: true}), cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"})
	h.do(0, configOp(repl.Config{Revision: 2}))
	h.mkdir(s, cfs.RootIno, "d")
	h.do(s, cfs.Op{Kind: cfs.OpRmdir, Dir: cfs.RootIno, Name: "d"})
	if h.reapAll(); h.rowCount(schema.PrefixTombstone)+h.rowCount(schema.PrefixOutbox) != 0 {
		t.Error("a site that is no longer paired keeps tombstones or changes")
	}
	h.wantSound()
}

func TestReadOnlySiteAcceptsOnlyWriteBacksAndMerges(t *testing.T) {
	h, s := newPairedHarness(t)
	op := createOp(cfs.RootIno, "f")
	op.Lease = true
	file := h.do(s, op).Results[0].Attr.Ino
	h.do(0, configOp(repl.Config{Revision: 2, Pairing: testPairing, ReadOnly: true}))
	for _, op := range []cfs.Op{
		createOp(cfs.RootIno, "g"), {Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f"}, {Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetMode},
		{Kind: cfs.OpSetXattr, Ino: file, Name: "user.x"}, {Kind: cfs.OpWrite, Ino: file, Extents: []cfs.Extent{inline(0, "x")}},
	} {
		h.wantKind(cfs.ReadOnly, s, op)
	}
	h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: file, Lease: true, Extents: []cfs.Extent{inline(0, "x")}},
		stepOp(repl.Place{}, birthStep(cfs.MakeIno(1, 0, 7), repl.Place{Dir: cfs.RootIno, Name: "g"})))
	if a, err := Read(h.kv, &cfs.Query{Kind: cfs.QueryExtents, Ino: file, Open: true, Write: true}); err != nil || a.Kind != cfs.ReadOnly {
		t.Errorf("an open for writing: %v, %v", a.Kind, err)
	}
}

func TestConflictListIsBounded(t *testing.T) {
	h, s := newPairedHarness(t)
	var all []repl.Conflict
	for i := range uint64(repl.MaxConflicts + MaxControlItems) {
		if all = append(all, repl.Conflict{Ino: 2, Time: i}); len(all)%MaxControlItems == 0 || i == repl.MaxConflicts+MaxControlItems-1 {
			h.do(s, controlOp(repl.Control{Resolved: all[(len(all)-1)/MaxControlItems*MaxControlItems:]}))
		}
	}
	h.do(s, controlOp(repl.Control{Reported: []repl.Conflict{all[0], all[len(all)-1]}}))
	r := NewReplica(h.kv)
	listed := r.Conflicts(nil, len(all))
	if count := r.Status().Conflicts[repl.ConflictContent]; count != uint64(len(all)) || len(listed) != repl.MaxConflicts || listed[0] != all[MaxControlItems] {
		t.Errorf("%d conflicts are counted, and %d listed from %+v on", count, len(listed), listed[0])
	}
	h.wantSound()
}

func TestManyTombstonesAreCollectedInSteps(t *testing.T) {
	h, s := newPairedHarness(t)
	remove := func(name string) {
		h.do(s, createOp(cfs.RootIno, name), cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: name})
	}
	for i := range 2*sweepBatch + 1 {
		remove(strconv.Itoa(i))
	}
	barrier := h.do(s, controlOp(repl.Control{Barrier: true})).Index
	remove("later")
	h.do(s, controlOp(repl.Control{Collect: barrier, Acked: NewReplica(h.kv).Outbox().Next}))
	h.wantSound()
	if h.reapAll(); h.rowCount(schema.PrefixTombstone) != 1 || h.rowCount(schema.PrefixOutbox) != 0 {
		t.Errorf("%d tombstones and %d records are left, want 1 and 0", h.rowCount(schema.PrefixTombstone), h.rowCount(schema.PrefixOutbox))
	}
	h.wantSound()
}

func TestCheckFindsDamageToReplicationRows(t *testing.T) {
	h, s := newPairedHarness(t)
	file := h.create(s, "f")
	h.writeStripe(s, file, 0, 10)
	h.do(s, cfs.Op{Kind: cfs.OpSetXattr, Ino: file, Name: "user.x"}, createOp(cfs.RootIno, "g"), cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "g"},
		controlOp(repl.Control{SetAside: []cfs.Ino{file}, Resolved: []repl.Conflict{{Ino: file}}}),
		cfs.Op{Kind: cfs.OpStage, Ino: file, Value: repl.Encode(&repl.Stage{Version: theirs, To: 9}), Extents: []cfs.Extent{inline(0, "x")}})
	h.wantSound()
	for _, p := range []byte(replicationPrefixes) {
		if h.rowCount(p) == 0 {
			t.Fatalf("the state has no row of prefix %c", p)
		}
	}
	h.kv.clone().each("", func(k, v []byte) {
		if !strings.ContainsRune(replicationPrefixes, rune(k[0])) {
			return
		}
		damaged := map[string][]byte{"of another version": append([]byte{99}, v[1:]...), "truncated": v[:len(v)-1]}
		// Nothing refers to these.
		if k[0] != schema.PrefixXattrVersion && !bytes.Equal(k, schema.PairingKey(schema.PairingConfig)) && !bytes.Equal(k, schema.PairingKey(schema.PairingInbox)) {
			damaged["lost"] = nil
		}
		for how, value := range damaged {
			kv := h.kv.clone()
			if kv.tree.Delete(pair{key: k}); value != nil {
				kv.tree.Set(pair{k, value})
			}
			if r, err := check.Run(kv, 2); err != nil || r.Faults == 0 {
				t.Errorf("%q is %s: %v %+v", k, how, err, r)
			}
		}
	})
}

// FuzzMerge checks that no step halts a replica or damages its state.
func FuzzMerge(f *testing.F) {
	f.Add(stepOp(repl.Place{}, birthStep(cfs.MakeIno(1, 0, 7), repl.Place{Dir: 2, Name: "x"})).Value, false)
	for i := range cfs.Ino(5) {
		n := repl.Inode{Ino: i, Links: []repl.Link{{Version: theirs}}}
		f.Add(repl.Encode(&repl.Step{Inode: n, PublishLink: true}), true)
		n.Links[0].Place, n.Xattrs = repl.Place{Dir: 3, Name: "x"}, []repl.Xattr{{Name: repl.VolumeXattr, Version: theirs}}
		f.Add(repl.Encode(&repl.Step{Inode: n, Hint: true}), true)
	}
	f.Fuzz(func(t *testing.T, value []byte, moves bool) {
		h, s := newPairedHarness(t)
		h.mkdir(s, h.mkdir(s, cfs.RootIno, "d"), "e")
		h.writeStripe(s, h.create(s, "f"), 0, 10)
		var step repl.Step
		op := cfs.Op{Kind: cfs.OpMerge, Value: value}
		if repl.Decode(value, &step) == nil {
			var from repl.Place
			if n, _ := NewReplica(h.kv).Inode(step.Ino); moves && len(n.Links) > 0 {
				from, step.Was, step.Guard = n.Links[0].Place, n.Links[0].Version, n.Content.Version
			}
			op = stepOp(from, step)
		}
		h.apply(&cfs.Command{Session: s, Ops: []cfs.Op{op}})
		h.wantSound()
	})
}
